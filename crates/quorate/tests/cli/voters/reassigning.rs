//! To other voters, one at a time.

use std::process::{Command, Stdio};

use quorate_testkit::{Process, Signal, complete_lines};
use serde_json::{Value, json};

use super::{addresses, done, first_voter, object, observer, quorum, refused, voters};
use crate::support::{BINARY, Home, TIMEOUT, stdout, wait_until};

fn started(words: &str, through: &str) -> Process {
    let mut command = Command::new(BINARY);
    command.arg("quorum").args(words.split_whitespace()).args(["--bootstrap-controller", through]);
    Process::spawn(words, command.stdout(Stdio::piped()).stderr(Stdio::piped())).unwrap()
}

/// Waits for a command and returns its exit code, stdout and stderr.
fn finished(mut command: Process) -> (Option<i32>, String, String) {
    let code = command.wait(TIMEOUT).unwrap().code();
    (code, stdout(&mut command).collect(), complete_lines(command.take_stderr().unwrap()).collect())
}

#[test]
fn three_voters_give_their_places_to_three_others() {
    let mut one = first_voter();
    let first = one.endpoint();
    let mut nodes: Vec<Home> = (2..=5).map(|id| observer(id, &first, "")).collect();
    done("add 2", &first);
    done("add 3", &first);
    // These wait until the observers have caught up.
    done("add 4 --dry-run", &first);
    done("add 5 --dry-run", &first);
    let all = addresses(&[&one, &nodes[0], &nodes[1], &nodes[2], &nodes[3]]);

    let too_many = Vec::from_iter((1..=65).map(|id: i32| id.to_string())).join(",");
    let said = refused(&format!("reassign --target {too_many} --dry-run"), &all);
    assert!(said.contains("the target has 65 voters, but the limit is 64"), "{said}");

    let plan = done("reassign --target 4,5,6 --dry-run", &all);
    assert_eq!(
        plan,
        "          voters            size  live  failures tolerated
now       1, 2, 3           3     3     1
add 4     1, 2, 3, 4        4     4     1
add 5     1, 2, 3, 4, 5     5     5     2
add 6     1, 2, 3, 4, 5, 6  6     5     1
remove 2  1, 3, 4, 5, 6     5     4     1
remove 3  1, 4, 5, 6        4     3     0
remove 1  4, 5, 6           3     2     0
dry run: nothing was changed
"
    );
    assert_eq!(voters(&all), [1, 2, 3]);

    // Node 6 is not there yet: the leader waits for it, with or without the command.
    let mut command = started("reassign --target 4,5,6", &all);
    let waits = || {
        let way = object("describe", &all)["membership"]["reassignment"].clone();
        way["waitsFor"].as_str().is_some_and(|text| text.contains("node 6 is not fetching"))
    };
    wait_until("it waits for node 6", waits);
    command.signal(Signal::INT).unwrap();
    let (code, _, said) = finished(command);
    assert!(code == Some(1) && said.contains("reassign --cancel"), "{said}");
    assert_eq!(voters(&all), [1, 2, 3, 4, 5]);
    let shown = done("describe", &all);
    assert!(shown.contains("\nReassignment:           to 4, 5, 6; waiting: node 6"), "{shown}");
    let said = refused("remove 4", &all);
    assert!(said.contains("to voters 4, 5, 6 is in progress and would undo this change"), "{said}");

    let said = done("reassign --cancel", &all);
    assert_eq!(said, "cancelled the reassignment to 4, 5, 6: the voters are 1, 2, 3, 4, 5\n");

    // The command follows the reassignment through a leader change.
    let command = started("reassign --json --target 4,5,6", &all);
    wait_until("it waits for node 6 again", waits);
    one.kill();
    wait_until("the next leader waits for it too", || {
        quorum("describe", &all).0 == Some(0) && waits()
    });
    nodes.push(observer(6, &nodes[0].endpoint(), ""));
    let (code, out, err) = finished(command);
    assert_eq!(code, Some(0), "{err}");
    let led: Value = serde_json::from_str(&out).expect("JSON");
    assert_eq!((&led["done"], &led["plan"][1]["step"]), (&json!(true), &json!("add 6")));
    assert_eq!(voters(&all), [4, 5, 6]);
    let again = object("reassign --target 4,5,6", &all);
    assert_eq!(again["plan"].as_array().map(Vec::len), Some(1));
}
