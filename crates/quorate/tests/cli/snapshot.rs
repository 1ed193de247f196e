//! `quorate snapshot` and what `quorum describe` tells of snapshots, on directories that Kafka wrote and on nodes that run.

mod answers;
mod files;
mod nodes;

use std::process::Output;

use serde_json::Value;

use crate::support::{quorate, refusal, success, text};

/// What a command printed as JSON, which is one object.
fn object(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}{}", text(&output.stdout), text(&output.stderr)))
}

/// What a command that fails says.
fn refused(args: &[&str]) -> String {
    refusal(&quorate(args))
}

#[test]
fn each_command_teaches() {
    for (command, taught) in [
        ("create", "0  the snapshot is durable"),
        ("list", "unless --quick is given"),
        ("verify", "0  all snapshots are valid"),
        ("dump", "jq '.records[]"),
    ] {
        let help = success(&quorate(["snapshot", command, "--help"]));
        assert!(help.contains(taught), "{help}");
    }
}
