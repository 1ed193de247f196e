//! Writes and linearizable reads of `examples/kv` and etcd, from the same client program.

mod etcd;
mod report;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use quorate_testkit::{Process, free_ports};

use self::report::{LOADS, Load, Results, SYSTEMS, Sample, System};
use super::commit::generator::{Generators, Report};
use super::commit::machine;
use super::commit::sample::{Window, number};
use crate::go;
use crate::kv::{self, Layout, Member};
use crate::step::{step, target};

const CHECK: &str = "bench kv";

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
    /// Write every sample to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Measures, and prints the tables.
pub(crate) fn run(options: &Options) -> Result<String> {
    let kv = match &options.binary {
        Some(path) => path.canonicalize().with_context(|| path.display().to_string())?,
        None => kv::build(CHECK, "release", None)?,
    };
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
    let dir = target().join("bench").join(format!("kv-{}", std::process::id()));
    let mut results = Results::default();
    for round in 1..=rounds {
        for load in LOADS.into_iter().filter(|load| !(options.quick && load.spread)) {
            // Each system takes its turn at going first.
            for system in SYSTEMS.into_iter().cycle().skip(round as usize - 1).take(SYSTEMS.len()) {
                let what = format!("round {round}, {load}, {system}");
                let sample = (bench.measure(system, load, &dir))
                    .with_context(|| format!("{what}; see {}", dir.display()))?;
                println!("{CHECK}: {what}: {sample}");
                results.add(round, load, system, sample);
            }
        }
    }
    println!("\n{}\n- etcd {}", machine::of_quorate(&dir).join("\n"), etcd::version()?);
    let Options { clients, value_bytes, .. } = options;
    println!("- {clients} clients, {value_bytes}-byte values, {rounds} rounds of {seconds} s\n");
    println!("{}", results.tables());
    if let Some(file) = &options.json {
        let text = serde_json::to_string_pretty(&results)?;
        fs::write(file, text).with_context(|| file.display().to_string())?;
    }
    Ok(results.verdict())
}

struct Bench {
    kv: PathBuf,
    go_programs: PathBuf,
    clients: u32,
    window: Window,
}

impl Bench {
    /// Measures a new cluster of three nodes. `dir` remains only after a failure.
    fn measure(&self, system: System, load: Load, dir: &Path) -> Result<Sample> {
        fs::create_dir_all(dir)?;
        // Writes that the previous system left behind must not slow this one down.
        rustix::fs::sync();
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let member = |(id, ports): (u8, &[u16])| Member {
            id,
            raft: address(ports[0]),
            client: address(ports[1]),
        };
        let members: Vec<Member> = (1..).zip(free_ports(6)?.chunks(2)).map(member).collect();
        let endpoints: Vec<_> = members.iter().map(|member| member.client.to_string()).collect();
        let mut client = Command::new(self.go_programs.join("load"));
        let nodes = match system {
            System::Kv => {
                client.arg("--system=kv");
                let layout = Layout::format(&self.kv, dir, members, 3)?;
                (1..=3).map(|id| layout.start(id, None, &[])).collect::<Result<_>>()?
            }
            System::Etcd { shared } => {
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
        let mut generators = Generators::new();
        nodes.into_iter().for_each(|node| generators.add(node));
        let mut client = Process::start_piped("load", &mut client, &dir.join("load.log"))?;
        generators.listen(&mut client)?;
        generators.add_other(client);
        let Report { report, before, after } = generators.measure(&self.window)?;
        fs::remove_dir_all(dir)?;
        let operations = number(&report, "/operations")?;
        Ok(Sample {
            per_second: operations / self.window.length.as_secs_f64(),
            p50_us: number(&report, "/p50_us")?,
            p99_us: number(&report, "/p99_us")?,
            cpu_us: after.cpu_us_since(before, operations),
            memory_mib: after.peak_mib,
        })
    }
}
