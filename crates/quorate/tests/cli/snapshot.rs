//! `quorate snapshot` and what `quorum describe` tells of snapshots, on directories that Kafka wrote and on nodes that run.

mod answers;
mod files;
mod nodes;

use std::process::Output;

use serde_json::Value;

use crate::support::{quorate, text};

/// What a command printed as JSON, which is one object.
fn object(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}{}", text(&output.stdout), text(&output.stderr)))
}

/// What a command that fails says.
fn refused(args: &[&str]) -> String {
    let output = quorate(args);
    assert_eq!(output.status.code(), Some(1), "{args:?}: {}", text(&output.stdout));
    assert!(output.stdout.is_empty(), "{}", text(&output.stdout));
    text(&output.stderr)
}

#[test]
fn each_command_teaches() {
    for (command, taught) in [
        ("create", "0  the snapshot is durable"),
        ("list", "unless --quick is given"),
        ("verify", "0  all snapshots are valid"),
        ("dump", "jq '.records[]"),
    ] {
        let output = quorate(["snapshot", command, "--help"]);
        assert!(output.status.success());
        assert!(text(&output.stdout).contains(taught), "{}", text(&output.stdout));
    }
}
