//! From static voters to recorded ones.

use quorate_testkit::{End, ProcessCluster};
use serde_json::json;
use tempfile::TempDir;

use super::{done, object, quorum, refused};
use crate::support::{STABLE, three_controllers, wait_until};

const NOBODY: &str = "AAAAAAAAAAAAAAAAAAAAAA";

fn static_quorum(dir: &TempDir) -> ProcessCluster {
    let builder = three_controllers(dir).static_voters(true).properties(STABLE);
    builder.start().unwrap()
}

#[test]
#[ignore = "slow; the gate runs it"]
fn static_voters_are_recorded_while_they_run_and_stay_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = static_quorum(&dir);
    let all = cluster.bootstrap();
    wait_until("there is a leader", || quorum("describe", &all).0 == Some(0));
    let directories = || {
        let described = object("describe", &all);
        let voters = described["currentVoters"].as_array().expect("voters").clone();
        voters.iter().map(|voter| voter["replicaDirectoryId"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(directories(), [NOBODY; 3]);
    let said = refused("remove 3", &all);
    assert!(said.contains("kraft.version is 0") && said.contains("quorum upgrade"), "{said}");

    // A stopped voter cannot report what it supports, and a new leader has no earlier report.
    cluster.kill_all();
    [1, 2].into_iter().for_each(|id| cluster.start(id).unwrap());
    let obstacle = "cannot upgrade kraft.version: voter 3 has not reported its directory id";
    wait_until(obstacle, || refused("upgrade --timeout 1", &all).contains(obstacle));
    cluster.start(3).unwrap();
    let would = done("upgrade --dry-run", &all);
    assert_eq!(would, "kraft.version can be raised to 1\ndry run: nothing was changed\n");
    assert_eq!(directories(), [NOBODY; 3]);
    let said = done("upgrade", &all);
    assert!(
        said.starts_with("kraft.version is now 1; the voters are:\n  1 with directory "),
        "{said}"
    );
    let recorded = directories();
    assert!(recorded.iter().all(|id| *id != json!(NOBODY)), "{recorded:?}");
    assert_eq!(object("upgrade", &all)["changed"], json!(false));

    for id in 1..=3 {
        cluster.end(id, End::Terminate).unwrap();
        cluster.start(id).unwrap();
    }
    wait_until("there is a leader again", || quorum("describe", &all).0 == Some(0));
    assert_eq!(directories(), recorded);
    assert_eq!(object("remove 3", &all)["after"]["voters"], json!([1, 2]));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_voter_that_has_just_died_is_not_recorded_however_patient_the_leader_is() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = static_quorum(&dir);
    let all = cluster.bootstrap();
    done("upgrade --dry-run", &all);
    let follower = cluster.wait_for_voters().unwrap().leader % 3 + 1;
    cluster.end(follower, End::Kill).unwrap();
    let said = refused("upgrade --timeout 0", &all);
    assert!(said.contains(&format!("voter {follower} has not fetched")), "{said}");
}
