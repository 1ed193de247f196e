#!/bin/bash
# Makes paths.key and paths.jsonl again. See README.md.
set -euo pipefail
cd "$(dirname "$0")"
out=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
for key in 0 1 2 3 leaf; do openssl genpkey -algorithm ed25519 -out $key.key; done

# Prints a certificate. Arguments: its key, "SUBJECT|EXTENSION|...", and the issuer's key, if any.
issue() {
    local signer=(-key "$1.key")
    openssl pkey -pubout -in "$1.key" -out public.pem
    [ -z "${3-}" ] || signer=(-force_pubkey public.pem -CA "$3.crt" -CAkey "$3.key")
    tr '|' '\n' <<<"$2|subjectKeyIdentifier=hash" | tail -n +2 >extensions
    openssl x509 -new -subj "${2%%|*}" -days 36500 -extfile extensions "${signer[@]}" | tee "$1.crt"
}

# Arguments: a name, a part of Quorate's error if any, and the certificates from the root down.
path() {
    local name=$1 depth=0
    echo "$name|$2" >>cases
    issue 0 "$3" >"$name.trusted"
    shift 3
    : >issuers
    while [ $# -gt 1 ]; do
        issue $((depth + 1)) "$1" $depth | cat - issuers >longer
        mv longer issuers
        depth=$((depth + 1))
        shift
    done
    issue leaf "$1" $depth | cat - issuers >"$name.chain"
}

ca=basicConstraints=critical,CA:TRUE
root="/CN=root|$ca" upper="/CN=Upper CA|$ca" lower="/CN=Lower CA|$ca" leaf=/CN=admin
app="/CN=app|$ca|keyUsage=critical,digitalSignature,keyEncipherment"

path issuer-without-key-usage '' "$root" "$upper" $leaf
path issuer-with-key-cert-sign '' "$root" "$upper|keyUsage=critical,keyCertSign" $leaf
path application '' "$root" "$app"
path signed-by-application keyCertSign "$root" "$app" $leaf
path ca-under-application keyCertSign "$root" "$app" "$lower" $leaf
path application-under-ca keyCertSign "$root" "$upper" "$app" $leaf
# A CA has two certificates for one key, and only the second may sign.
path two-paths '' "$root" "$upper|keyUsage=digitalSignature" $leaf
issue 1 "$upper|keyUsage=keyCertSign" 0 >>two-paths.chain

crl='crlDistributionPoints=critical,URI:http://ca.invalid/crl'
path critical-in-leaf 2.5.29.31 "$root" "$leaf|$crl"
path critical-in-issuer 2.5.29.31 "$root" "$upper|$crl" $leaf

path netscape-server Netscape "$root" "$leaf|nsCertType=server"
path netscape-client Netscape "$root" "$leaf|nsCertType=client,email"
path netscape-both '' "$root" "$leaf|nsCertType=client,server"
path netscape-marked-as-ca Netscape "$root" "$app|nsCertType=server"
path netscape-trusted '' "$root" "$leaf|nsCertType=email"
cp netscape-trusted.chain netscape-trusted.trusted

names='name constraints'
permit='nameConstraints=critical,permitted' exclude='nameConstraints=critical,excluded'
constrained() { path "$1" "$2" "$root" "$upper|$3" "${@:4}"; }
dns="$permit;DNS:example.com"
constrained host-inside '' "$dns" /CN=a.EXAMPLE.com
constrained host-equal '' "$dns" /CN=example.com
constrained host-outside "$names" "$dns" /CN=a.example.org
constrained host-with-same-end "$names" "$dns" /CN=badexample.com
constrained host-of-one-label "$names" "$dns" $leaf
constrained host-last-of-two "$names" "$dns" /CN=a.example.com/CN=admin
constrained host-with-alternative '' "$dns" "$leaf|subjectAltName=DNS:a.example.com"
constrained host-with-other-alternative "$names" "$dns" "$leaf|subjectAltName=IP:127.0.0.1"
constrained host-two-levels-down "$names" "$dns" "$lower" $leaf
constrained host-in-issuer "$names" "$dns" "/CN=lower|$ca" /CN=a.example.com
constrained host-excluded "$names" "$exclude;DNS:example.com" /CN=a.example.com
constrained host-not-excluded '' "$exclude;DNS:example.com" $leaf
constrained person '' "$dns" '/CN=Jane Doe'
constrained number '' "$dns" /CN=1001
path host-outside-root '' "$root|$dns" $leaf
subnet="$permit;IP:127.0.0.0/255.0.0.0"
constrained address-inside '' "$subnet" /CN=127.0.0.1
constrained address-outside "$names" "$subnet" /CN=192.0.2.1
constrained address-of-other-family "$names" "$subnet" /CN=::1
constrained email-inside '' "$permit;email:example.com" $leaf/emailAddress=a@example.com
constrained email-outside "$names" "$permit;email:example.com" $leaf/emailAddress=a@b.example.com

policy=requireExplicitPolicy
require=policyConstraints=$policy one=certificatePolicies=1.2.3.1 two=certificatePolicies=1.2.3.2
any=certificatePolicies=2.5.29.32.0 map=policyMappings=1.2.3.1:1.2.3.2
path policy-not-required '' "$root" "$upper|$one" "$leaf|$two"
path policy-present '' "$root" "$upper|$one|$require:0" "$leaf|$one"
path policy-absent $policy "$root" "$upper|$one|$require:0" $leaf
path policy-differs $policy "$root" "$upper|$one|$require:0" "$leaf|$two"
path policy-absent-in-issuer $policy "$root" "$upper|$one|$require:0" "$lower" "$leaf|$one"
path policy-required-at-leaf $policy "$root" "$upper|$require:1" $leaf
path policy-required-later '' "$root" "$upper|$require:2" $leaf
path policy-required-by-leaf $policy "$root" "$app|$require:0"
path policy-required-by-root '' "$root|$require:0" $leaf
path policy-self-issued '' "$root" "$upper|$require:2" "$upper" $leaf
path any-policy-in-issuer '' "$root" "$upper|$any|$require:0" "$leaf|$two"
path any-policy-in-leaf '' "$root" "$upper|$one|$require:0" "$leaf|$any"
path any-policy-inhibited '' "$root" "$upper|$one|$require:0|inhibitAnyPolicy=0" "$leaf|$any"
path mapped '' "$root" "$upper|$one|$map|$require:0" "$leaf|$two"
path mapped-away $policy "$root" "$upper|$one|$map|$require:0" "$leaf|$one"
path mapping-inhibited $policy "$root" "$upper|$one|$require:0,inhibitPolicyMapping:0" \
    "$lower|$one|$map" "$leaf|$two"
path any-policy-mapped anyPolicy "$root" "$upper|$any|policyMappings=2.5.29.32.0:1.2.3.1" $leaf

cp leaf.key "$out/paths.key"
java "$out/Paths.java" >"$out/paths.jsonl"
