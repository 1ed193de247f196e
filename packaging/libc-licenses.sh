#!/bin/sh
# Usage: libc-licenses.sh DIR static|shared
# Adds the C libraries to the output of licenses.sh. It runs on the Debian system that linked them.
set -eu
install -D -m 644 -t "$1/glibc" \
    /usr/share/doc/libc6/copyright /usr/share/common-licenses/LGPL-2.1
install -D -m 644 -t "$1/libgcc" \
    /usr/share/doc/libgcc-s1/copyright /usr/share/common-licenses/GPL-3
cat >>"$1/README" <<END
libgcc: GPL-3.0-or-later WITH GCC-exception-3.1
glibc: LGPL-2.1-or-later
END
[ "$2" = static ] || exit 0
cat >>"$1/README" <<END

The GNU C Library is linked statically and unmodified. Its source is that of the package glibc in
$(ldd --version | sed -n '1s/^ldd (\(.*\)).*/\1/p'). To use another version of the library, run
packaging/image/build.sh in Quorate's source on a system that has that version.
END
