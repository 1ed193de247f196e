//! Nodes that join by themselves, and those that do not.

use std::fs;
use std::time::UNIX_EPOCH;

use serde_json::json;

use super::{addresses, done, first_voter, object, observer, voters};
use crate::support::{quorate, text, wait_until};

const JOINS: &str = "controller.quorum.auto.join.enable=true\n";

#[test]
#[ignore = "slow; the gate runs it"]
fn one_voter_becomes_three_by_itself_and_who_was_removed_stays_out() {
    let one = first_voter();
    let first = one.endpoint();
    let two = observer(2, &first, JOINS);
    let mut three = observer(3, &first, JOINS);
    wait_until("three voters", || voters(&first) == [1, 2, 3]);

    let removed = object("remove 3", &first);
    assert!(removed["notes"].to_string().contains("will remain an observer"), "{removed}");
    let all = addresses(&[&one, &two, &three]);
    let stays_out = || {
        let described = object("describe", &all);
        let views = described["replicas"].as_array().expect("views").clone();
        views.iter().any(|view| view["nodeId"] == 3 && view["removedAt"].as_i64() > Some(0))
    };
    wait_until("node 3 knows that it was removed", stays_out);
    three.stop();
    three.start(&[]);
    let started_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    three.wait_for("follower");
    // It fetches, and has had the time to ask more than once.
    wait_until("it follows again", || {
        let described = object("describe", &all);
        let observers = described["observers"].as_array().expect("observers").clone();
        observers.iter().any(|observer| {
            let fetched = observer["lastFetchTimestamp"].as_i64().unwrap_or(-1);
            observer["replicaId"] == 3 && fetched > started_ms + 500
        })
    });
    assert!(stays_out());
    assert_eq!(voters(&first), [1, 2]);
    three.wait_for("run `quorate quorum add 3`");
    let doctor = quorate(["doctor", "--timeout", "0", "--bootstrap-controller", &all]);
    assert!(text(&doctor.stdout).contains("removed-voter"), "{doctor:?}");
    assert!(object("describe", &all).to_string().contains("removed-voter"));
    done("add 3", &first);
    assert_eq!(voters(&first), [1, 2, 3]);
    wait_until("node 3 knows that it was added", || !stays_out());

    // A disk that was lost: the voter of the old one goes, that of the new one comes.
    let before = object("describe", &first)["currentVoters"][2]["replicaDirectoryId"].clone();
    three.kill();
    fs::remove_dir_all(three.data()).expect("gone");
    three.format(&["-N"]);
    three.start(&[]);
    wait_until("the new disk votes", || {
        let voter = &object("describe", &all)["currentVoters"][2];
        voter["replicaId"] == json!(3) && voter["replicaDirectoryId"] != before
    });
}
