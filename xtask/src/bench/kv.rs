//! Writes and linearizable reads of `examples/kv`, the same store on openraft, and etcd, from one
//! client program.

mod crash;
mod distance;
pub(super) mod etcd;
pub(super) mod openraft;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use quorate_testkit::{Process, free_ports};
use serde_json::Value;

use self::distance::Distance;
use super::commit::generator::{Generators, Report, Window, number};
use super::harness::{self, Bound, Output, Sample, Target, best, ratios};
use crate::go;
use crate::kv::{self, Layout, Member};
use crate::step::step;

const CHECK: &str = "bench kv";

/// The name of a run without loopback, and of its section in `bench/RESULTS.md`.
pub(super) const DISTANCE: &str = "kv-distance";

const TABLE: &str = "Key-value store";
const RATE: &str = "Operations/s";
const P50: &str = "p50 ms";
const P99: &str = "p99 ms";

const QUORATE: &str = "Quorate";
const BASELINE: &str = "Quorate, baseline";
const OPENRAFT: &str = "openraft";
const ETCD: &str = "etcd";
const ETCD_SHARED: &str = "etcd, shared connections";

/// The clients of [`Load::ManyWrites`]. `kv` accepts 512 connections.
const MANY_CLIENTS: u32 = 500;

/// A value of `--systems`.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Choice {
    Quorate,
    Openraft,
    Etcd,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Load {
    /// Writes on the leader.
    Writes,
    /// Reads on the leader.
    Reads,
    /// Writes on the leader from 500 clients, on loopback.
    ManyWrites,
    /// PING, which costs only the sockets and the front end. On loopback and without etcd.
    Pings,
    /// Writes on all nodes, on loopback and without openraft.
    SpreadWrites,
    /// Reads on all nodes, on loopback and without openraft.
    SpreadReads,
    /// Writes on a follower, from 40 ms and without openraft.
    FollowerWrites,
    /// Reads on a follower, from 40 ms.
    FollowerReads,
    /// Reads on a follower of five voters, from 40 ms and only with Quorate.
    ReadsOfFive,
    /// Reads on an observer of those five.
    ObserverReads,
}

impl Load {
    fn name(self) -> &'static str {
        match self {
            Load::Writes => "writes on the leader",
            Load::Reads => "reads on the leader",
            Load::ManyWrites => "writes of 500 clients",
            Load::Pings => "PING, without Raft",
            Load::SpreadWrites => "writes on all nodes",
            Load::SpreadReads => "reads on all nodes",
            Load::FollowerWrites => "writes on a follower",
            Load::FollowerReads => "reads on a follower",
            Load::ReadsOfFive => "reads on a follower of five",
            Load::ObserverReads => "reads on an observer",
        }
    }

    fn reads(self) -> bool {
        matches!(self, Load::Reads | Load::SpreadReads | Load::FollowerReads)
            || self.has_five_voters()
    }

    fn is_on_follower(self) -> bool {
        matches!(self, Load::FollowerWrites | Load::FollowerReads) || self.has_five_voters()
    }

    fn has_five_voters(self) -> bool {
        matches!(self, Load::ReadsOfFive | Load::ObserverReads)
    }

    fn is_spread(self) -> bool {
        matches!(self, Load::SpreadWrites | Load::SpreadReads)
    }
}

/// Flags of `cargo xtask bench kv`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one 1-second round, with the clients on the leader.
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "loads"])]
    quick: bool,
    /// The systems to measure.
    #[arg(long, value_delimiter = ',', default_value = "quorate,openraft,etcd")]
    systems: Vec<Choice>,
    /// The loads to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "writes,reads,many-writes,pings,spread-writes,spread-reads,\
                         follower-writes,follower-reads,reads-of-five,observer-reads"
    )]
    loads: Vec<Load>,
    /// The round trips between the voters; 0 is loopback [default: 0,2,10,40, or 0,2 with --quick].
    #[arg(long, value_name = "MS", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(0..=200))]
    round_trips: Option<Vec<u32>>,
    /// The number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The number of clients at round trips below 10 ms, each with one request in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=500))]
    clients: u32,
    /// The size of each value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(32..=1 << 19))]
    value_bytes: u32,
    /// Measure this `kv` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Also measure this earlier build of `kv`.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Measure this `openraft-kv` instead of building it.
    #[arg(long, value_name = "FILE")]
    openraft_binary: Option<PathBuf>,
    /// Use `load` and `server` from this directory instead of building bench/etcd.
    #[arg(long, value_name = "DIR")]
    go_binaries: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// A row of the table.
struct System {
    name: &'static str,
    kind: Kind,
    binary: PathBuf,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Quorate,
    Openraft,
    /// `shared` is the number of connections to a node, or 0 for one per client. gRPC batches the
    /// requests that share a connection, so etcd runs both ways.
    Etcd {
        shared: u8,
    },
}

impl System {
    /// openraft leaves the forwarding of writes to the application.
    fn runs(&self, load: Load) -> bool {
        if load == Load::Pings {
            return matches!(self.kind, Kind::Quorate | Kind::Openraft);
        }
        !(self.kind == Kind::Openraft && (load.is_spread() || load == Load::FollowerWrites))
            && (self.name == QUORATE || !load.has_five_voters())
    }
}

/// Measures, and prints the tables.
pub(crate) fn run(options: &Options) -> Result<String> {
    let default: &[u32] = if options.quick { &[0, 2] } else { &[0, 2, 10, 40] };
    let mut round_trips: BTreeSet<u32> =
        options.round_trips.as_deref().unwrap_or(default).iter().copied().collect();
    let has_loopback = round_trips.remove(&0);
    let is_one_section = !has_loopback || round_trips.is_empty();
    ensure!(
        is_one_section || !options.output.record,
        "--record replaces one section: pass --round-trips 0, or --round-trips 2,10,40"
    );
    let go_programs = harness::binary(options.go_binaries.as_ref(), build_go_programs)?;
    let systems = build_systems(options, &go_programs)?;
    let is_selected = |load: &Load| {
        options.loads.contains(load)
            && !(options.quick && (load.is_spread() || load.is_on_follower()))
    };
    let mut loads: Vec<Load> = Load::value_variants().iter().copied().filter(is_selected).collect();
    let distances: Vec<_> =
        round_trips.iter().map(|&ms| Distance::new(ms, &loads, options.clients)).collect();
    loads.retain(|load| has_loopback && !load.is_on_follower());
    for system in systems.iter().filter(|system| system.name != ETCD_SHARED) {
        let (name, has_load) = (system.name, loads.iter().any(|&load| system.runs(load)));
        let has_load = has_load || distances.iter().any(|distance| distance.includes(system));
        ensure!(has_load, "{name} runs none of --loads; add `writes`, or remove it from --systems");
    }
    let (rounds, warm_up, seconds) =
        if options.quick { (1, 300, 1) } else { (options.rounds, 1000, options.seconds) };
    let window = Window {
        record_bytes: options.value_bytes,
        batch: None,
        warm_up: Duration::from_millis(warm_up),
        length: Duration::from_secs(seconds),
    };
    let bench = Bench { client: go_programs.join("load"), clients: options.clients, window };
    harness::run(if has_loopback { "kv" } else { DISTANCE }, &options.output, |report| {
        let Options { clients, value_bytes, .. } = options;
        if options.systems.contains(&Choice::Openraft) {
            report.conditions.push(openraft::versions()?);
        }
        if options.systems.contains(&Choice::Etcd) {
            report.conditions.push(format!("etcd {}", etcd::version()?));
        }
        report.conditions.extend(has_loopback.then(|| format!("{clients} clients on loopback")));
        report.conditions.push(format!("{value_bytes}-byte values"));
        for system in systems.iter().filter(|system| [QUORATE, OPENRAFT].contains(&system.name)) {
            step(CHECK, &format!("kill and restart {}", system.name), || {
                report.in_dir(|dir| crash::check(&Cluster::create(system, dir)?))
            })?;
        }
        for round in 1..=rounds {
            for &load in &loads {
                let systems: Vec<_> = systems.iter().filter(|system| system.runs(load)).collect();
                // Each system takes its turn at going first.
                for system in systems.iter().cycle().skip(round as usize - 1).take(systems.len()) {
                    let sample = report.in_dir(|dir| bench.measure(system, load, dir));
                    let sample =
                        sample.with_context(|| format!("{}, {}", load.name(), system.name))?;
                    let sample = sample.label("Load", load.name()).label("System", system.name);
                    report.add(TABLE, round, sample);
                }
            }
            for distance in &distances {
                distance.run_round(report, &bench, &systems, round)?;
            }
        }
        loads.iter().for_each(|&load| add_targets(report, load));
        distances.iter().for_each(|distance| distance.add_targets(report));
        Ok(())
    })
}

pub(super) fn build_go_programs() -> Result<PathBuf> {
    let mut dir = PathBuf::new();
    step(CHECK, "build etcd and the client", || {
        dir = go::build("bench/etcd")?;
        etcd::version()
    })?;
    Ok(dir)
}

/// Returns the selected systems, and builds those for which no binary was passed.
fn build_systems(options: &Options, go_programs: &Path) -> Result<Vec<System>> {
    let mut systems = Vec::new();
    if options.systems.contains(&Choice::Quorate) {
        let build = || kv::build(CHECK, "release");
        let binary = harness::binary(options.binary.as_ref(), build)?;
        systems.push(System { name: QUORATE, kind: Kind::Quorate, binary });
    }
    if let Some(file) = &options.baseline {
        let binary = file.canonicalize().with_context(|| file.display().to_string())?;
        systems.push(System { name: BASELINE, kind: Kind::Quorate, binary });
    }
    if options.systems.contains(&Choice::Openraft) {
        let binary = harness::binary(options.openraft_binary.as_ref(), openraft::build)?;
        systems.push(System { name: OPENRAFT, kind: Kind::Openraft, binary });
    }
    if options.systems.contains(&Choice::Etcd) {
        for (name, shared) in [(ETCD, 0), (ETCD_SHARED, 1)] {
            let binary = go_programs.join("server");
            systems.push(System { name, kind: Kind::Etcd { shared }, binary });
        }
    }
    Ok(systems)
}

/// Compares Quorate with each system that has run this load beside it.
fn add_targets(report: &mut harness::Report, load: Load) {
    let rate = |system| report.series(TABLE, &[load.name(), system], RATE);
    let ours = rate(QUORATE);
    let etcd = best([rate(ETCD), rate(ETCD_SHARED)], f64::max);
    let rivals = [
        ("the faster etcd", etcd, if load.reads() { 3.0 } else { 5.0 }),
        ("the baseline", rate(BASELINE), 0.95),
    ];
    let to_openraft = ratios(&ours, &rate(OPENRAFT));
    for (round, ratio) in (1..).zip(to_openraft) {
        let sample = Sample::default().label("Load", load.name()).with(RATE, ratio);
        report.add("Relative to openraft", round, sample);
    }
    for (rival, theirs, least) in rivals {
        let ratios = ratios(&ours, &theirs);
        if !ratios.is_empty() {
            let name = format!("{}: Quorate / {rival}", load.name());
            report.targets.push(Target::new(name, Bound::AtLeast(least), ratios));
        }
    }
}

/// The addresses and directories of the nodes.
struct Cluster<'a> {
    system: &'a System,
    dir: &'a Path,
    members: Vec<Member>,
    /// Only Quorate's directories are formatted before the first start.
    layout: Option<Layout>,
}

impl<'a> Cluster<'a> {
    fn create(system: &'a System, dir: &'a Path) -> Result<Cluster<'a>> {
        Cluster::of_size(system, dir, 3, 0)
    }

    fn of_size(
        system: &'a System,
        dir: &'a Path,
        voters: usize,
        observers: usize,
    ) -> Result<Cluster<'a>> {
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let member = |(id, ports): (u8, &[u16])| Member {
            id,
            raft: address(ports[0]),
            client: address(ports[1]),
        };
        let members: Vec<Member> =
            (1..).zip(free_ports(2 * (voters + observers))?.chunks(2)).map(member).collect();
        let format = || Layout::format(&system.binary, dir, members.clone(), voters);
        let layout = (system.kind == Kind::Quorate).then(format).transpose()?;
        Ok(Cluster { system, dir, members, layout })
    }

    /// Starts or restarts a node.
    fn start(&self, member: &Member, flags: &[&str]) -> Result<Process> {
        let start = match (&self.layout, self.system.kind) {
            (Some(layout), _) => return layout.start(member.id, None, flags),
            (None, Kind::Openraft) => openraft::start,
            (None, _) => etcd::start,
        };
        start(Command::new(&self.system.binary), self.dir, &self.members, member, flags)
    }
}

struct Bench {
    client: PathBuf,
    clients: u32,
    window: Window,
}

impl Bench {
    /// Measures a new cluster.
    fn measure(&self, system: &System, load: Load, dir: &Path) -> Result<Sample> {
        let cluster = Cluster::create(system, dir)?;
        let nodes = cluster.members.iter().map(|member| cluster.start(member, &[]));
        let mut nodes = nodes.collect::<Result<Vec<_>>>()?;
        let clients = if load == Load::ManyWrites { MANY_CLIENTS } else { self.clients };
        let flags = [format!("--clients={clients}"), format!("--pings={}", load == Load::Pings)];
        let Report { report, before, after } = self.run_load(&cluster, &mut nodes, load, &flags)?;
        let operations = number(&report, "/operations")?;
        // etcd and older builds of `kv` report no syncs.
        let syncs =
            if load.reads() || load == Load::Pings { None } else { report["syncs"].as_f64() };
        Ok(self
            .sample(&report)?
            .with("CPU µs/operation", after.cpu_us_since(before, operations))
            .with("Syncs/write", syncs.map(|syncs| syncs / operations))
            .with("MiB", after.peak_mib))
    }

    /// Returns the rate and the latencies in the client's report.
    fn sample(&self, report: &Value) -> Result<Sample> {
        Ok(Sample::default()
            .with(RATE, number(report, "/operations")? / self.window.length.as_secs_f64())
            .with(P50, number(report, "/p50_us")? / 1e3)
            .with(P99, number(report, "/p99_us")? / 1e3))
    }

    /// Runs the client once, with additional flags.
    fn run_load(
        &self,
        cluster: &Cluster,
        nodes: &mut [Process],
        load: Load,
        flags: &[String],
    ) -> Result<Report> {
        let Cluster { system, dir, .. } = cluster;
        let endpoints: Vec<_> = cluster.members.iter().map(|it| it.client.to_string()).collect();
        let mut client = Command::new(&self.client);
        match system.kind {
            Kind::Quorate | Kind::Openraft => client.arg("--system=kv"),
            Kind::Etcd { shared } => client.args(["--system=etcd", &format!("--shared={shared}")]),
        };
        client.args(flags).args([
            format!("--endpoints={}", endpoints.join(",")),
            format!("--reads={}", load.reads()),
            format!("--spread={}", load.is_spread()),
            format!("--value-bytes={}", self.window.record_bytes),
            format!("--warmup={}ms", self.window.warm_up.as_millis()),
            format!("--window={}ms", self.window.length.as_millis()),
        ]);
        let pids = nodes.iter().map(Process::id).collect();
        let mut client = Process::start_piped("load", &mut client, &dir.join("load.log"))?;
        let generators = Generators { lines: client.stdout_lines()?, pids };
        let check = || nodes.iter_mut().chain([&mut client]).try_for_each(Process::check);
        generators.measure(&self.window, check)
    }
}
