//! `quorate quorum transfer`.

use quorate_testkit::End;
use serde_json::json;

use super::{done, object, refused};
use crate::support::three_controllers;

#[test]
fn the_leadership_goes_to_the_chosen_voter_or_stays() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).format().unwrap();
    cluster.start_controllers().unwrap();
    let (all, first) = (cluster.bootstrap(), cluster.wait_for_voters().unwrap());
    let (old, to, epoch) = (first.leader, first.leader % 3 + 1, first.epoch + 1);
    assert_eq!(
        object(&format!("transfer --to {to}"), &all),
        json!({ "changed": true, "leaderId": to, "leaderEpoch": epoch, "previousLeaderId": old })
    );
    let again = done(&format!("transfer --to {to}"), &all);
    assert_eq!(again, format!("node {to} already leads epoch {epoch}: nothing was changed\n"));
    let said = refused("transfer --to 9", &all);
    assert!(said.contains("node 9 is not a voter"), "{said}");

    cluster.end(old, End::Kill).unwrap();
    let said = refused(&format!("transfer --to {old}"), &all);
    assert!(said.contains(&format!("does not respond; node {to} is still the leader")), "{said}");
    let last = cluster.wait_for_leader(0).unwrap();
    assert_eq!((last.leader, last.epoch), (to, epoch));
}
