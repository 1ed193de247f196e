//! `quorate quorum transfer`.

use quorate_testkit::End;
use serde_json::{Value, json};

use super::{done, quorum, refused};
use crate::support::{STABLE, three_controllers, wait_until};

#[test]
fn the_leadership_goes_to_the_chosen_voter_or_stays() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).properties(STABLE).start().unwrap();
    let (all, mut now) = (cluster.bootstrap(), cluster.wait_for_voters().unwrap());
    // Another voter wins if the target is slow. The simulator checks the number of epochs.
    wait_until("a transfer that the target wins", || {
        let (before, to) = (now.clone(), now.leader % 3 + 1);
        let (code, out, err) = quorum(&format!("transfer --json --to {to}"), &all);
        now = cluster.wait_for_voters().unwrap();
        if code != Some(0) {
            assert!(now.epoch > before.epoch, "{err}");
            return false;
        }
        let report: Value = serde_json::from_str(&out).unwrap();
        let epoch = report["leaderEpoch"].as_i64().unwrap();
        assert!(epoch > before.epoch.into() && epoch <= now.epoch.into(), "{report}");
        let old = before.leader;
        assert_eq!(
            report,
            json!({ "changed": true, "leaderId": to, "leaderEpoch": epoch, "previousLeaderId": old })
        );
        now.leader == to
    });
    let (to, epoch, old) = (now.leader, now.epoch, now.leader % 3 + 1);
    let again = done(&format!("transfer --to {to}"), &all);
    assert_eq!(again, format!("node {to} already leads epoch {epoch}: nothing was changed\n"));
    let said = refused("transfer --to 9", &all);
    assert!(said.contains("node 9 is not a voter"), "{said}");

    cluster.end(old, End::Kill).unwrap();
    let said = refused(&format!("transfer --to {old}"), &all);
    assert!(said.contains(&format!("does not respond; node {to} is still the leader")), "{said}");
}
