//! `cargo xtask drills`: stages disasters with real processes and brokers, and runs the manual's
//! runbooks as they are written. Steps in prose, such as stopping a node, are done here.

mod addresses;
mod brokers;
mod interrupted;
mod majority;
pub(crate) mod power_cut;
mod remote;
mod restore;
mod retention;
mod runbook;
mod site;
mod sshd;
mod steps;
mod transactions;

use anyhow::Result;
use clap::ValueEnum;
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{NodeSpec, Release};

pub(crate) use self::remote::CASES;
use self::restore::BrokerLogs;
use crate::brokers::kcat;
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
    /// Run only old-voters, damaged-backup and ssh.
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
    /// A broker was down while its topics were deleted, created again and moved.
    StaleBroker,
    /// The only broker with the last messages returns after a restore.
    LateBroker,
    /// The configs in a backup would delete messages.
    Retention,
    /// A recovery with empty voters and a torn replica, then a restore with tiered topics and voters
    /// that allow unclean elections.
    PowerCut,
    /// A static quorum with mutual TLS is recovered during a transaction.
    Transactions,
    /// The same with a restore.
    RestoreTransactions,
    /// An installation is interrupted at each rename and sync.
    InterruptedInstall,
    /// All controllers get new addresses while the quorum is down.
    Addresses,
    /// Damaged backups are refused, and nothing is written.
    DamagedBackup,
    /// One command, killed twice, recovers a cluster with simulated brokers.
    Ssh,
    /// Rehearsals, a recovery that is killed six times, one through kubectl, and a late host.
    SshThreeDisasters,
    /// One command recovers a cluster with 30 simulated brokers.
    SshThirtyBrokers,
    /// One command, killed six times, recovers three controllers and three real brokers.
    SshRealBrokers,
}

/// The inputs of one drill.
struct Setting<'a> {
    stage: &'a Stage,
    release: &'a Release,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let drills = match &options.drills[..] {
        [] if options.quick => &[Drill::OldVoters, Drill::DamagedBackup, Drill::Ssh],
        [] => Drill::value_variants(),
        named => named,
    };
    let is_simulated =
        |drill| matches!(drill, Drill::Ssh | Drill::SshThreeDisasters | Drill::SshThirtyBrokers);
    // A run of all drills for another release leaves out those that do not depend on it.
    let keeps_all = options.version == VERSIONS[0] || !options.drills.is_empty();
    let cases = drills.iter().filter(|&&drill| keeps_all || !is_simulated(drill)).map(|&drill| {
        let name = format!("drills::{}", name_of(&drill));
        if is_simulated(drill) {
            return Case::new(name, move |stage| remote::run(&name_of(&drill), stage, ""));
        }
        Case::with_kafka(&name, &options.version, move |stage, release| run(drill, stage, release))
    });
    cases.collect()
}

fn run(drill: Drill, stage: &Stage, release: &Release) -> Result<String> {
    kcat::require()?;
    let setting = &Setting { stage, release };
    let (quorate, java) = (NodeSpec::quorate(), NodeSpec::java(release));
    match drill {
        Drill::LostMajority => majority::lose_disks(setting, quorate),
        Drill::LostJavaMajority => majority::lose_disks(setting, java),
        Drill::OldVoters => majority::old_voters_return(setting, quorate),
        Drill::OldJavaVoters => majority::old_voters_return(setting, java),
        Drill::Restore => restore::after_changes(setting, vec![quorate; 3], BrokerLogs::Lost),
        Drill::RestoreJava => restore::after_changes(setting, vec![java], BrokerLogs::Kept),
        Drill::StaleBroker => brokers::stale(setting),
        Drill::LateBroker => brokers::late(setting),
        Drill::Retention => retention::run(setting),
        Drill::PowerCut => power_cut::run(setting),
        Drill::Transactions => transactions::run(setting, false),
        Drill::RestoreTransactions => transactions::run(setting, true),
        Drill::InterruptedInstall => interrupted::run(stage),
        Drill::Addresses => addresses::change_all(setting),
        Drill::DamagedBackup => restore::damaged(stage),
        Drill::Ssh | Drill::SshThreeDisasters | Drill::SshThirtyBrokers | Drill::SshRealBrokers => {
            remote::run(&name_of(&drill), stage, release.version()).map(drop)
        }
    }?;
    Ok("passed".to_owned())
}
