#!/bin/sh
# Builds the self-contained binary, which needs no shared library. The arguments are Cargo's, such as
# `--profile lto`. Only the last crate is compiled differently, so other builds share the rest.
set -eu
cd "$(dirname "$0")/../.."

# The C compiler that links the binary also compiles hosts.c. Cargo does not watch that file, so its
# checksum is among the flags. A plain -lc in this position would select the shared library.
hosts=packaging/image/hosts.c
exec "${CARGO:-cargo}" rustc --locked --package quorate --bin quorate "$@" -- \
    -C target-feature=+crt-static -C link-arg="$hosts" -C link-arg=-l:libc.a \
    -C metadata="$(cksum <"$hosts")"
