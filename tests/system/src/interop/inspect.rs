//! `cargo xtask interop inspect`: `quorate metadata` and `quorate migrate check` against a running
//! Java controller, with and without a snapshot.

use std::process::Command;

use anyhow::{Result, ensure};
use quorate_storage::{RealFs, Snapshots};
use quorate_testkit::{
    NO_SNAPSHOTS, NodeSpec, ProcessCluster, Release, TIMEOUT, stdout_of, wait_for,
};
use serde_json::Value;

use super::BROKER_VERSIONS;
use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop inspect`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The release of Apache Kafka.
    #[arg(long, default_value = BROKER_VERSIONS[0])]
    version: String,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    vec![Case::with_kafka("interop::inspect", &options.version, run)]
}

fn run(Stage { binary, dir, .. }: &Stage, release: &Release) -> Result<String> {
    let frequent = "metadata.log.max.record.bytes.between.snapshots=100\n";
    for (source, properties) in [("log", NO_SNAPSHOTS), ("snapshot", frequent)] {
        let builder = ProcessCluster::builder(binary, &dir.join(source));
        let spec = NodeSpec::java(release).properties(properties);
        let mut cluster = builder.controllers([spec]).start()?;
        cluster.wait_for_leader(0)?;
        let node = cluster.node(1)?;
        let read = |flag: &str, source: &str| -> Result<Value> {
            let args = ["metadata", "--all", "--json", flag, source];
            let mut all: Value =
                serde_json::from_str(&stdout_of(Command::new(binary).args(args))?)?;
            all["endOffset"].take();
            Ok(all)
        };
        wait_for(source, TIMEOUT, || {
            let snapshots = Snapshots::new(RealFs, node.log_dir()).list()?.snapshots;
            Ok((snapshots.is_empty() == (source == "log")).then_some(()))
        })?;
        let live = wait_for("the controller's registration", TIMEOUT, || {
            let live = read("--bootstrap-controller", &node.endpoint())?;
            Ok((live["controllers"][0]["id"] == 1).then_some(live))
        })?;
        let stored = read("--directory", &node.data().to_string_lossy())?;
        ensure!(live == stored, "the leader's {source} gives {live}, its directory {stored}");
        stdout_of(Command::new(binary).args(["migrate", "check"]).arg(node.config()))?;
        let errors = cluster.unexpected_java_errors()?;
        ensure!(errors.is_empty(), "Kafka logged errors: {errors:?}");
        cluster.end_all()?;
    }
    Ok("log and snapshot match the directory; ready to migrate".to_owned())
}
