#!/bin/sh
# Usage: install.sh BINARY DIR [KERBEROS]
# Lays out the image's file system in DIR. It runs as root, on the Debian system that linked BINARY.
# Unless KERBEROS is empty, BINARY has that feature, and its shared libraries are copied too.
set -eu
binary=$1 root=$2 kerberos=${3:-}
source=$(dirname "$0")/../..
# The overlay copies this directory. Its paths are those of the tarball.
prefix=$root/opt/quorate
doc=$prefix/share/doc/quorate

install -d "$prefix/launcher/bin" "$root/usr/bin" "$root/etc"
install -D --strip "$binary" "$prefix/bin/quorate"
ln -s ../../bin/quorate "$prefix/launcher/bin/java"
"$source/packaging/jmx-bridge/build.sh" "$prefix/share/quorate/jmx-bridge.jar"
ln -s ../../opt/quorate/bin/quorate "$root/usr/bin/quorate"

printf '%s\n' root:x:0:0::/: appuser:x:1000:1000::/: >"$root/etc/passwd"
printf '%s\n' root:x:0: appuser:x:1000: >"$root/etc/group"
install -d -m 1777 "$root/tmp"
# Group 0 may write too, for platforms that assign the user id.
for dir in var/lib/kafka/data etc/kafka/secrets mnt/shared/config opt/kafka/config; do
    install -d -m 770 -o 1000 -g 0 "$root/$dir"
done

install -D -m 644 "$source/LICENSE" "$doc/LICENSE"
"$source/packaging/licenses.sh" "$doc/third-party" ${kerberos:+gssapi}
if [ -n "$kerberos" ]; then
    ldd "$binary" | grep -q libgssapi_krb5 || { echo "$binary has no Kerberos" >&2 && exit 1; }
    # The library keeps its replay cache there.
    install -d -m 1777 "$root/var/tmp"
    libraries=$(ldd "$binary" | grep -o '/[^ ]*')
    for library in $libraries; do
        install -D "$library" "$root$library"
    done
    # The first package's text covers all libraries of MIT Kerberos.
    for package in libgssapi-krb5-2 libcom-err2 libkeyutils1; do
        install -D -m 644 -t "$doc/third-party/$package" "/usr/share/doc/$package/copyright"
        echo "$package: see its copyright file" >>"$doc/third-party/README"
    done
    "$source/packaging/libc-licenses.sh" "$doc/third-party" shared
    cat >>"$doc/third-party/README" <<END

The shared libraries are unmodified copies from Debian's packages, where their source is. The C
library is $(ldd --version | sed -n '1s/^ldd (\(.*\)).*/\1/p').
END
else
    "$source/packaging/libc-licenses.sh" "$doc/third-party" static
fi
