//! Quorate's own tools: what CI runs, its writing twin, and the checks on real processes.
//!
//! Every check prints its steps with the time that each took, ends with one line, `PASS name: figures`
//! or `FAIL name: reason`, and exits with 0 or 1 to match.

mod advisories;
mod bench;
mod ci;
mod compat;
mod demo;
mod dist;
mod fix;
mod fuzz;
mod histories;
mod kafka;
mod kafka_tests;
mod macos;
mod manual;
mod oracle;
mod sim;
mod sqlite;
mod suites;

use std::process::ExitCode;

use clap::Parser;
use quorate_system_tests::{
    Group, binary, case, confine, go, kill_loop, kv, licenses, linearizability, load, markdown,
    planted, round_trip, scratch, secure, step,
};

/// The load generator decodes millions of records.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Development tasks for Quorate.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
#[command(after_help = "Set QUORATE_BIN to check or measure that binary instead of building one.")]
enum Check {
    /// Checks formatting, file lengths, licences, duplicate dependencies, clippy, tests and docs.
    Ci(ci::Options),
    /// Checks the dependencies for known vulnerabilities.
    Advisories(advisories::Options),
    /// Runs the checks that a release needs besides the gate.
    Release(suites::release::Options),
    /// Looks for rare faults with new seeds and long runs, for a given time.
    Search(suites::search::Options),
    /// Runs `release`, and then `search`.
    Nightly(suites::NightlyOptions),
    /// Downloads Apache Kafka, and runs `quorate dev --brokers 3`.
    Demo(demo::Options),
    /// Builds a tarball and a Debian package.
    Dist(dist::Options),
    /// Checks that programs and data directories of the baseline release still work.
    Compat(compat::Options),
    /// Runs the commands of the README and docs/start.md, and checks the manual's links.
    Manual(manual::Options),
    /// Type-checks the library for macOS.
    Macos,
    /// Lints and tests examples/sqlite, and operates a cluster with a large database under load.
    Sqlite(sqlite::Options),
    /// Formats the tree and applies clippy's suggestions.
    Fix,
    /// Kills voters under load, and checks that no acknowledged record is lost.
    KillLoop(kill_loop::Options),
    /// Checks with Porcupine that examples/kv is linearizable under partitions, pauses and kills.
    Linearizability(linearizability::Options),
    /// Downloads Apache Kafka, and runs its controllers, brokers and tools.
    Kafka(kafka::Options),
    /// Runs Apache Kafka's own integration tests against Quorate controllers.
    KafkaTests(kafka_tests::Options),
    /// Sends the same requests to a Java controller and to Quorate, and compares the results.
    Oracle(oracle::Options),
    /// Simulates clusters with injected faults, checking invariants after every event.
    Sim(sim::Options),
    /// Plans recoveries of 10,000 generated clusters, and checks what each keeps and reports.
    Histories,
    /// Runs benchmarks.
    Bench(bench::Options),
    /// Plants bugs in a copy of the source, and checks that the simulator or tests detect them.
    Planted(planted::Options),
    /// Fuzzes the decoders, log recovery and the Raft core.
    Fuzz(fuzz::Options),
    /// Model-checks the Raft core within a bound.
    Explore(sim::ExploreOptions),
    #[command(flatten)]
    System(Group),
}

fn main() -> ExitCode {
    confine::run_if_confined();
    let check = Check::parse();
    let words: Vec<_> = std::env::args_os().skip(1).map(|it| it.display().to_string()).collect();
    let name = match &check {
        Check::KillLoop(options) => options.name(),
        _ if ["bench", "interop", "voters"].contains(&words[0].as_str()) => words[..2].join(" "),
        _ => words[0].clone(),
    };
    let result = match check {
        Check::System(group) => case::run_all(&group.cases()),
        Check::Ci(options) => ci::run(&options),
        Check::Advisories(options) => match advisories::run(&options).transpose() {
            Some(result) => result,
            None => return ExitCode::SUCCESS,
        },
        Check::Release(options) => suites::release::run(&options),
        Check::Search(options) => suites::search::run(&options),
        Check::Nightly(options) => suites::nightly(&options),
        Check::Demo(options) => demo::run(&options),
        Check::Dist(options) => dist::run(&options),
        Check::Compat(options) => compat::run(&options),
        Check::Manual(options) => manual::run(&options),
        Check::Macos => macos::run(),
        Check::Sqlite(options) => sqlite::run(&options),
        Check::Histories => histories::run(),
        Check::Fix => fix::run(),
        Check::KillLoop(options) => kill_loop::run(&options),
        Check::Linearizability(options) => linearizability::run(&options),
        Check::Oracle(options) => oracle::run(&options),
        Check::Kafka(options) => kafka::run(&options),
        Check::KafkaTests(options) => kafka_tests::run(&options),
        Check::Bench(options) => bench::run(&options),
        Check::Planted(options) => planted::run(&options),
        Check::Fuzz(options) => fuzz::run(&options),
        // These print their own last line.
        Check::Sim(options) => return sim::run(&options),
        Check::Explore(options) => return sim::explore(&options),
    };
    match result {
        Ok(figures) => {
            println!("PASS {name}: {figures}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            println!("FAIL {name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}
