//! Files that change while they are in use.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, SystemTime};

use quorate_security::rustls::HandshakeKind;
use quorate_security::tls::{Notice, Severity};
use quorate_testkit::pki::{Authority, Leaf};

use super::*;

/// A directory laid out like a mounted Kubernetes secret.
struct Mount {
    dir: tempfile::TempDir,
    generation: u32,
}

impl Mount {
    fn new(keystore: &str, truststore: &str) -> Self {
        let mut mount = Self { dir: tempfile::tempdir().unwrap(), generation: 0 };
        mount.swap(keystore, truststore);
        for name in ["keystore", "truststore"] {
            symlink(format!("..data/{name}"), mount.dir.path().join(name)).unwrap();
        }
        mount
    }

    fn swap(&mut self, keystore: &str, truststore: &str) {
        self.generation += 1;
        let (root, name) = (self.dir.path(), format!("..{}", self.generation));
        fs::create_dir(root.join(&name)).unwrap();
        fs::write(root.join(&name).join("keystore"), keystore).unwrap();
        fs::write(root.join(&name).join("truststore"), truststore).unwrap();
        symlink(name, root.join("..new")).unwrap();
        fs::rename(root.join("..new"), root.join("..data")).unwrap();
    }

    fn pairs(&self) -> Pairs {
        let pair = |name| {
            (format!("ssl.{name}.location"), self.dir.path().join(name).display().to_string())
        };
        mutual(vec![pair("keystore"), pair("truststore")])
    }
}

fn severities(notices: &[Notice]) -> Vec<Severity> {
    notices.iter().map(Notice::severity).collect()
}

fn keystore(ca: &Authority) -> String {
    ca.issue("node").unwrap().pem()
}

#[test]
fn a_symlink_swap_replaces_both_stores_and_no_session_outlives_it() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let [old, new] = ["old", "new"].map(|name| Authority::new(name).unwrap());
        let mut mount = Mount::new(&keystore(&old), old.pem());
        let pairs = with(mount.pairs(), &[("ssl.enabled.protocols", version)]);
        let (server, client) = (server(&pairs), tool(&pairs));
        // This client trusts both CAs, keeps its old certificate, and tries to resume sessions.
        let other = Mount::new(&keystore(&old), &format!("{}{}", old.pem(), new.pem()));
        let mut stale = (*tool(&other.pairs()).config()).clone();
        stale.resumption = Default::default();
        let resume =
            || exchange(stale.clone().into(), server.config(), "localhost".try_into().unwrap());
        for _ in 0..2 {
            assert_eq!(resume().unwrap().handshake_kind(), Some(HandshakeKind::Full));
        }

        mount.swap(&keystore(&new), new.pem());
        assert_eq!(severities(&server.reload()), [Severity::Info; 2]);
        assert_eq!(server.reload(), []);
        assert_fails(resume(), &["not signed by a CA"]);
        assert_fails(connect(&client, &server), &["not signed by a CA"]);
        assert_eq!(severities(&client.clone().reload()), [Severity::Info; 2]);
        assert_eq!(connect(&client, &server).unwrap(), "CN=node");
        assert_eq!(
            server.expiries().iter().map(|e| &e.subject).collect::<Vec<_>>(),
            ["CN=node", "CN=new"]
        );
    }
}

#[test]
fn a_bad_file_is_reported_once_and_the_old_one_stays() {
    let ca = Authority::new("ca").unwrap();
    let (first, second) = (ca.issue("node").unwrap(), ca.issue("node").unwrap());
    let mut mount = Mount::new(&first.pem(), ca.pem());
    let (server, client) = (server(&mount.pairs()), tool(&mount.pairs()));
    let issue = |leaf: Leaf| ca.sign(&leaf).unwrap().pem();
    let (whole, day) = (second.pem(), Duration::from_secs(86_400));
    let future = Leaf::new("node").valid(SystemTime::now() + day, SystemTime::now() + 2 * day);
    for (keys, trusted, cause) in [
        (format!("{}{}", second.key_pem(), first.chain_pem()), ca.pem(), "does not belong"),
        (whole[..whole.len() - 40].to_owned(), ca.pem(), "incomplete"),
        (String::new(), ca.pem(), "0 bytes"),
        (issue(Leaf::new("node").expired()), ca.pem(), "expired"),
        (issue(future), ca.pem(), "not valid yet"),
        (issue(Leaf::new("other")), ca.pem(), "ssl.allow.dn.changes"),
        (issue(Leaf::new("node").hosts(&["localhost"])), ca.pem(), "ssl.allow.san.changes"),
        (keystore(&Authority::new("other").unwrap()), ca.pem(), "not signed by a CA"),
        (first.pem(), "", "ssl.truststore.location"),
        (first.pem(), first.key_pem(), "no trusted certificate"),
    ] {
        let before = server.config();
        mount.swap(&keys, trusted);
        let notices = server.reload();
        assert_eq!(severities(&notices), [Severity::Error], "{cause}");
        assert!(notices[0].to_string().contains(cause), "{notices:?}");
        assert_eq!(server.reload(), []);
        assert!(Arc::ptr_eq(&before, &server.config()));
        connect(&client, &server).unwrap();
    }
    mount.swap(&whole, ca.pem());
    assert_eq!(severities(&server.reload()), [Severity::Info]);
    drop(mount);
    assert_eq!(severities(&server.reload()), [Severity::Error; 2]);
    connect(&client, &server).unwrap();
}

#[test]
fn a_certificate_waits_for_its_ca_but_a_trust_store_waits_for_nothing() {
    let [old, new] = ["old", "new"].map(|name| Authority::new(name).unwrap());
    let mut mount = Mount::new(&keystore(&old), old.pem());
    let server = server(&mount.pairs());
    let next = keystore(&new);
    mount.swap(&next, old.pem());
    assert_eq!(severities(&server.reload()), [Severity::Error]);
    mount.swap(&next, &format!("{}{}", old.pem(), new.pem()));
    assert_eq!(severities(&server.reload()), [Severity::Info; 2]);
    mount.swap("damaged", new.pem());
    assert_eq!(severities(&server.reload()), [Severity::Info, Severity::Error]);
    assert_eq!(server.expiries().len(), 2);
}

#[test]
fn names_may_change_if_that_is_allowed_and_expiry_is_warned_of() {
    let ca = Authority::new("ca").unwrap();
    let mut mount = Mount::new(&keystore(&ca), ca.pem());
    let allow = [("ssl.allow.dn.changes", "true"), ("ssl.allow.san.changes", "true")];
    let (server, client) = (server(&mount.pairs()), tool(&with(mount.pairs(), &allow)));
    let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
    let leaf = Leaf::new("other").hosts(&[]).valid(now - 300 * day, now + 10 * day);
    mount.swap(&ca.sign(&leaf).unwrap().pem(), ca.pem());
    assert_eq!(severities(&client.reload()), [Severity::Info, Severity::Warning]);
    assert_eq!(client.reload(), []);
    assert_eq!(connect(&client, &server).unwrap(), "CN=other");
}
