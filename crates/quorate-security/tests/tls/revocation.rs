//! Revocation lists from a file and from distribution points. `cargo xtask secure chains` compares
//! their content with Java.

use quorate_security::tls::Severity;
use quorate_testkit::pki::{Authority, Identity, Leaf, replace_file};

use super::*;

const LOCATION: &str = "quorate.ssl.crl.location";

fn side(identity: &Identity, ca: &Authority, more: &[(&str, &str)]) -> Pairs {
    let pairs = [
        ("ssl.keystore.key", identity.key_pem()),
        ("ssl.keystore.certificate.chain", identity.chain_pem()),
        ("ssl.truststore.certificates", ca.pem()),
    ];
    with(mutual(with(Vec::new(), &pairs)), more)
}

fn notices(node: &ServerTls) -> Vec<(Severity, String)> {
    node.reload().iter().map(|notice| (notice.severity(), notice.to_string())).collect()
}

#[test]
fn a_file_revokes_in_both_directions_and_survives_a_bad_replacement() {
    let ca = Authority::new("ca").unwrap();
    let [own, other] = ["node", "peer"].map(|name| ca.issue(name).unwrap());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("lists.pem");
    let write = |text: &str| replace_file(&file, text).unwrap();
    let pairs = side(&own, &ca, &[(LOCATION, file.to_str().unwrap())]);
    assert_fails(start(&pairs), &["startup", LOCATION, "cannot read"]);

    let current = ca.revocation_list(&[], -1..24).unwrap();
    write(&current);
    let (node, dialer, peer) = (server(&pairs), tool(&pairs), side(&other, &ca, &[]));
    assert_eq!(notices(&node), []);
    connect(&tool(&peer), &node).unwrap();

    let revoking = ca.revocation_list(&[&other], -1..24).unwrap();
    write(&format!("{current}{revoking}"));
    drop((node.reload(), dialer.reload()));
    assert_fails(connect(&dialer, &server(&peer)), &["is revoked"]);
    for damaged in ["", &format!("{current}{}", &revoking[..100])] {
        write(damaged);
        assert!(
            matches!(&notices(&node)[..], [(Severity::Error, it)] if it.contains("not reloaded"))
        );
        assert_fails(connect(&tool(&peer), &node), &["is revoked"]);
    }
}

#[test]
fn a_list_that_expires_or_is_missing_is_named_once() {
    let [ca, stranger] = ["ca", "stranger"].map(|name| Authority::new(name).unwrap());
    let own = ca.issue("node").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let pairs = side(&own, &ca, &[(LOCATION, file.path().to_str().unwrap())]);
    for (issuer, hours, severity, text, refusal) in [
        (&ca, -23..1, Severity::Warning, "expires on", None),
        (&ca, -23..-1, Severity::Error, "expired on", Some("list expired on")),
        (
            &stranger,
            -1..24,
            Severity::Error,
            "no list of its CA",
            Some("unknown revocation status"),
        ),
    ] {
        std::fs::write(&file, issuer.revocation_list(&[], hours).unwrap()).unwrap();
        let node = server(&pairs);
        let first = notices(&node);
        assert!(first[0].0 == severity && first[0].1.contains(text), "{first:?}");
        assert_eq!(notices(&node), []);
        let result = connect(&tool(&side(&own, &ca, &[])), &node);
        match refusal {
            Some(cause) => assert_fails(result, &[cause]),
            None => assert_eq!(result.unwrap(), "CN=node"),
        }
    }
}

#[cfg(feature = "http")]
#[test]
fn only_a_valid_chain_causes_a_request_and_a_failed_one_refuses() {
    let [ca, impostor] = ["ca", "ca"].map(|name| Authority::new(name).unwrap());
    let list = ca.revocation_list(&[], -1..24).unwrap();
    let (sender, requests) = std::sync::mpsc::channel();
    let stub = quorate_testkit::HttpStub::start(None, move |path, _, _| {
        sender.send(path.to_owned()).unwrap();
        match path {
            "/list" => (200, list.clone()),
            "/large" => (200, list.clone() + &"\n".repeat(17 << 20)),
            "/text" => (200, "text".to_owned()),
            _ => (503, list.clone()),
        }
    });
    let stub = stub.unwrap();
    let issue = |ca: &Authority, path| {
        ca.sign(&Leaf::new("a").listed_at(&format!("http://{}{path}", stub.address()))).unwrap()
    };
    let fetching = [("quorate.ssl.crl.fetch.enable", "true")];
    let node = server(&side(&issue(&ca, "/list"), &ca, &fetching));
    let connect_as = |identity: Identity| {
        let pairs = side(&identity, &ca, &[]);
        connect(&tool(&pairs), &node)
    };

    // `migrate check` promises to open no connection.
    assert_eq!(notices(&node), []);
    assert_fails(connect_as(issue(&impostor, "/forged")), &["did not make"]);
    for _ in 0..2 {
        connect_as(issue(&ca, "/list")).unwrap();
    }
    assert_eq!(Vec::from_iter(requests.try_iter()), ["/list"]);
    for (path, cause) in
        [("/down", "status 503"), ("/large", "larger"), ("/text", "not a revocation list")]
    {
        assert_fails(connect_as(issue(&ca, path)), &["unknown revocation status", path, cause]);
        assert!(matches!(&notices(&node)[..], [(Severity::Warning, it)] if it.contains(cause)));
    }
}

#[test]
fn an_unusable_point_in_the_own_chain_is_named_without_a_request() {
    let ca = Authority::new("ca").unwrap();
    let own = ca.sign(&Leaf::new("node").listed_at("ldap://127.0.0.1:1/")).unwrap();
    let found = notices(&server(&side(&own, &ca, &[("quorate.ssl.crl.fetch.enable", "true")])));
    assert!(matches!(&found[..], [(Severity::Error, it)] if it.contains("no usable distribution")));
}
