//! `cargo xtask drills`: stages disasters with real processes and brokers, and runs the manual's
//! runbooks as they are written. Steps in prose, such as stopping a node, are done here.

mod addresses;
mod majority;
mod restore;
mod runbook;
mod site;
pub(crate) mod topics;

use std::process::Command;

use anyhow::{Context, Result};
use clap::ValueEnum;
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{NodeSpec, Release, stdout_of};

use self::restore::BrokerLogs;
use crate::case::{Case, Stage, name_of};

/// Flags of `cargo xtask drills`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The drills to run [default: all]
    #[arg(value_enum)]
    drills: Vec<Drill>,
    /// The Kafka release of the brokers and Java controllers.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
    /// Run only old-voters and damaged-backup.
    #[arg(long, conflicts_with = "drills")]
    quick: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Drill {
    /// Two of three Quorate disks are destroyed, and the survivor lags.
    LostMajority,
    /// The same with Java controllers, and Java is started on the result.
    LostJavaMajority,
    /// The lost voters come back after a recovery.
    OldVoters,
    /// The same with Java as the old voters.
    OldJavaVoters,
    /// A backup is restored after leaders, ISRs and assignments have changed.
    Restore,
    /// The same with a backup from a Java leader, and brokers that have newer metadata.
    RestoreJava,
    /// All controllers get new addresses while the quorum is down.
    Addresses,
    /// Damaged backups are refused, and nothing is written.
    DamagedBackup,
}

/// The inputs of one drill.
struct Setting<'a> {
    stage: &'a Stage,
    release: &'a Release,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let drills = match &options.drills[..] {
        [] if options.quick => &[Drill::OldVoters, Drill::DamagedBackup],
        [] => Drill::value_variants(),
        named => named,
    };
    let cases = drills.iter().map(|&drill| {
        let name = format!("drills::{}", name_of(&drill));
        Case::with_kafka(&name, &options.version, move |stage, release| run(drill, stage, release))
    });
    cases.collect()
}

fn run(drill: Drill, stage: &Stage, release: &Release) -> Result<String> {
    stdout_of(Command::new("kcat").arg("-V")).context("install kcat: apt-get install kcat")?;
    let setting = &Setting { stage, release };
    let (quorate, java) = (NodeSpec::quorate(), NodeSpec::java(release));
    match drill {
        Drill::LostMajority => majority::lose_disks(setting, quorate),
        Drill::LostJavaMajority => majority::lose_disks(setting, java),
        Drill::OldVoters => majority::old_voters_return(setting, quorate),
        Drill::OldJavaVoters => majority::old_voters_return(setting, java),
        Drill::Restore => restore::after_changes(setting, vec![quorate; 3], BrokerLogs::Lost),
        Drill::RestoreJava => restore::after_changes(setting, vec![java], BrokerLogs::Kept),
        Drill::Addresses => addresses::change_all(setting),
        Drill::DamagedBackup => restore::damaged(stage),
    }?;
    Ok("the runbook works as written".to_owned())
}
