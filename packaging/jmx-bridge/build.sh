#!/bin/sh
# Usage: build.sh JAR
# Builds the JMX bridge. This needs a JDK of 11 or newer. The launcher looks for the result at
# share/quorate/jmx-bridge.jar, below the directory that has bin/quorate.
set -eu
jar=${1:?usage: build.sh JAR}
if ! command -v javac >/dev/null; then
    echo "the JMX bridge needs javac: install a JDK, such as Debian's default-jdk-headless" >&2
    exit 1
fi
mkdir -p "$(dirname "$jar")"
classes=$(mktemp -d "$jar.XXXXXX")
trap 'rm -rf "$classes"' EXIT
# The bridge runs on the JVM that the operator's Kafka uses, so it targets an old release.
javac -J-XX:TieredStopAtLevel=1 --release 11 -Xlint:all,-options -Werror -d "$classes" \
    "$(dirname "$0")/QuorateJmxBridge.java"
jar -J-XX:TieredStopAtLevel=1 --create --file "$jar" -C "$classes" .
chmod 644 "$jar"
