//! Quorate's own tools: what CI runs, its writing twin, and the checks on real processes.
//!
//! Every check prints its steps with the time that each took, ends with one line, `PASS name: figures`
//! or `FAIL name: reason`, and exits with 0 or 1 to match.

mod bench;
mod binary;
mod ci;
mod demo;
mod dirs;
mod explore;
mod fix;
mod fuzz;
mod idle;
mod interop;
mod kafka;
mod kill_loop;
mod nightly;
mod partitions;
mod planted;
mod scratch;
mod sim;
mod step;
mod vectors;
mod voters;

use std::process::ExitCode;

use clap::Parser;

/// Quorate's own tools.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
#[command(after_help = "Set QUORATE_BIN to check or measure that binary instead of building one.")]
enum Check {
    /// What CI runs: formatting, file lengths, licences, duplicate dependencies, clippy, tests, docs.
    Ci(ci::Options),
    /// The full form of every check that CI runs in a short form.
    Nightly(nightly::Options),
    /// Formats the tree and applies clippy's suggestions.
    Fix,
    /// The codec against golden vectors: bytes written by Kafka.
    Vectors(vectors::Options),
    /// Directories written by Kafka: opened, read and described.
    Dirs(dirs::Options),
    /// Kills voters of a real quorum under load, and checks that it keeps its promises.
    KillLoop(kill_loop::Options),
    /// What a node of an idle quorum costs: processor, wake-ups, memory.
    Idle(idle::Options),
    /// Apache Kafka beside us: brings releases, runs their controllers, brokers and tools.
    Kafka(kafka::Options),
    /// One quorum with Apache Kafka: Quorate follows, Quorate leads, snapshots go both ways.
    Interop(interop::Options),
    /// Runs a Kafka broker on three Quorate controllers, and kills the active one.
    Demo(demo::Options),
    /// Checks the memory of three controllers that hold a million partitions.
    Partitions(partitions::Options),
    /// Voters come and go in quorums of real processes, which go on committing.
    Voters(voters::Options),
    /// Seeded clusters on a simulated clock, network and disk, checked after every event.
    Sim(sim::Options),
    /// Benchmarks, beside a model of the limit and beside other systems.
    Bench(bench::Options),
    /// Faults planted in a copy of the tree, which the simulator has to find.
    Planted(planted::Options),
    /// Decoders, log directories and the core under bytes that coverage chooses.
    Fuzz(fuzz::Options),
    /// The core explored exhaustively: every order of events within a bound.
    Explore(explore::Options),
}

fn main() -> ExitCode {
    let (name, result) = match Check::parse() {
        Check::Ci(options) => ("ci".to_owned(), ci::run(&options)),
        Check::Nightly(options) => ("nightly".to_owned(), nightly::run(&options)),
        Check::Fix => ("fix".to_owned(), fix::run()),
        Check::Vectors(options) => ("vectors".to_owned(), vectors::run(&options)),
        Check::Dirs(options) => ("dirs".to_owned(), dirs::run(&options)),
        Check::KillLoop(options) => (options.name(), kill_loop::run(&options)),
        Check::Idle(options) => ("idle".to_owned(), idle::run(&options)),
        Check::Interop(options) => (options.name(), interop::run(&options)),
        Check::Demo(options) => ("demo".to_owned(), demo::run(&options)),
        Check::Partitions(options) => ("partitions".to_owned(), partitions::run(&options)),
        Check::Kafka(options) => ("kafka".to_owned(), kafka::run(&options)),
        Check::Voters(options) => (options.name(), voters::run(&options)),
        Check::Bench(options) => (options.name(), bench::run(&options)),
        Check::Planted(options) => ("planted".to_owned(), planted::run(&options)),
        Check::Fuzz(options) => ("fuzz".to_owned(), fuzz::run(&options)),
        // It says itself how it ended.
        Check::Sim(options) => return sim::run(&options),
        Check::Explore(options) => return explore::run(&options),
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
