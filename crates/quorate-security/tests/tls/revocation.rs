//! Revocation lists from a file and from distribution points. `cargo xtask secure chains` compares
//! their content with Java.

use quorate_security::tls::Severity;
use quorate_testkit::pki::{Authority, Identity, Leaf, ListKind, list_pem, replace_file};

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

#[test]
fn the_list_of_the_own_ca_outlives_a_file_without_a_usable_one() {
    let [ca, namesake, other] = ["ca", "ca", "other"].map(|name| Authority::new(name).unwrap());
    let [own, stolen, guest] = [&ca, &ca, &other].map(|ca| ca.issue("a").unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |lists: [&str; 2]| std::fs::write(&file, lists.concat()).unwrap();
    let list = |ca: &Authority, revoked: &[&Identity]| ca.revocation_list(revoked, -1..24).unwrap();
    write([&list(&ca, &[&stolen]), &list(&other, &[])]);
    let trusted = [ca.pem(), other.pem()].concat();
    let more =
        [(LOCATION, file.path().to_str().unwrap()), ("ssl.truststore.certificates", &trusted)];
    let node = server(&side(&own, &ca, &more));
    let connect_as = |identity| connect(&tool(&side(identity, &ca, &[])), &node);
    connect_as(&guest).unwrap();

    for unusable in ["", &list(&namesake, &[]), &ca.revocation_list(&[], -9..-1).unwrap()] {
        write([unusable, &list(&other, &[&guest])]);
        node.reload();
        let problem = node.revocation_report().unwrap().problems.remove(0);
        assert!(problem.severity() == Severity::Error && problem.to_string().contains("stays in"));
        connect_as(&own).unwrap();
        assert_fails(connect_as(&stolen), &["is revoked"]);
        assert_fails(connect_as(&guest), &["is revoked"]);
    }
    write([&list(&ca, &[]), ""]);
    node.reload();
    assert_eq!(node.revocation_report().unwrap().problems, []);
    connect_as(&stolen).unwrap();
    assert_fails(connect_as(&guest), &["no list of its CA"]);
}

#[test]
fn a_delta_list_only_revokes_and_an_indirect_one_is_reported() {
    let ca = Authority::new("ca").unwrap();
    let [own, other] = ["node", "peer"].map(|name| ca.issue(name).unwrap());
    let base = ca.revocation_list(&[], -1..24).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let start = |base: &str, kind| {
        std::fs::write(&file, list_pem(&ca.special_list(&[&other], kind).unwrap()) + base).unwrap();
        server(&side(&own, &ca, &[(LOCATION, file.path().to_str().unwrap())]))
    };
    let [good, revoked] = [&own, &other].map(|identity| tool(&side(identity, &ca, &[])));
    let node = start(&base, ListKind::Delta);
    assert_eq!(notices(&node), []);
    connect(&good, &node).unwrap();
    assert_fails(connect(&revoked, &node), &["is revoked"]);
    assert_fails(connect(&good, &start("", ListKind::Delta)), &["is a delta"]);
    let found = notices(&start(&base, ListKind::Indirect));
    assert!(matches!(&found[..], [(Severity::Warning, it)] if it.contains("is ignored")));
}

#[test]
fn a_watch_finds_a_revocation_below_a_ca_of_unknown_status_and_after_a_late_start() {
    let root = Authority::new("root").unwrap();
    let ca = root.intermediate("ca").unwrap();
    let [own, other] = ["node", "peer"].map(|name| ca.issue(name).unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, ca.revocation_list(&[&other], -1..24).unwrap()).unwrap();
    let node = server(&side(&own, &root, &[(LOCATION, file.path().to_str().unwrap())]));
    node.reload();
    let watches = [own, other].map(|identity| {
        let blocks = pem::parse_many(identity.chain_pem()).unwrap().into_iter();
        let chain: Vec<_> = blocks.map(|block| block.into_contents().into()).collect();
        node.watch_revocation(Some(&chain), "address").unwrap().unwrap()
    });
    assert!(matches!(&notices(&node)[..], [(_, it)] if it.contains("\"CN=peer\" is revoked")));
    assert_eq!(watches.map(|it| it.check(std::task::Waker::noop()).is_ok()), [true, false]);
}

#[test]
fn the_path_of_a_file_point_is_percent_decoded() {
    let (dir, ca) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    std::fs::write(dir.path().join("a b"), ca.revocation_list(&[], -1..24).unwrap()).unwrap();
    let leaf = Leaf::new("node").listed_at(&format!("file://{}/a%20b", dir.path().display()));
    let pairs = side(&ca.sign(&leaf).unwrap(), &ca, &[("quorate.ssl.crl.fetch.enable", "true")]);
    assert_eq!(start(&pairs).unwrap(), "CN=node");
}
