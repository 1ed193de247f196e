//! One quorum with Apache Kafka: real Java controllers and brokers beside a Quorate voter.
//!
//! - [`brokers`]: brokers and clients keep working while controllers and brokers fail;
//! - [`tools`]: Kafka's tools, and bad input, against a Quorate leader;
//! - [`eligibility`]: the right replica leads after a lost log directory and a power failure;
//! - [`inherit`]: Quorate takes over a cluster from a Java controller, and hands it back;
//! - [`inspect`]: `metadata` and `migrate check` read a running Java controller;
//! - [`migrate`]: the migration runbook, from Java controllers to Quorate and back;
//! - [`follow`]: Quorate votes and follows, and either side opens what the other wrote;
//! - [`lead`]: Quorate leads Java followers, and leadership goes to and fro;
//! - [`mutations`]: a quorum of Quorate alone, and frames that are almost right;
//! - [`security`]: mutual TLS and each SASL mechanism, with the same settings on both sides;
//! - [`slow_link`]: a Quorate voter catches up from a Java leader over a slow link;
//! - [`snapshots`]: logs that begin later than at 0, and snapshots from either side for the other;
//! - [`target`](mod@target): Java follows a log with a reassignment target, and cancels it as leader;
//! - [`voters`]: nodes of either side become voters of the other's quorum, and leave it;
//! - [`admin`]: one admin client that makes and deletes topics;
//! - [`logs`] and [`checkpoints`]: what the directories must have in common.
//!
//! Whatever stops that was not told to fails the check, whatever the check was about.

mod admin;
pub mod audit;
mod brokers;
mod checkpoints;
mod eligibility;
mod follow;
pub mod history;
mod inherit;
mod inspect;
mod lead;
pub mod logs;
mod migrate;
mod mutations;
mod security;
mod slow_link;
mod snapshots;
mod target;
mod tools;
mod voters;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use quorate_testkit::ProcessCluster;
use quorate_testkit::kafka::VERSIONS;

use crate::binary;
use crate::step::target;

/// The newest and the oldest supported release.
const BROKER_VERSIONS: [&str; 2] = [VERSIONS[0], VERSIONS[VERSIONS.len() - 1]];

/// Flags of `cargo xtask interop`.
#[derive(Args)]
pub struct Options {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Three brokers under load, while they are rolled and the active controller is killed.
    Brokers(brokers::Options),
    /// Kafka's command-line tools, and bad input, against a Quorate leader.
    Tools(tools::Options),
    /// Partition leaders after a lost log directory, and after a kill of every process.
    Eligibility(eligibility::Options),
    /// Quorate takes over a cluster from a Java controller, and hands it back.
    Inherit(inherit::Options),
    /// `quorate metadata` and `quorate migrate check` against a running Java controller.
    Inspect(inspect::Options),
    /// The migration runbook under load. Without flags, covers every release and kind of quorum.
    Migrate(migrate::Options),
    /// A rolling upgrade of brokers under Quorate controllers, and then of metadata.version.
    Upgrade,
    /// A Quorate voter that never campaigns among Java controllers, with a broker attached.
    Follow(follow::Options),
    /// A Quorate leader with Java followers, and leader changes in both directions.
    Lead(lead::Options),
    /// Mutual TLS with each store type, and each SASL mechanism, in a mixed quorum with a broker.
    Security(security::Options),
    /// Snapshot transfers between Java and Quorate nodes, in both directions.
    Snapshots(snapshots::Options),
    /// A reassignment target in a log and a snapshot for Java, and its end under a Java leader.
    Target(target::Options),
    /// Voter changes of each implementation under a leader of the other.
    Voters(voters::Options),
    /// Mutated frames against a quorum of Quorate nodes.
    Mutations(mutations::Options),
    /// A Quorate voter catches up from a Java leader over a link of 250 kB/s.
    SlowLink(slow_link::Options),
}

impl Options {
    /// The check's name in its last line.
    pub fn name(&self) -> String {
        match &self.what {
            What::Brokers(_) => "interop brokers".to_owned(),
            What::Tools(_) => "interop tools".to_owned(),
            What::Eligibility(_) => "interop eligibility".to_owned(),
            What::Inherit(_) => "interop inherit".to_owned(),
            What::Inspect(_) => "interop inspect".to_owned(),
            What::Migrate(_) => "interop migrate".to_owned(),
            What::Upgrade => "interop upgrade".to_owned(),
            What::Follow(_) => "interop follow".to_owned(),
            What::Lead(_) => "interop lead".to_owned(),
            What::Security(_) => "interop security".to_owned(),
            What::Snapshots(_) => "interop snapshots".to_owned(),
            What::Target(_) => "interop target".to_owned(),
            What::Voters(_) => "interop voters".to_owned(),
            What::Mutations(_) => "interop mutations".to_owned(),
            What::SlowLink(_) => "interop slow-link".to_owned(),
        }
    }
}

/// Builds, runs and cleans up if all is well.
pub fn run(options: &Options) -> Result<String> {
    in_work_dir(&options.name(), |binary, dir| match &options.what {
        What::Brokers(options) => brokers::run(options, binary, dir),
        What::Tools(options) => tools::run(options, binary, dir),
        What::Eligibility(options) => eligibility::run(options, binary, dir),
        What::Inherit(options) => inherit::run(options, binary, dir),
        What::Inspect(options) => inspect::run(options, binary, dir),
        What::Migrate(options) => migrate::run(options, binary, dir),
        What::Upgrade => brokers::upgrade::run(binary, dir),
        What::Follow(options) => follow::run(options, binary, dir),
        What::Lead(options) => lead::run(options, binary, dir),
        What::Security(options) => security::run(options, binary, dir),
        What::Snapshots(options) => snapshots::run(options, binary, dir),
        What::Target(options) => target::run(options, binary, dir),
        What::Voters(options) => voters::run(options, binary, dir),
        What::Mutations(options) => mutations::run(options, binary, dir),
        What::SlowLink(options) => slow_link::run(options, binary, dir),
    })
}

/// Builds the binary and calls `work` with it and a new directory, which is kept only on failure.
pub fn in_work_dir(
    check: &str,
    work: impl FnOnce(&Path, &Path) -> Result<String>,
) -> Result<String> {
    let binary = binary::release(check)?;
    let dir = work_dir();
    println!("{check}: directories and logs in {}", dir.display());
    match work(&binary, &dir) {
        Ok(figures) => {
            std::fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
            Ok(figures)
        }
        Err(error) => Err(error.context(format!("see {}", dir.display()))),
    }
}

/// A folder for the directories and logs of one run.
pub fn work_dir() -> PathBuf {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    target().join("interop").join(format!("{}-{}", std::process::id(), now.as_secs()))
}

/// Copies a directory with all that is in it, to where nothing is.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to).with_context(|| to.display().to_string())?;
    for entry in std::fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_dir(&from, &to)?;
        } else {
            std::fs::copy(&from, &to).with_context(|| from.display().to_string())?;
        }
    }
    Ok(())
}

/// What Java calls an error, each kind once: no reason to fail, and good to know.
fn say_errors(check: &str, quorum: &ProcessCluster) -> Result<()> {
    let errors = quorum.java_errors()?;
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    for line in &errors {
        let text = line.split_once("ERROR ").map_or(line.as_str(), |(_, text)| text);
        let kind = text.chars().filter(|c| !c.is_ascii_digit()).take(110).collect();
        *kinds.entry(kind).or_default() += 1;
    }
    println!("{check}: {} lines of errors in Java's logs", errors.len());
    for (kind, count) in kinds {
        println!("  {count} {kind}");
    }
    Ok(())
}
