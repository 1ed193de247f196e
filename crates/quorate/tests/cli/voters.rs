//! `quorate quorum add`, `remove`, `reassign` and `upgrade` on nodes that run.

mod brokers;
mod joining;
mod one_by_one;
mod reassigning;
mod transferring;
mod upgrading;

use serde_json::Value;

use crate::support::{Home, STABLE, quorate, text};

/// Starts a standalone voter and waits until it leads.
fn first_voter() -> Home {
    let mut home = Home::formatted(STABLE);
    home.lead();
    home
}

/// Starts an observer that bootstraps from `servers`.
fn observer(id: i32, servers: &str, properties: &str) -> Home {
    let mut home = Home::new(&format!(
        "node.id={id}\ncontroller.quorum.bootstrap.servers={servers}\n{STABLE}{properties}"
    ));
    home.format(&["-N"]);
    home.start(&[]);
    home
}

/// Returns a value for `--bootstrap-controller`.
fn addresses(nodes: &[&Home]) -> String {
    nodes.iter().map(|node| node.endpoint()).collect::<Vec<_>>().join(",")
}

/// Runs `quorate quorum COMMAND` and returns its exit code, stdout and stderr.
fn quorum(command: &str, through: &str) -> (Option<i32>, String, String) {
    let words = command.split_whitespace();
    let args = ["quorum"].into_iter().chain(words).chain(["--bootstrap-controller", through]);
    let output = quorate(args);
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// Runs a command that must succeed, and returns its stdout.
fn done(command: &str, through: &str) -> String {
    let (code, out, err) = quorum(&format!("{command} --timeout 50"), through);
    assert_eq!(code, Some(0), "{command}: {out}{err}");
    out
}

/// Runs a command that must succeed, and returns its JSON output.
fn object(command: &str, through: &str) -> Value {
    let out = done(&format!("{command} --json"), through);
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{command}: {error}: {out}"))
}

/// Runs a command that must fail with nothing on stdout, and returns its stderr.
fn refused(command: &str, through: &str) -> String {
    let (code, out, err) = quorum(command, through);
    assert_eq!((code, out.as_str()), (Some(1), ""), "{command}: {err}");
    assert!(err.lines().count() >= 2, "what, and the next step: {err}");
    err
}

/// Returns the voters that the leader reports.
fn voters(through: &str) -> Vec<i64> {
    let described = object("describe", through);
    let voters = described["currentVoters"].as_array().expect("a list").iter();
    voters.filter_map(|voter| voter["replicaId"].as_i64()).collect()
}

#[test]
fn each_command_teaches() {
    for (command, taught) in [
        ("add", "To add a new node"),
        ("remove", "After replacing a disk"),
        ("reassign", "--target 4,5,6 --dry-run"),
        ("transfer", "the leader stays"),
        ("upgrade", "cannot be undone"),
        ("describe", ".membership.toleratedFailures"),
    ] {
        let output = quorate(["quorum", command, "--help"]);
        let help = text(&output.stdout);
        assert!(output.status.success() && help.contains(taught), "{help}");
        assert!(help.contains("Exit codes: 0 "), "{help}");
    }
}

#[test]
fn doctor_names_a_running_controller_that_two_voters_need() {
    let first = first_voter();
    let through = &first.endpoint();
    let _others = [2, 3].map(|id| observer(id, through, ""));
    let doctor = || quorate(["doctor", "--timeout=0", "--bootstrap-controller", through]);
    done("add 2", through);
    let warning = "unused-controller: controller 3 runs, but is no voter";
    crate::support::wait_until("the warning", || text(&doctor().stdout).contains(warning));
    done("add 3", through);
    crate::support::wait_until("a clean report", || doctor().status.success());
}
