//! Writes and linearizable reads of `examples/kv` and etcd, from the same client program.

mod etcd;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use quorate_testkit::{Process, free_ports};

use super::commit::generator::{Generators, Report, Window, number};
use super::harness::{self, Bound, Output, Sample, Target, best, ratios};
use crate::go;
use crate::kv::{self, Layout, Member};
use crate::step::step;

const CHECK: &str = "bench kv";

const RATE: &str = "Operations/s";

/// Each system's name, and for etcd the number of connections to a node, or 0 for one per client.
/// gRPC batches the requests that share a connection, so etcd also runs that way.
const SYSTEMS: [(&str, Option<u8>); 3] =
    [("Quorate", None), ("etcd", Some(0)), ("etcd, shared connections", Some(1))];

struct Load {
    name: &'static str,
    reads: bool,
    /// Whether the clients use all nodes, rather than the leader.
    spread: bool,
}

const LOADS: [Load; 4] = [
    Load { name: "writes on the leader", reads: false, spread: false },
    Load { name: "reads on the leader", reads: true, spread: false },
    Load { name: "writes on all nodes", reads: false, spread: true },
    Load { name: "reads on all nodes", reads: true, spread: true },
];

/// Flags of `cargo xtask bench kv`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: one 1-second round, with the clients on the leader.
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    quick: bool,
    /// The number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// The number of clients, each with one request in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=500))]
    clients: u32,
    /// The size of each value.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(32..=1 << 19))]
    value_bytes: u32,
    /// Measure this `kv` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

/// Measures, and prints the tables.
pub(crate) fn run(options: &Options) -> Result<String> {
    let kv = harness::binary(options.binary.as_ref(), || kv::build(CHECK, "release", None))?;
    let mut go_programs = PathBuf::new();
    step(CHECK, "build etcd", || {
        go_programs = go::build("bench/etcd")?;
        etcd::version()
    })?;
    let (rounds, warm_up, seconds) =
        if options.quick { (1, 300, 1) } else { (options.rounds, 1000, options.seconds) };
    let window = Window {
        record_bytes: options.value_bytes,
        batch: None,
        warm_up: Duration::from_millis(warm_up),
        length: Duration::from_secs(seconds),
    };
    let bench = Bench { kv, go_programs, clients: options.clients, window };
    let loads = &LOADS[..if options.quick { 2 } else { 4 }];
    harness::run("kv", &options.output, |report| {
        let (Options { clients, value_bytes, .. }, table) = (options, "Key-value store");
        report.conditions.push(format!("etcd {}", etcd::version()?));
        report.conditions.push(format!("{clients} clients, {value_bytes}-byte values"));
        for round in 1..=rounds {
            for load in loads {
                // Each system takes its turn at going first.
                for (name, etcd) in SYSTEMS.into_iter().cycle().skip(round as usize - 1).take(3) {
                    let sample = report.in_dir(|dir| bench.measure(etcd, load, dir));
                    let sample = sample.with_context(|| format!("{}, {name}", load.name))?;
                    report.add(table, round, sample.label("Load", load.name).label("System", name));
                }
            }
        }
        for load in loads {
            let [ours, etcd @ ..] =
                SYSTEMS.map(|it| report.series(table, &[load.name, it.0], RATE));
            let name = format!("{}: Quorate / the faster etcd", load.name);
            let bound = Bound::AtLeast(if load.reads { 3.0 } else { 5.0 });
            report.targets.push(Target::new(name, bound, ratios(&ours, &best(etcd, f64::max))));
        }
        Ok(())
    })
}

struct Bench {
    kv: PathBuf,
    go_programs: PathBuf,
    clients: u32,
    window: Window,
}

impl Bench {
    /// Measures a new cluster of three nodes.
    fn measure(&self, etcd: Option<u8>, load: &Load, dir: &Path) -> Result<Sample> {
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let member = |(id, ports): (u8, &[u16])| Member {
            id,
            raft: address(ports[0]),
            client: address(ports[1]),
        };
        let members: Vec<Member> = (1..).zip(free_ports(6)?.chunks(2)).map(member).collect();
        let endpoints: Vec<_> = members.iter().map(|member| member.client.to_string()).collect();
        let mut client = Command::new(self.go_programs.join("load"));
        let mut nodes: Vec<Process> = match etcd {
            None => {
                client.arg("--system=kv");
                let layout = Layout::format(&self.kv, dir, members, 3)?;
                (1..=3).map(|id| layout.start(id, None, &[])).collect::<Result<_>>()?
            }
            Some(shared) => {
                client.args(["--system=etcd", &format!("--shared={shared}")]);
                etcd::start(&self.go_programs.join("server"), dir, &members)?
            }
        };
        client.args([
            format!("--endpoints={}", endpoints.join(",")),
            format!("--reads={}", load.reads),
            format!("--spread={}", load.spread),
            format!("--clients={}", self.clients),
            format!("--value-bytes={}", self.window.record_bytes),
            format!("--warmup={}ms", self.window.warm_up.as_millis()),
            format!("--window={}ms", self.window.length.as_millis()),
        ]);
        let pids = nodes.iter().map(Process::id).collect();
        let mut client = Process::start_piped("load", &mut client, &dir.join("load.log"))?;
        let generators = Generators { lines: client.stdout_lines()?, pids };
        let check = || nodes.iter_mut().chain([&mut client]).try_for_each(Process::check);
        let Report { report, before, after } = generators.measure(&self.window, check)?;
        let operations = number(&report, "/operations")?;
        Ok(Sample::default()
            .with(RATE, operations / self.window.length.as_secs_f64())
            .with("p50 ms", number(&report, "/p50_us")? / 1e3)
            .with("p99 ms", number(&report, "/p99_us")? / 1e3)
            .with("CPU µs/operation", after.cpu_us_since(before, operations))
            .with("MiB", after.peak_mib))
    }
}
