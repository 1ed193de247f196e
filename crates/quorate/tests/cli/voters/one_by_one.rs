//! `add` and `remove`.

use serde_json::{Value, json};

use super::{addresses, done, first_voter, object, observer, quorum, refused, voters};
use crate::support::wait_until;

#[test]
fn one_voter_becomes_three_and_then_one_again() {
    let mut one = first_voter();
    let mut two = observer(2, &one.endpoint(), "");
    let mut three = observer(3, &one.endpoint(), "");
    let first = one.endpoint();

    let would = done("add 2 --dry-run", &first);
    assert!(would.ends_with("dry run: nothing was changed\n"), "{would}");
    assert_eq!(voters(&first), [1]);

    // Any node will do, the new one too.
    let said = done("add 2", &two.endpoint());
    let lines: Vec<&str> = said.lines().collect();
    assert!(lines[0].starts_with("add node 2 with directory "), "{said}");
    assert!(lines[0].ends_with(&format!(" at CONTROLLER://{}", two.endpoint())), "{said}");
    assert_eq!(
        lines[1..4],
        [
            "      voters  size  live  failures tolerated",
            "now   1       1     1     0",
            "then  1, 2    2     2     0"
        ]
    );
    assert!(lines[4].starts_with("added node 2 with directory "), "{said}");

    let added = object("add 3", &first);
    assert_eq!(
        (&added["changed"], &added["after"]["toleratedFailures"]),
        (&json!(true), &json!(1))
    );
    assert_eq!(added["after"]["voters"], json!([1, 2, 3]));
    let again = object("add 3", &first);
    assert_eq!((&again["changed"], &again["after"]), (&json!(false), &added["after"]));

    // The leader goes, and then a follower.
    let all = addresses(&[&one, &two, &three]);
    let removed = object("remove 1", &all);
    assert_eq!(removed["after"]["voters"], json!([2, 3]));
    let notes = removed["notes"].to_string();
    assert!(
        notes.contains("node 1 is the leader") && notes.contains("remain an observer"),
        "{notes}"
    );
    assert_eq!(voters(&all), [2, 3]);
    let leader = object("describe", &all)["leaderId"].clone();
    let follower = if leader == json!(2) { 3 } else { 2 };
    done(&format!("remove {follower}"), &first);
    assert_eq!(json!(voters(&all)), json!([leader]));
    let said = refused(&format!("remove {leader}"), &all);
    assert!(said.contains("is the only voter"), "{said}");
    for node in [&mut one, &mut two, &mut three] {
        node.stop();
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn what_would_stop_the_quorum_is_refused_unless_it_is_forced() {
    let one = first_voter();
    let first = one.endpoint();
    let said = refused("add 2 --timeout 0", &first);
    assert!(said.contains("node 2 is not an observer of this quorum"), "{said}");
    let said = refused("remove 2", &first);
    assert!(said.contains("node 2 is not a voter (current voters: 1)\n"), "{said}");

    let mut two = observer(2, &first, "");
    let mut three = observer(3, &first, "");
    done("add 2", &first);
    done("add 3", &first);
    // Another disk of node 3.
    let mut other = observer(3, &first, "");
    let said = refused("remove 3 --directory AAAAAAAAAAAAAAAAAAAAAQ", &first);
    assert!(said.contains("has directory "), "{said}");
    wait_until("the leader knows both", || quorum("add 3", &first).0 == Some(1));
    let said = refused("add 3", &first);
    assert!(said.contains("node 3 is already a voter with directory "), "{said}");
    assert!(said.contains("`quorate quorum remove 3`"), "{said}");

    // Of three voters one is dead: without another one nothing would be committed any more.
    // That it fetched a moment ago does not count.
    three.kill();
    let said = refused("remove 2", &first);
    assert!(
        said.contains(
            "cannot remove node 2: node 3 is down or unhealthy, so the quorum would lose"
        ),
        "{said}"
    );
    let (code, out, err) = quorum("remove 2 --force --dry-run --json", &first);
    let forced: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((code, &forced["forced"]), (Some(0), &json!(true)), "{err}");
    assert!(err.starts_with("warning: overridden by --force: cannot remove"), "{err}");
    assert!(forced["warnings"][0].as_str().is_some_and(|said| err.contains(said)), "{forced}");
    let missing = &object("describe", &first)["membership"]["missingVoters"][0];
    assert_eq!((&missing["voterId"], missing["observesAs"].is_string()), (&json!(3), true));
    let shown = done("describe", &first);
    assert!(
        shown.contains("\nFailuresTolerated:      0: 2 of 3 voters are healthy, 2 are needed\n"),
        "{shown}"
    );
    assert!(
        shown.contains("if the old disk is gone, run `quorate quorum remove 3`, then `add 3`"),
        "{shown}"
    );
    done("remove 3", &first);
    let added = object("add 3", &first);
    assert_eq!(
        (&added["directoryId"], &added["before"]["voters"]),
        (&missing["observesAs"], &json!([1, 2]))
    );
    assert_eq!(object("describe", &first)["membership"]["toleratedFailures"], json!(1));
    for node in [&mut two, &mut other] {
        node.stop();
    }
}

#[test]
fn what_has_no_majority_is_called_unknown_and_may_come_about() {
    let one = first_voter();
    let first = one.endpoint();
    let two = observer(2, &first, "");
    let mut three = observer(3, &first, "");
    done("add 2", &first);
    done("add 3", &first);
    three.kill();
    wait_until("node 3 counts as dead", || {
        object("remove 3 --dry-run", &first)["before"]["liveVoters"] == json!([1, 2])
    });
    let all = addresses(&[&one, &two, &three]);
    let (code, _, err) = quorum("remove 2 --force --timeout 3", &all);
    assert_eq!(code, Some(1), "{err}");
    assert!(err.contains("node 2 may or may not be removed: "), "{err}");
    let log = one.log();
    assert!(log.contains("RemoveRaftVoter was requested with --force"), "{log}");
    assert!(log.matches("the voter set changed").count() >= 3, "{log}");
    three.start(&[]);
    wait_until("it has come about", || {
        let (code, out, _) = quorum("describe --json", &all);
        let described: Value = serde_json::from_str(&out).unwrap_or_default();
        let voters = described["currentVoters"].as_array().cloned().unwrap_or_default();
        code == Some(0) && voters.iter().map(|voter| &voter["replicaId"]).eq([&json!(1), &json!(3)])
    });
}
