#!/bin/bash
# Makes the stores in this directory again. See README.md.
set -euo pipefail
cd "$(dirname "$0")"
out=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
days=36500
pass=pass:store-secret
kt() { keytool -J-XX:TieredStopAtLevel=1 -J-Xshare:auto -noprompt "$@"; }
store() { kt "${@:2}" -keystore "$1" -storepass store-secret; }
sign() { openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -days $days "$@"; }
extensions() { printf 'subjectAltName=DNS:%s\nextendedKeyUsage=%s' "$1" "$2"; }
# Writes a PEM key store with the key node.key.
leaf() { { cat node.key; sign -in node.csr "${@:2}"; } >"$1"; }
self_signed() { openssl req -x509 -nodes -subj /CN=localhost -days $days -keyout - "${@:2}" >"$1"; }

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -days $days -keyout ca.key -out ca.crt
openssl req -newkey rsa:2048 -nodes -subj /O=Example/CN=localhost -keyout node.key -out node.csr
store trust.jks -importcert -alias ca -file ca.crt -storetype JKS
store trust.p12 -importcert -alias ca -file ca.crt -storetype PKCS12
openssl pkcs12 -export -nokeys -in ca.crt -passout $pass -out trust-openssl.p12

# The usual tutorial: keytool makes the key, and openssl signs it without extensions.
store tutorial.jks -genkeypair -alias node -keyalg RSA -keysize 2048 -dname CN=localhost \
    -storetype JKS -keypass key-secret
store tutorial.jks -certreq -alias node -keypass key-secret -file tutorial.csr
sign -in tutorial.csr -out tutorial.crt
store tutorial.jks -importcert -alias ca -file ca.crt
store tutorial.jks -importcert -alias node -keypass key-secret -file tutorial.crt
store self-signed-ec.p12 -genkeypair -alias node -keyalg EC -groupname secp384r1 \
    -dname CN=localhost -validity $days
store dsa.jks -genkeypair -alias node -keyalg DSA -dname CN=localhost -validity $days \
    -storetype JKS -keypass store-secret
store store.jceks -genkeypair -alias node -keyalg EC -dname CN=localhost -validity $days \
    -storetype JCEKS -keypass store-secret

leaf v1.pem
leaf ca-true.pem -extfile <(echo basicConstraints=critical,CA:TRUE)
leaf sha1.pem -sha1 -extfile <(extensions localhost serverAuth,clientAuth)
leaf server-only.pem -extfile <(extensions localhost serverAuth)
self_signed self-signed.pem -newkey rsa:2048
self_signed ed25519.pem -newkey ed25519
self_signed rsa1024.pem -newkey rsa:1024
self_signed rsa8192.pem -newkey rsa:8192
self_signed p521.pem -newkey ec -pkeyopt ec_paramgen_curve:P-521

# Certificates that must not be trusted: signed by a leaf, by an impostor, or outside constraints.
leaf not-a-ca.pem -extfile <(echo basicConstraints=CA:FALSE)
leaf signed-by-leaf.pem -CA not-a-ca.pem -CAkey node.key -subj /CN=localhost
openssl req -x509 -key node.key -subj /CN=ca -days $days -out impostor.crt
leaf v1-impostor.pem -CA impostor.crt -CAkey node.key
openssl req -x509 -key ca.key -subj /CN=constrained -days $days -out constrained.crt \
    -addext 'nameConstraints=critical,permitted;DNS:example.com'
leaf constrained-v1.pem -CA constrained.crt
leaf constrained-cn.pem -CA constrained.crt -extfile <(echo basicConstraints=CA:FALSE)
openssl req -x509 -key ca.key -subj /CN=root -days $days -out root.pem
openssl req -new -key ca.key -subj /CN=intermediate | sign -CA root.pem -out intermediate.crt \
    -extfile <(printf 'basicConstraints=CA:TRUE\nnameConstraints=critical,permitted;DNS:example.com')
leaf constrained-intermediate.pem -CA intermediate.crt -extfile <(echo basicConstraints=CA:FALSE)
cat intermediate.crt >>constrained-intermediate.pem
# webpki parses this critical extension, so the certificate reaches the one-step check.
leaf ca-true-critical.pem -CA root.pem \
    -extfile <(printf 'basicConstraints=CA:TRUE\ncrlDistributionPoints=critical,URI:file:/crl')
leaf openssl-trusted.pem -CA root.pem -addtrust serverAuth
openssl x509 -in openssl-trusted.pem | grep -q 'BEGIN CERTIFICATE'

# The commands that error messages suggest.
store fixed-key.p12 -genkeypair -keyalg RSA -keysize 2048 -alias node -dname CN=localhost \
    -ext SAN=dns:localhost -validity $days
leaf fixed-certificate.pem -sha256 -extfile <(extensions localhost serverAuth,clientAuth)
kt -importkeystore -srckeystore store.jceks -destkeystore fixed-store.p12 -deststoretype PKCS12 \
    -srcstorepass store-secret -deststorepass store-secret
openssl x509 -in fixed-certificate.pem -out node.crt
encrypted() { { openssl "${@:2}" -passout pass:key-secret; cat node.crt; } >"$1"; }
encrypted key-traditional.pem rsa -traditional -aes128 -in node.key
encrypted key-aes.pem pkcs8 -topk8 -v2 aes-256-cbc -in key-traditional.pem -passin pass:key-secret

encrypted key-des3.pem pkcs8 -topk8 -v2 des3 -in node.key
encrypted key-pbe-sha1-3des.pem pkcs8 -topk8 -v1 PBE-SHA1-3DES -in node.key
encrypted key-pbe-md5-des.pem pkcs8 -topk8 -v1 PBE-MD5-DES -provider legacy -provider default \
    -in node.key
{ openssl rsa -traditional -in node.key; cat node.crt; } >key-pkcs1.pem
p12() { openssl pkcs12 -export -inkey node.key -in node.crt -certfile ca.crt -passout $pass "$@"; }
p12 -out openssl.p12
p12 -legacy -out openssl-legacy.p12
kt -J-Dkeystore.pkcs12.legacy -importkeystore -srckeystore openssl.p12 \
    -destkeystore keytool-legacy.p12 -srcstorepass store-secret -deststorepass store-secret

# Stores that open at once, for the mutation test and the fuzzer. Its corpus has the same key.
self_signed cheap.key -newkey ec -pkeyopt ec_paramgen_curve:P-256
cheap() { openssl pkcs12 -export -in cheap.key -passout $pass -out "cheap-$1.p12" -iter 1 "${@:2}"; }
cheap plain -nomac -keypbe NONE -certpbe NONE
cheap aes -nomac -certpbe aes-256-cbc
cheap legacy -legacy -nomac -certpbe PBE-SHA1-RC2-40
cheap mac -keypbe NONE -certpbe NONE
openssl pkcs8 -topk8 -in cheap.key -scrypt -scrypt_N 2 -scrypt_r 1 -passout pass:key-secret \
    -out cheap-scrypt.pem
openssl x509 -in cheap.key >>cheap-scrypt.pem

cp ./*.pem ./*.p12 ./*.jks store.jceks ca.crt constrained.crt "$out"
