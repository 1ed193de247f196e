//! From static voters to recorded ones.

use serde_json::json;

use super::cluster::{addresses, done, object, refused, static_quorum, wait_until};

const NOBODY: &str = "AAAAAAAAAAAAAAAAAAAAAA";

#[test]
fn static_voters_are_recorded_while_they_run_and_stay_so() {
    let mut nodes = static_quorum(3, "");
    let all = addresses(&nodes.iter().collect::<Vec<_>>());
    wait_until("there is a leader", || super::cluster::quorum("describe", &all).0 == Some(0));
    let directories = || {
        let described = object("describe", &all);
        let voters = described["currentVoters"].as_array().expect("voters").clone();
        voters.iter().map(|voter| voter["replicaDirectoryId"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(directories(), [NOBODY; 3]);
    let said = refused("remove 3", &all);
    assert!(said.contains("kraft.version is 0") && said.contains("quorum upgrade"), "{said}");

    // Who is down cannot say what it supports.
    nodes[2].kill();
    let said = refused("upgrade --timeout 1", &all);
    let obstacle = "kraft.version is not raised: voter 3 has not told this leader its directory";
    assert!(said.contains(obstacle), "{said}");
    nodes[2].restart();
    let would = done("upgrade --dry-run", &all);
    assert_eq!(would, "kraft.version can be raised to 1\ndry run: nothing was changed\n");
    assert_eq!(directories(), [NOBODY; 3]);
    let said = done("upgrade", &all);
    assert!(
        said.starts_with("kraft.version is 1 now, with the voters\n  1 with directory "),
        "{said}"
    );
    let recorded = directories();
    assert!(recorded.iter().all(|id| *id != json!(NOBODY)), "{recorded:?}");
    assert_eq!(object("upgrade", &all)["changed"], json!(false));

    for node in &mut nodes {
        node.restart();
    }
    wait_until("there is a leader again", || super::cluster::quorum("describe", &all).0 == Some(0));
    assert_eq!(directories(), recorded);
    assert_eq!(object("remove 3", &all)["after"]["voters"], json!([1, 2]));
}

#[test]
fn a_voter_that_has_just_died_is_not_recorded_however_patient_the_leader_is() {
    let mut nodes = static_quorum(3, "controller.quorum.fetch.timeout.ms=10000\n");
    let all = addresses(&nodes.iter().collect::<Vec<_>>());
    done("upgrade --dry-run", &all);
    let follower = usize::from(object("describe", &all)["leaderId"] == 1);
    nodes[follower].kill();
    let said = refused("upgrade --timeout 0", &all);
    assert!(said.contains(&format!("voter {} has not fetched", follower + 1)), "{said}");
}
