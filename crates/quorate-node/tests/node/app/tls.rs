//! Mutual TLS from three PEM files.

use std::fs;
use std::path::Path;

use quorate_admin::{Connection, Connector, Endpoint};
use quorate_node::app::{BackupError, Result, Tls};
use quorate_testkit::pki::{Authority, replace_file};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{LONG, list, write};

fn issue(dir: &Path, issuer: &Authority, trusted: &Authority) {
    let identity = issuer.issue("node").unwrap();
    fs::create_dir_all(dir).unwrap();
    replace_file(&dir.join("node.pem"), identity.chain_pem()).unwrap();
    replace_file(&dir.join("key.pem"), identity.key_pem()).unwrap();
    replace_file(&dir.join("ca.pem"), trusted.pem()).unwrap();
}

fn load(dir: &Path) -> Result<Tls> {
    Tls::from_pem_files(dir.join("node.pem"), dir.join("key.pem"), dir.join("ca.pem"))
}

#[tokio::test]
async fn only_nodes_of_the_authority_connect_and_new_files_need_no_restart() {
    let (ours, theirs) = (Authority::new("ours").unwrap(), Authority::new("theirs").unwrap());
    let mut fleet = Fleet::new();
    let (own, foreign) = (fleet.root.path().join("own"), fleet.root.path().join("foreign"));
    issue(&own, &ours, &ours);
    issue(&foreign, &theirs, &ours);
    for id in [1, 2] {
        fleet.start_with(id, fleet.builder(id, &[1, 2]).tls(load(&own).unwrap())).await;
    }
    write(fleet.node(2), "a").await;
    let first = Endpoint::new("127.0.0.1", fleet.node(1).local_addresses()[0].port());
    assert!(Connection::open(&Connector::plaintext(), &first, LONG).await.is_err());

    fleet
        .start_with(
            3,
            fleet.builder(3, &[1, 2]).listen(fleet.address(3)).tls(load(&foreign).unwrap()),
        )
        .await;
    let is_rejected = |alarm: &quorate_node::app::Alarm| alarm.code == "authentication-failed";
    wait_for(fleet.node(3), |metrics| metrics.alarms.iter().any(is_rejected)).await;
    assert_eq!(fleet.node(3).read_local(|list| list.0.len()), Ok(0));
    issue(&foreign, &ours, &ours);
    assert_eq!(list(fleet.node(3)).await, ["a"]);

    fleet.stop(&[1]).await;
    let running = fleet.recovery(1).tls(load(&own).unwrap()).recover().await.unwrap_err();
    assert!(matches!(running, BackupError::Running { .. }), "{running}");
    fleet.stop(&[2, 3]).await;
}

#[test]
fn files_as_editors_save_them_work_and_an_error_names_the_file() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ours").unwrap());
    let names = ["node.pem", "key.pem", "ca.pem"];
    issue(dir.path(), &authority, &authority);
    for name in names {
        let text = fs::read_to_string(dir.path().join(name)).unwrap();
        let edited = format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"));
        fs::write(dir.path().join(name), edited).unwrap();
    }
    load(dir.path()).unwrap();

    let other_key = authority.issue("other").unwrap().key_pem().to_owned();
    let mut mistakes = vec![("key.pem", Some(other_key))];
    for name in names {
        mistakes.extend([(name, None), (name, Some(String::new())), (name, Some("text".into()))]);
    }
    for (name, content) in mistakes {
        issue(dir.path(), &authority, &authority);
        let path = dir.path().join(name);
        content.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
        let error = load(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains(name) && !error.contains("ssl.") && !error.contains("KEY--"),
            "{error}"
        );
    }
}
