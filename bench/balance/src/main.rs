//! The optimized half of `cargo xtask bench balance`. It prints one line of JSON.
//!
//! - `layouts` prints the input of `Generate.java`.
//! - `score FILE` scores Quorate's plans, and the output of `Generate.java` in the file.
//! - `scale BROKERS PARTITIONS` measures the planning of one large layout.
//! - `scale BROKERS PARTITIONS traffic` does the same with write rates.
//! - `traffic SEED` scores the plans with write rates for 50 layouts, starting at that seed.

#[path = "../../../crates/quorate-balance/tests/plans/check.rs"]
mod check;
#[path = "../../../crates/quorate-balance/tests/plans/generate.rs"]
mod generate;

use std::collections::BTreeMap;
use std::fs;

use quorate_balance::{BrokerState, Layout, Move, plan};
use serde_json::{Value, json};

use self::check::{Checker, MEDIAN_COPIED, TARGETS};
use self::generate::{Kind, Random, SEEDS};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str =
    "expected `layouts`, `score FILE`, `scale BROKERS PARTITIONS [traffic]` or `traffic SEED`";

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let output = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["layouts"] => SEEDS.map(describe).collect(),
        ["score", file] => score(serde_json::from_slice(&fs::read(file)?)?)?,
        ["scale", brokers, partitions] => scale(brokers.parse()?, partitions.parse()?, false)?,
        ["scale", brokers, partitions, "traffic"] => {
            scale(brokers.parse()?, partitions.parse()?, true)?
        }
        ["traffic", seed] => traffic(seed.parse()?)?,
        _ => return Err(USAGE.into()),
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

/// Returns the median and the worst of each measure, and the seeds that miss a target.
fn traffic(first: u64) -> Result<Value> {
    let (mut measures, mut misses) = (BTreeMap::<String, Vec<f64>>::new(), Vec::new());
    for seed in (first..).take(50) {
        let layout = generate::written(seed);
        let (checker, before) = (Checker::new(&layout), plan(&layout)?.apply(&layout));
        let ours = plan(&Layout { traffic: true, ..layout.clone() })?;
        checker.rules(&ours.moves).map_err(|error| format!("seed {seed}: {error}"))?;
        let after = Layout { traffic: true, ..ours.apply(&layout) };
        let moves = |layout: Layout| plan(&layout).map(|it| it.moves.len() as f64);
        let further = [
            (("Above a topic's share", 1.0), checker.crowding(&ours.moves)),
            (("Second plan", 0.0), moves(after.clone())?),
            (("Second plan, no traffic", 0.0), moves(ours.apply(&layout))?),
            (
                ("Second plan, jitter", 0.0),
                moves(generate::jitter(&mut Random(seed), after.clone()))?,
            ),
        ];
        for ((name, limit), value) in
            TARGETS.into_iter().zip(checker.score(&ours.moves)).chain(further)
        {
            measures.entry(name.into()).or_default().push(value);
            misses.extend((value > limit).then(|| format!("seed {seed}: {name} is {value}")));
        }
        let changed = before.partitions.iter().zip(&after.partitions).filter(|(x, y)| x != y);
        for (name, value) in [
            ("Writes before, %", before.spread().writes),
            ("Writes after, %", after.spread().writes),
            ("Reordered, %", 100.0 * changed.count() as f64 / layout.partitions.len() as f64),
        ] {
            for name in [name.into(), format!("{name}, {} brokers", layout.brokers.len())] {
                measures.entry(name).or_default().push(value);
            }
        }
    }
    let summary = |(name, mut values): (String, Vec<f64>)| {
        values.sort_by(f64::total_cmp);
        (name, json!({"median": values[values.len() / 2], "worst": values.last()}))
    };
    Ok(json!({"measures": measures.into_iter().map(summary).collect::<Value>(), "misses": misses}))
}

/// Returns the CPU seconds, the peak KiB and the number of moves.
fn scale(brokers: usize, partitions: usize, traffic: bool) -> Result<Value> {
    let mut layout = generate::layout(&mut Random(1), Kind::Growth, brokers, 3, partitions);
    generate::add_writes(&mut Random(2), &mut layout);
    layout.traffic = traffic;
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
