//! Every format of store, and the certificates of Kafka's tutorials.

use std::os::unix::fs::FileExt;

use quorate_testkit::pki::Authority;

use super::*;

fn connect_with_stores(step: usize) {
    let (node, short) = ("CN=localhost,O=Example", "CN=localhost");
    let cases = [
        ("tutorial.jks", "trust.jks", short),
        ("openssl.p12", "trust.p12", node),
        ("openssl-legacy.p12", "trust-openssl.p12", node),
        ("keytool-legacy.p12", "ca.crt", node),
        ("key-aes.pem", "ca.crt", node),
        ("key-des3.pem", "ca.crt", node),
        ("key-pbe-sha1-3des.pem", "ca.crt", node),
        ("key-pkcs1.pem", "ca.crt", node),
        ("v1.pem", "ca.crt", node),
        ("ca-true.pem", "ca.crt", node),
        ("not-a-ca.pem", "ca.crt", node),
        ("self-signed.pem", "self-signed.pem", short),
        ("self-signed-ec.p12", "self-signed-ec.p12", short),
        ("ed25519.pem", "ed25519.pem", short),
        ("p521.pem", "p521.pem", short),
        ("rsa8192.pem", "rsa8192.pem", short),
        ("fixed-certificate.pem", "ca.crt", node),
        ("fixed-key.p12", "fixed-key.p12", short),
        ("fixed-store.p12", "fixed-store.p12", short),
    ];
    for (keystore, truststore, principal) in cases.into_iter().step_by(step) {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let pairs = with(stores(keystore, truststore), &[("ssl.enabled.protocols", version)]);
            assert_eq!(start(&pairs).as_deref(), Ok(principal), "{keystore} {version}");
        }
    }
}

#[test]
fn stores_work_with_both_protocol_versions() {
    connect_with_stores(7);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn stores_work_with_both_protocol_versions_in_full() {
    connect_with_stores(1);
}

#[test]
fn unsupported_stores_are_refused_at_startup_with_a_command() {
    for (keystore, cause, command) in [
        ("dsa.jks", "a DSA key", "keytool -genkeypair"),
        ("rsa1024.pem", "an RSA key of 1024 bits", "keytool -genkeypair"),
        ("sha1.pem", "sha1WithRSAEncryption", "openssl x509 -req"),
        ("server-only.pem", "clientAuth", "openssl x509 -req"),
        ("openssl-trusted.pem", "TRUSTED CERTIFICATE", "openssl x509 -in"),
        ("store.jceks", "JCEKS", "keytool -importkeystore"),
        ("key-traditional.pem", "traditional encryption", "openssl pkcs8"),
        ("key-pbe-md5-des.pem", "unsupported encryption", "openssl pkcs8"),
        ("ca.crt", "0 private keys", "put one key"),
        ("trust.jks", "no private key", "name a store"),
        ("absent.pem", "cannot read", "check the path"),
        ("README.md", "not JKS, PKCS12 or PEM", "check"),
    ] {
        let parts = ["startup: ssl.keystore.location=", keystore, cause, command];
        assert_fails(start(&stores(keystore, "ca.crt")), &parts);
    }
}

#[test]
fn a_wrong_password_names_its_key() {
    for (keystore, truststore, key) in [
        ("tutorial.jks", "ca.crt", "ssl.keystore.password"),
        ("tutorial.jks", "ca.crt", "ssl.key.password"),
        ("openssl.p12", "ca.crt", "ssl.keystore.password"),
        ("key-aes.pem", "ca.crt", "ssl.key.password"),
        ("key-pbe-sha1-3des.pem", "ca.crt", "ssl.key.password"),
        ("v1.pem", "trust.jks", "ssl.truststore.password"),
        ("v1.pem", "trust.p12", "ssl.truststore.password"),
    ] {
        let key = format!("listener.name.node.{key}");
        let pairs = with(stores(keystore, truststore), &[(&key, "wrong-secret")]);
        assert_fails(start(&pairs), &["is wrong", &format!("check {key}")]);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn pkcs12_stores_may_be_in_ber_or_have_a_key_password() {
    let content = std::fs::read(data("bouncy-castle.p12")).unwrap();
    assert_eq!(content[..2], [0x30, 0x80], "the length is indefinite");
    let bouncy = server(&stores("bouncy-castle.p12", "bouncy-castle-trust.p12"));
    let client = tool(&stores("key-own-password.p12", "ca.crt"));
    assert_eq!(connect(&client, &bouncy).unwrap(), "CN=localhost,O=Example");

    let wrong = with(stores("key-own-password.p12", "ca.crt"), &[("ssl.key.password", "wrong")]);
    assert_fails(start(&wrong), &["the private key is wrong", "check ssl.key.password"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut content = std::fs::read(data("cheap-mac.p12")).unwrap();
    let name = content.windows(9).position(|bytes| bytes == b"localhost").unwrap();
    content[name] ^= 1;
    std::fs::write(&file, content).unwrap();
    let changed = [("ssl.truststore.location", file.path().to_str().unwrap())];
    assert_fails(start(&with(stores("v1.pem", "trust.p12"), &changed)), &["the data is damaged"]);
}

#[test]
fn only_a_jks_trust_store_opens_without_its_password() {
    let without = |truststore| {
        let mut pairs = stores("v1.pem", truststore);
        pairs.retain(|(key, _)| key != "ssl.truststore.password");
        start(&pairs)
    };
    without("trust.jks").unwrap();
    assert_fails(without("trust.p12"), &["needs a password; set ssl.truststore.password"]);
}

#[test]
fn inline_pem_may_be_on_one_line() {
    let ca = Authority::new("ca").unwrap();
    let identity = ca.intermediate("sub").unwrap().issue("node").unwrap();
    for separator in ["\n", " ", ""] {
        let inline = [
            ("ssl.keystore.key", identity.key_pem()),
            ("ssl.keystore.certificate.chain", identity.chain_pem()),
            ("ssl.truststore.certificates", ca.pem()),
        ];
        let pairs = inline.map(|(key, pem)| (key.to_owned(), pem.replace('\n', separator)));
        assert_eq!(start(&mutual(pairs.to_vec())).unwrap(), "CN=node");
    }
}

fn damage_jks_store(step: usize) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let content = std::fs::read(data("tutorial.jks")).unwrap();
    // Without the store's password, no checksum hides the damage from the decoder.
    let path = file.path().to_str().unwrap();
    let settings = Settings::new([("ssl.keystore.location", path), ("ssl.key.password", "wrong")]);
    for at in (0..content.len()).step_by(step) {
        let mut changed = content.clone();
        changed[at] = 0xff;
        for damaged in [&changed[..], &content[..at]] {
            file.as_file().write_all_at(damaged, 0).unwrap();
            file.as_file().set_len(damaged.len() as u64).unwrap();
            ServerTls::new(&settings).unwrap_err();
        }
    }
}

#[test]
fn a_damaged_jks_store_never_panics() {
    damage_jks_store(13);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_damaged_jks_store_never_panics_in_full() {
    damage_jks_store(1);
}

#[test]
fn no_setting_is_ignored_silently() {
    let base = stores("fixed-certificate.pem", "ca.crt");
    for (key, value) in [
        ("ssl.client.auth", "true"),
        ("ssl.provider", "BCJSSE"),
        ("ssl.engine.factory.class", "com.example.Factory"),
        ("ssl.keystore.type", "PKCS11"),
        ("ssl.keystore.key", "text"),
        ("ssl.keystore.password", "store-secret"),
        ("ssl.protocol", "TLSv1"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.enabled.protocols", "TLS1.3"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.cipher.suites", "ECDHE-RSA-AES128-GCM-SHA256"),
        ("ssl.cipher.suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
        ("ssl.endpoint.identification.algorithm", "none"),
        ("ssl.allow.dn.changes", "yes"),
    ] {
        assert_fails(start(&with(base.clone(), &[(key, value)])), &["startup", key]);
    }
    assert_eq!(server(&base).reload(), []);
    for (key, value) in [
        ("ssl.secure.random.implementation", "SHA1PRNG"),
        ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1"),
        ("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("listener.name.node.ssl.ca.location", "ca.crt"),
        ("ssl.truststore.location", ""),
    ] {
        let notices = server(&with(base.clone(), &[(key, value)])).reload();
        assert!(matches!(&notices[..], [one] if one.to_string().starts_with(key)), "{notices:?}");
    }
}
