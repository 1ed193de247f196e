#!/bin/sh
# Usage: licenses.sh DIR [FEATURES]
# Copies the licence texts of the crates that are linked into `quorate`, and of Rust's standard
# library, to DIR. DIR/README lists them.
set -eu
mkdir -p "$1"
out=$(realpath "$1")
cd "$(dirname "$0")/.."
cargo=${CARGO:-cargo} features=${2:-default}

linked=$("$cargo" tree --locked --package quorate --edges normal,no-proc-macro --prefix none \
    --features "$features" --color never --format '{p} {l}')
metadata=$("$cargo" metadata --locked --format-version 1 --features "quorate/$features" \
    --filter-platform "$(rustc --print host-tuple)")
# The id of each package, and on the next line its manifest.
manifests=$(printf '%s' "$metadata" | grep -oE '"(id|manifest_path)":"[^"]*"' | cut -d '"' -f 4)

printf 'Quorate contains this software. Each has a directory here with its licence texts.\n\n' \
    >"$out/README"
printf '%s\n' "$linked" | sed '/^quorate[ -]/d; s/ (\*)$//' | LC_ALL=C sort -u |
    while read -r name version license; do
        version=${version#v}
        crate=$name-$version
        manifest=$(printf '%s\n' "$manifests" | sed -n "/#$name@$version\$/{n;p;q;}")
        [ -f "$manifest" ] || { echo "cannot find the source of $crate" >&2 && exit 1; }
        mkdir -p "$out/$crate"
        # Bundled code has its texts in subdirectories.
        (cd "$(dirname "$manifest")" && find . -type f ! -name '*.rs' \( -iname 'licen[cs]e*' \
            -o -iname 'unlicense*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) \
            -exec cp --parents --no-preserve=mode -t "$out/$crate" {} +)
        if [ -z "$(ls "$out/$crate")" ] && [ "${name%-sys}:$license" = libgssapi:MIT ]; then
            # These two crates name only their licence and author. serde's text names no holder.
            serde=$(printf '%s\n' "$manifests" | sed -n '/#serde@/{n;p;q;}')
            sed -n 's/^authors = \["\(.*\)"\]$/Copyright (c) \1\n/p' "$manifest" |
                cat - "$(dirname "$serde")/LICENSE-MIT" >"$out/$crate/LICENSE-MIT"
        elif [ -z "$(ls "$out/$crate")" ] && [ "$name:$license" = mimalloc:MIT ]; then
            # Its sources refer to the text of their repository, which only its C library ships.
            library=$(printf '%s\n' "$manifests" | sed -n '/#libmimalloc-sys@/{n;p;q;}')
            install -m 644 "$(dirname "$library")/mimalloc/LICENSE" "$out/$crate"
        elif [ -z "$(ls "$out/$crate")" ]; then
            # Unlike the other licences, this one's text names no copyright holder.
            case $license in
            Apache-2.0 | MIT/Apache-2.0 | 'MIT OR Apache-2.0' | 'Apache-2.0 OR MIT')
                cp LICENSE "$out/$crate/LICENSE-APACHE" ;;
            *) echo "$crate ($license) has no licence text to ship" >&2 && exit 1 ;;
            esac
        fi
        echo "$crate: $license" >>"$out/README"
    done

install -D -m 644 LICENSE "$out/rust/LICENSE-APACHE"
echo "rust: MIT OR Apache-2.0" >>"$out/README"
notices=$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html
if [ -f "$notices" ]; then
    install -m 644 "$notices" "$out/rust"
else
    echo "warning: $notices is missing; build with rustup's toolchain to ship it" >&2
fi
