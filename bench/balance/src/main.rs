//! The optimized half of `cargo xtask bench balance`. It prints one line of JSON.
//!
//! - `layouts` prints the input of `Generate.java`.
//! - `score FILE` scores Quorate's plans, and the output of `Generate.java` in the file.
//! - `scale BROKERS PARTITIONS` measures the planning of one large layout.

#[path = "../../../crates/quorate-balance/tests/plans/check.rs"]
mod check;
#[path = "../../../crates/quorate-balance/tests/plans/generate.rs"]
mod generate;

use std::fs;

use quorate_balance::{BrokerState, Move, plan};
use serde_json::{Value, json};

use self::check::{Checker, MEDIAN_COPIED, TARGETS};
use self::generate::{Kind, Random, SEEDS};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let output = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["layouts"] => SEEDS.map(describe).collect(),
        ["score", file] => score(serde_json::from_slice(&fs::read(file)?)?)?,
        ["scale", brokers, partitions] => scale(brokers.parse()?, partitions.parse()?)?,
        _ => return Err("expected `layouts`, `score FILE` or `scale BROKERS PARTITIONS`".into()),
    };
    println!("{output}");
    Ok(())
}

fn describe(seed: u64) -> Value {
    let layout = generate::scored(seed);
    let active = layout.brokers.iter().filter(|it| it.state == BrokerState::Active);
    let brokers: Value = active.map(|it| json!({"id": it.id, "rack": it.rack})).collect();
    let partitions = layout.partitions.iter();
    let partitions: Value = partitions
        .map(|it| json!({"topic": *it.topic, "partition": it.partition, "replicas": it.replicas}))
        .collect();
    json!({"brokers": brokers, "partitions": partitions})
}

/// `assignments` has Kafka's replicas by layout and partition.
fn score(assignments: Vec<Vec<Vec<i32>>>) -> Result<Value> {
    let (mut quorate, mut kafka, mut assignments) = (vec![], vec![], assignments.into_iter());
    for seed in SEEDS {
        let layout = generate::scored(seed);
        let (checker, ours) = (Checker::new(&layout), plan(&layout)?.moves);
        checker.rules(&ours).map_err(|error| format!("seed {seed}: {error}"))?;
        quorate.push(checker.score(&ours));
        let theirs = assignments.next().ok_or("Kafka's output lacks a layout")?.into_iter();
        let theirs = theirs.enumerate().map(|(index, replicas)| Move { index, replicas });
        kafka.push(checker.score(&theirs.collect::<Vec<_>>()));
    }
    Ok(json!({"limits": TARGETS, "median": MEDIAN_COPIED, "quorate": quorate, "kafka": kafka}))
}

/// Returns the CPU seconds, the peak KiB and the number of moves.
fn scale(brokers: usize, partitions: usize) -> Result<Value> {
    let layout = generate::layout(&mut Random(1), Kind::Growth, brokers, 3, partitions);
    let start_ns = number("/proc/self/schedstat", "")?;
    let moves = plan(&layout)?.moves;
    let seconds = (number("/proc/self/schedstat", "")? - start_ns) as f64 / 1e9;
    let peak_kib = number("/proc/self/status", "VmHWM:")?;
    let checker = Checker::new(&layout);
    checker.rules(&moves)?;
    if checker.crowding(&moves) > 1.0 {
        return Err("a topic stays crowded".into());
    }
    for ((name, limit), value) in TARGETS.into_iter().zip(checker.score(&moves)) {
        if value > limit {
            return Err(format!("{name} is {value} (limit {limit})").into());
        }
    }
    Ok(json!([seconds, peak_kib, moves.len()]))
}

/// Reads the number that follows a prefix at the start of a line.
fn number(file: &str, prefix: &str) -> Result<u64> {
    let text = fs::read_to_string(file)?;
    let word = text.lines().find_map(|line| line.strip_prefix(prefix)?.split_whitespace().next());
    Ok(word.ok_or_else(|| format!("{file} has no number after {prefix:?}"))?.parse()?)
}
