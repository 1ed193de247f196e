//! The wait after the loss of the leader's host. Each voter has a network namespace, and a
//! firewall drops all packets of the leader's, so that no connection closes.

mod controllers;
mod stores;

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use quorate_system_tests::network;
use quorate_testkit::{TIMEOUT, stdout_of};
use serde::{Deserialize, Serialize};

use self::controllers::Controllers;
use self::stores::Store;
use super::harness::{self, Bound, Output, Report, Sample, Target, machine, ms};
use super::kv::{build_go_programs, etcd, openraft};
use crate::step::target;
use crate::{confine, kv};

const CHECK: &str = "bench lost-host";
/// The environment variable that gives the confined process its [`Plan`].
const PLAN: &str = "QUORATE_LOST_HOST_PLAN";

const VOTERS: [u8; 3] = [1, 2, 3];
/// The pause between two polls of the survivors.
const POLL: Duration = Duration::from_millis(5);

const TABLE: &str = "Time without a leader";
const COMMIT: &str = "First commit, ms";
const THROUGH_BROKER: &str = "CreateTopics through a broker";

/// Flags of `cargo xtask bench lost-host`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one round, without brokers.
    #[arg(long, conflicts_with_all = ["rounds", "broker_rounds"])]
    quick: bool,
    /// The systems to measure.
    #[arg(long, value_delimiter = ',', default_value = "library,openraft,etcd,controller,java")]
    systems: Vec<Kind>,
    /// The number of losses after which the first commit is timed.
    #[arg(long, default_value_t = 20)]
    rounds: u32,
    /// The number of losses after which a request through a broker is timed.
    #[arg(long, value_name = "ROUNDS", default_value_t = 5)]
    broker_rounds: u32,
    /// The values of `controller.socket.timeout.ms`. Each has a broker of its own.
    #[arg(long, value_name = "MS", value_delimiter = ',', default_value = "30000,10000,5000")]
    socket_timeouts: Vec<u32>,
    #[command(flatten)]
    measured: harness::Measured,
    /// Also measure this earlier build of `quorate`.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Measure this `kv` instead of building it.
    #[arg(long, value_name = "FILE")]
    kv_binary: Option<PathBuf>,
    /// Also measure this earlier build of `kv`.
    #[arg(long, value_name = "FILE")]
    kv_baseline: Option<PathBuf>,
    /// Measure this `openraft-kv` instead of building it.
    #[arg(long, value_name = "FILE")]
    openraft_binary: Option<PathBuf>,
    /// Use `server` from this directory instead of building bench/etcd.
    #[arg(long, value_name = "DIR")]
    go_binaries: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, ValueEnum, Deserialize, Serialize)]
enum Kind {
    /// examples/kv.
    Library,
    Openraft,
    Etcd,
    /// Quorate controllers.
    Controller,
    /// Apache Kafka's controllers.
    Java,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Library => "Quorate library",
            Kind::Openraft => "openraft",
            Kind::Etcd => "etcd",
            Kind::Controller => "Quorate controllers",
            Kind::Java => "Java controllers",
        }
    }

    fn is_controller(self) -> bool {
        matches!(self, Kind::Controller | Kind::Java)
    }
}

#[derive(Deserialize, Serialize)]
struct System {
    name: String,
    kind: Kind,
    binary: PathBuf,
}

/// The inputs of the confined process, which cannot download what a build needs.
#[derive(Deserialize, Serialize)]
struct Plan {
    working_dir: PathBuf,
    /// Names the directory of the nodes, because every confined process has the id 1.
    outer_pid: u32,
    systems: Vec<System>,
}

/// Three running voters.
trait Quorum {
    /// Waits until all voters follow one leader, and returns its id.
    fn settle(&mut self) -> Result<u8>;

    /// Returns whether this voter leads, and has committed as the leader.
    fn commits(&mut self, id: u8) -> Result<bool>;
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let Ok(plan) = env::var(PLAN) else {
        let plan = Plan {
            working_dir: env::current_dir()?,
            outer_pid: std::process::id(),
            systems: build_systems(options)?,
        };
        let tmp = target().join("bench/tmp");
        fs::create_dir_all(&tmp).with_context(|| tmp.display().to_string())?;
        confine::check(&tmp)?;
        let program = env::current_exe()?;
        let mut command = confine::command(program.to_str().context("a path is not UTF-8")?, &tmp);
        command.args(env::args_os().skip(1)).env(PLAN, serde_json::to_string(&plan)?);
        return Err(command.exec()).context("cannot start unshare: install util-linux");
    };
    let plan: Plan = serde_json::from_str(&plan)?;
    env::set_current_dir(plan.working_dir)?;
    network::create()?;
    harness::run("lost-host", &options.output, |report| {
        report.dir.set_file_name(format!("lost-host-{}", plan.outer_pid));
        for system in &plan.systems {
            measure(options, system, report).context(system.name.clone())?;
        }
        for kind in [Kind::Library, Kind::Controller] {
            let times = report.series(TABLE, &[kind.name()], COMMIT);
            if !times.is_empty() {
                let name = format!("{}: ms", kind.name());
                report.targets.push(Target::new(name, Bound::AtMost(400.0), times.into_values()));
            }
        }
        Ok(())
    })
}

fn build_systems(options: &Options) -> Result<Vec<System>> {
    let mut systems = Vec::new();
    for &kind in &options.systems {
        let binary = match kind {
            Kind::Library => {
                harness::binary(options.kv_binary.as_ref(), || kv::build(CHECK, "release"))?
            }
            Kind::Openraft => harness::binary(options.openraft_binary.as_ref(), openraft::build)?,
            Kind::Etcd => {
                harness::binary(options.go_binaries.as_ref(), build_go_programs)?.join("server")
            }
            Kind::Controller | Kind::Java => options.measured.binary(CHECK, options.quick)?,
        };
        systems.push(System { name: kind.name().to_owned(), kind, binary });
    }
    for (kind, file) in
        [(Kind::Library, &options.kv_baseline), (Kind::Controller, &options.baseline)]
    {
        let Some(file) = file else { continue };
        let binary = file.canonicalize().with_context(|| file.display().to_string())?;
        systems.push(System { name: format!("{}, baseline", kind.name()), kind, binary });
    }
    Ok(systems)
}

fn measure(options: &Options, system: &System, report: &mut Report) -> Result<()> {
    let rounds = if options.quick { 1 } else { options.rounds };
    let has_brokers = system.kind.is_controller() && !options.quick && options.broker_rounds > 0;
    let version = match system.kind {
        Kind::Openraft => Some(openraft::versions()?),
        Kind::Etcd => Some(format!("etcd {}", etcd::version()?)),
        kind if kind == Kind::Java || has_brokers => Some(machine::of_kafka()),
        _ => None,
    };
    let new_version = version.filter(|version| !report.conditions.contains(version));
    report.conditions.extend(new_version);

    println!("{CHECK}: {} ...", system.name);
    let row = Sample::default().label("System", &system.name);
    let mut samples = Vec::new();
    let outcome = report.in_dir(|dir| {
        let mut time_commits = |quorum: &mut dyn Quorum| -> Result<()> {
            for round in 1..=rounds {
                let time = first_commit(quorum, round)?;
                samples.push((TABLE, round, row.clone().with(COMMIT, ms(time))));
            }
            Ok(())
        };
        if !system.kind.is_controller() {
            return time_commits(&mut Store::start(system, dir)?);
        }
        let mut controllers = Controllers::start(system, dir)?;
        time_commits(&mut controllers)?;
        if has_brokers {
            controllers.start_brokers(&options.socket_timeouts)?;
            for round in 1..=options.broker_rounds {
                let requests = controllers.time_requests(round, &row)?;
                samples.extend(requests.into_iter().map(|sample| (THROUGH_BROKER, round, sample)));
            }
        }
        Ok(())
    });
    for (table, round, sample) in samples {
        report.add(table, round, sample);
    }
    outcome
}

/// Returns the time from the loss of the leader until another voter has committed.
fn first_commit(quorum: &mut dyn Quorum, round: u32) -> Result<Duration> {
    let leader = rest(quorum, round)?;
    without_host(leader, |start| {
        loop {
            for id in VOTERS.into_iter().filter(|id| *id != leader) {
                if quorum.commits(id)? {
                    return Ok(start.elapsed());
                }
            }
            ensure!(start.elapsed() < TIMEOUT, "no commit within {TIMEOUT:?} of the loss");
            thread::sleep(POLL);
        }
    })
}

/// Lets the quorum recover, and returns its leader. The time varies, so that the losses meet all
/// phases of the heartbeats.
fn rest(quorum: &mut dyn Quorum, round: u32) -> Result<u8> {
    quorum.settle()?;
    thread::sleep(Duration::from_millis(1000 + u64::from(round) * 1237 % 2000));
    quorum.settle()
}

/// Drops all packets to and from a voter during `work`. That gets the time just before the loss,
/// so its figures include the start of `nft`.
fn without_host<T>(id: u8, work: impl FnOnce(Instant) -> Result<T>) -> Result<T> {
    let nft = |rules| stdout_of(network::command(id).args(["nft", rules]));
    let start = Instant::now();
    nft("add table lost; \
         add chain lost input { type filter hook input priority 0; policy drop; }; \
         add chain lost output { type filter hook output priority 0; policy drop; }")?;
    let result = work(start);
    nft("delete table lost")?;
    result
}
