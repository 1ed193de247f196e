//! Which peers are accepted, and as whom.

use quorate_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use quorate_security::rustls::{CipherSuite, ProtocolVersion, SignatureScheme};
use quorate_testkit::pki::{Authority, Leaf};

use super::*;

const NO_HOST_CHECK: [(&str, &str); 1] = [("ssl.endpoint.identification.algorithm", "")];

fn inline(issuer: &Authority, leaf: &Leaf, trusted: &Authority) -> Pairs {
    let identity = issuer.sign(leaf).unwrap();
    let pairs = [
        ("ssl.keystore.key", identity.key_pem()),
        ("ssl.keystore.certificate.chain", identity.chain_pem()),
        ("ssl.truststore.certificates", trusted.pem()),
    ];
    mutual(with(Vec::new(), &pairs))
}

#[test]
fn client_auth_decides_the_principal() {
    let ca = Authority::new("ca").unwrap();
    let pairs = inline(&ca, &Leaf::new("Node"), &ca);
    let anonymous = tool(&with(Vec::new(), &[("ssl.truststore.certificates", ca.pem())]));
    let with_auth = |auth| server(&with(pairs.clone(), &[("ssl.client.auth", auth)]));
    assert_eq!(connect(&tool(&pairs), &with_auth("none")).unwrap(), "ANONYMOUS");
    assert_eq!(connect(&tool(&pairs), &with_auth("requested")).unwrap(), "CN=Node");
    assert_eq!(connect(&anonymous, &with_auth("requested")).unwrap(), "ANONYMOUS");
    assert_fails(connect(&anonymous, &with_auth("required")), &["sent no certificate"]);

    let sasl = |pairs: &Pairs| ServerTls::for_sasl(&listener(pairs)).unwrap();
    assert_eq!(connect(&anonymous, &sasl(&pairs)).unwrap(), "ANONYMOUS");
    let prefixed = with(pairs.clone(), &[("listener.name.node.ssl.client.auth", "required")]);
    assert_fails(connect(&anonymous, &sasl(&prefixed)), &["sent no certificate"]);

    let mapped = |rules| start(&with(pairs.clone(), &[("ssl.principal.mapping.rules", rules)]));
    assert_eq!(mapped("RULE:CN=(.*)/$1/L").unwrap(), "node");
    assert_fails(mapped("RULE:OU=(.*)/$1/"), &["no rule applies to \"CN=Node\""]);
}

#[test]
fn untrusted_certificates_are_rejected_on_both_sides() {
    let [ca, other, impostor] = ["ca", "other", "ca"].map(|name| Authority::new(name).unwrap());
    let good = with(inline(&ca, &Leaf::new("node"), &ca), &NO_HOST_CHECK);
    for (issuer, leaf, cause) in [
        (&other, Leaf::new("node"), "not signed by a CA in the trust store"),
        (&impostor, Leaf::new("node"), "did not make"),
        (&ca, Leaf::new("node").expired(), "has expired"),
    ] {
        let bad = with(inline(issuer, &leaf, &ca), &[("ssl.client.auth", "requested")]);
        assert_fails(connect(&tool(&bad), &server(&good)), &[cause]);
        assert_fails(connect(&tool(&good), &server(&bad)), &[cause]);
    }
    let server_only = inline(&ca, &Leaf::new("node").server_only(), &ca);
    assert_fails(connect(&tool(&server_only), &server(&good)), &["clientAuth"]);
    start(&with(server_only, &[("ssl.client.auth", "none")])).unwrap();
}

#[test]
fn the_exceptions_for_tutorials_admit_no_one_else() {
    for (keystore, truststore, cause) in [
        ("v1-impostor.pem", "ca.crt", "did not make"),
        ("signed-by-leaf.pem", "not-a-ca.pem", "not signed by a CA"),
        ("signed-by-leaf.pem", "ca.crt", "not signed by a CA"),
        ("self-signed.pem", "ed25519.pem", "the peer's certificate"),
        ("constrained-v1.pem", "constrained.crt", "not for \"localhost\""),
        ("constrained-cn.pem", "constrained.crt", "not for \"localhost\""),
        ("constrained-intermediate.pem", "root.pem", "name constraints"),
        ("ca-true-critical.pem", "root.pem", "critical extension"),
    ] {
        let peer = stores(keystore, keystore);
        let client = tool(&stores("v1.pem", truststore));
        assert_fails(connect(&client, &server(&peer)), &[cause]);
    }
}

#[test]
fn a_certificate_without_its_key_is_rejected() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let pairs = |file| with(stores(file, "ca.crt"), &[("ssl.enabled.protocols", version)]);
        let key_of = |file| {
            let config = tool(&pairs(file)).config();
            config
                .client_auth_cert_resolver
                .resolve(&[], &[SignatureScheme::RSA_PSS_SHA256])
                .unwrap()
        };
        let copied =
            CertifiedKey::new(key_of("v1.pem").cert.clone(), key_of("self-signed.pem").key.clone());
        let copied = Arc::new(SingleCertAndKey::from(copied));
        let (client, server) = (tool(&pairs("v1.pem")).config(), server(&pairs("v1.pem")).config());
        let (mut bad_client, mut bad_server) = ((*client).clone(), (*server).clone());
        bad_client.client_auth_cert_resolver = copied.clone();
        bad_server.cert_resolver = copied;
        let name = || "localhost".try_into().unwrap();
        assert_fails(exchange(bad_client.into(), server, name()), &["signature"]);
        assert_fails(exchange(client, bad_server.into(), name()), &["signature"]);
    }
}

#[test]
fn host_names_are_verified_as_in_java() {
    let ca = Authority::new("ca").unwrap();
    for (common_name, names, host, accepted) in [
        ("a", &["b.example", "::1"][..], "B.example", true),
        ("a", &["b.example", "::1"], "[::1]", true),
        ("a", &["b.example"], "a", false),
        ("a", &["127.0.0.1"], "a", true),
        ("a", &["127.0.0.1"], "127.0.0.2", false),
        ("*.example", &[], "a.example", true),
        ("127.0.0.1", &[], "127.0.0.1", false),
    ] {
        let pairs = inline(&ca, &Leaf::new(common_name).hosts(names), &ca);
        let result = handshake(&tool(&pairs), &server(&pairs), host);
        assert_eq!(result.is_ok(), accepted, "{common_name} {names:?} {host}");
        assert_eq!(server(&pairs).check_host(host).is_ok(), accepted);
        if !accepted {
            assert_fails(result, &[host, "subjectAltName"]);
        }
        handshake(&tool(&with(pairs.clone(), &NO_HOST_CHECK)), &server(&pairs), host).unwrap();
    }
}

#[test]
fn protocols_and_suites_have_java_names() {
    let ca = Authority::new("ca").unwrap();
    let pairs = inline(&ca, &Leaf::new("node"), &ca);
    let negotiate = |client: &[_], listener: &[_]| {
        let (client, listener) = (with(pairs.clone(), client), with(pairs.clone(), listener));
        handshake(&tool(&client), &server(&listener), "localhost")
    };
    let version =
        |client: &[_], listener: &[_]| negotiate(client, listener).unwrap().protocol_version();
    let old = [("ssl.protocol", "TLSv1.2")];
    assert_eq!(version(&old, &[]), Some(ProtocolVersion::TLSv1_2));
    assert_eq!(version(&[], &old), Some(ProtocolVersion::TLSv1_3));
    assert_fails(
        negotiate(&old, &[("ssl.enabled.protocols", "TLSv1.3")]),
        &["ssl.enabled.protocols"],
    );
    for (names, expected) in [
        ("TLS_AES_128_GCM_SHA256, TLS_AES_256_GCM_SHA384", CipherSuite::TLS13_AES_128_GCM_SHA256),
        (
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        ),
    ] {
        let connection = negotiate(&[], &[("ssl.cipher.suites", names)]).unwrap();
        assert_eq!(connection.negotiated_cipher_suite().unwrap().suite(), expected);
    }
}

#[test]
fn a_client_gets_p384_only_if_it_offers_nothing_else() {
    use quorate_security::rustls::NamedGroup;
    use quorate_security::rustls::crypto::CryptoProvider;
    use quorate_security::rustls::crypto::aws_lc_rs::{default_provider, kx_group};
    use quorate_security::rustls::pki_types::pem::PemObject;
    use quorate_security::rustls::{RootCertStore, server::Acceptor};

    let ca = Authority::new("ca").unwrap();
    let node = server(&with(inline(&ca, &Leaf::new("node"), &ca), &[("ssl.client.auth", "none")]));
    let mut roots = RootCertStore::empty();
    roots.add(PemObject::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
    for (kx_groups, expected) in [
        (vec![kx_group::SECP384R1], NamedGroup::secp384r1),
        (vec![kx_group::X25519, kx_group::SECP384R1], NamedGroup::X25519),
    ] {
        let provider = Arc::new(CryptoProvider { kx_groups, ..default_provider() });
        let client =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let client =
            Arc::new(client.unwrap().with_root_certificates(roots.clone()).with_no_client_auth());
        let name = || "localhost".try_into().unwrap();
        let (mut hello, mut acceptor) = (Vec::new(), Acceptor::default());
        ClientConnection::new(client.clone(), name()).unwrap().write_tls(&mut hello).unwrap();
        acceptor.read_tls(&mut &hello[..]).unwrap();
        let config = node.deferring_config(&acceptor.accept().unwrap().unwrap().client_hello());
        let connection = exchange(client, config, name()).unwrap();
        assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), expected);
    }
}

#[test]
fn a_node_names_each_trusted_certificate_under_which_it_differs_from_java() {
    for (truststore, cause) in [
        ("rsa1024.pem", "an RSA key of 1024 bits is not supported"),
        ("dsa.jks", "a DSA key is not supported"),
        ("constrained.crt", "name constraints of the trusted CA"),
    ] {
        let notices = server(&stores("self-signed.pem", truststore)).reload();
        let text = notices.iter().map(ToString::to_string).collect::<String>();
        assert_fails(Err::<(), _>(text), &[truststore, "Java admits peers under [\"CN=", cause]);
    }
}
