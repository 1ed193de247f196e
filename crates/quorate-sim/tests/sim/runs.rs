//! The simulator itself: it gives the same run twice, its scenarios hold, an embedder's state machine fits in, and
//! a failure becomes a short story.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::guard::Guard;
use quorate_core::io::Write;
use quorate_driver::{CommittedBatch, Leadership, StateMachine, conformance};
use quorate_sim::clock::{MS, SECOND};
use quorate_sim::plan::{Action, Plan, Target};
use quorate_sim::random::Digest;
use quorate_sim::run::{run, run_recorded, run_traced};
use quorate_sim::runner::{Options, run_seeds};
use quorate_sim::scenarios::{self, Scenario};
use quorate_sim::statistics::Statistics;
use quorate_sim::story;
use quorate_sim::workload::{Ledger, Workload};

fn run_twice(seeds: Range<u64>) {
    let scenario = &scenarios::ALL[0];
    let mut digests = Vec::new();
    for seed in seeds.clone() {
        let plan = scenario.draw(seed);
        let (first, lines) = run_traced(&plan, seed, &Ledger);
        let second = run(&plan, seed, &Ledger);
        assert_eq!(first.digest, second.digest, "seed {seed}");
        assert!(lines.len() > 100);
        digests.push(first.digest);
    }
    digests.dedup();
    assert_eq!(digests.len(), seeds.count(), "seeds differ");
}

#[test]
fn a_seed_is_one_run() {
    run_twice(2..3);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_seed_is_one_run_in_full() {
    run_twice(2..5);
}

/// The gate runs all scenarios in the optimized simulator.
#[test]
fn a_few_scenarios_hold() {
    for name in ["isolated-leader", "killed-leader", "single-voter"] {
        let scenario = scenarios::find(name).unwrap();
        let (statistics, failed) =
            run_seeds(scenario, 0..1, Options::with_jobs(1), &Ledger).unwrap();
        assert_eq!(failed, None, "{name}");
        assert_eq!(statistics.runs, 1);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn every_guard_is_reached() {
    let mut due = 0;
    for scenario in scenarios::ALL {
        let missing = |statistics: &Statistics| -> Vec<&str> {
            statistics
                .rare(scenario.name)
                .into_iter()
                .filter(|name| name.starts_with("guard:"))
                .collect()
        };
        // After one run without counts, everything that the scenario must reach is missing.
        let mut statistics = Statistics { runs: 1, ..Statistics::default() };
        due += missing(&statistics).len();
        let mut seeds = 0..50;
        while let Some(guard) = missing(&statistics).first() {
            let seed = seeds.next().unwrap_or_else(|| panic!("{} lacks {guard}", scenario.name));
            let outcome = run(&scenario.draw(seed), seed, &Ledger);
            assert_eq!(outcome.failure, None, "{} seed {seed}", scenario.name);
            statistics.add(&outcome);
        }
    }
    assert_eq!(due, Guard::ALL.len());
}

#[test]
fn the_ledger_is_a_state_machine_as_it_should_be() {
    let batch = |n: u64| (0..n % 3 + 1).map(|i| Ledger.command(8 * n + i, 20)).collect();
    let batches: Vec<Vec<Bytes>> = (0..20).map(batch).collect();
    let machine = || Ledger.machine(NodeId(1));
    conformance::check(machine, |machine| Ledger.digest(machine), &batches).unwrap();
}

/// A state machine of an embedder: it counts, and forgets a record now and then, on one node alone.
#[derive(Clone)]
struct Counting {
    is_faulty: bool,
}

struct Counter {
    sum: u64,
    forgets: bool,
}

impl StateMachine for Counter {
    fn apply(&mut self, batch: &CommittedBatch) {
        for (offset, value) in batch.records() {
            if !(self.forgets && offset.0 % 7 == 0) {
                self.sum += u64::try_from(value.len()).unwrap();
            }
        }
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

impl Workload for Counting {
    type Machine = Counter;

    fn machine(&self, node: NodeId) -> Counter {
        Counter { sum: 0, forgets: self.is_faulty && node == NodeId(2) }
    }

    fn command(&self, n: u64, size: usize) -> Bytes {
        Bytes::from(format!("{n}{}", "+".repeat(size)))
    }

    fn digest(&self, machine: &Counter) -> u64 {
        let mut digest = Digest::default();
        digest.add(machine.sum);
        digest.value()
    }
}

#[test]
fn an_embedders_state_machine_is_compared_over_nodes() {
    let scenario = scenarios::find("commit-latency").unwrap();
    let plan = scenario.draw(1);
    assert_eq!(run(&plan, 1, &Counting { is_faulty: false }).failure, None);
    let failure = run(&plan, 1, &Counting { is_faulty: true }).failure.unwrap();
    assert_eq!(failure.checker, "state-machine");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_failure_becomes_a_short_story() {
    // Whoever expects that no leader ever falls is told how one does.
    const STABLE: Scenario = Scenario {
        name: "stable",
        row: None,
        about: "for this test",
        plan: |random| {
            let mut plan = (scenarios::find("commit-latency").unwrap().plan)(random);
            for at in 1..10 {
                plan.at(at * 1_000_000, Action::Reset { who: Target::Node(1) });
            }
            let (who, down) = (Target::Leader, 1_000_000);
            plan.at(8_500_000, Action::Crash { who, power: true, mid_write: None, down });
            plan
        },
        expect: |_, history| match history.leaders().count() {
            1 => Ok(()),
            n => Err(format!("{n} leaders")),
        },
    };
    let (_, failed) = run_seeds(&STABLE, 3..4, Options::with_jobs(1), &Ledger).unwrap();
    let (seed, failure) = failed.unwrap();
    assert_eq!((seed, failure.checker), (3, "scenario"));
    let folder = std::env::temp_dir().join(format!("quorate-sim-story-{}", std::process::id()));
    story::write(&STABLE, seed, &failure, &folder, &Ledger).unwrap();
    let text = std::fs::read_to_string(folder.join("story.txt")).unwrap();
    let diagram = std::fs::read_to_string(folder.join("story.mmd")).unwrap();
    std::fs::remove_dir_all(&folder).unwrap();
    assert_eq!(text.matches("Crash {").count(), 1, "the crash is what it takes");
    assert_eq!(text.matches("Reset {").count(), 0, "resets do not matter");
    assert!(text.contains("loses its power"));
    assert!(diagram.starts_with("sequenceDiagram\n    participant n1\n"));
    assert!(diagram.contains("->>n"));
}

/// The winner writes its vote, its leadership and one batch. The other voter writes its vote, the
/// leader and that batch, and one more state if it learns of the epoch before it is asked to vote.
fn count_election_writes(seeds: u64) {
    // Whether a state has a vote, and whether it has a leader.
    let (heard, vote, leads, follows) =
        ((false, false), (true, false), (false, true), (true, true));
    let mut ordinary = 0;
    for seed in 0..seeds {
        let mut plan = Plan::calm(3, 0, seed % 2 == 0, 9 * SECOND);
        plan.network.silent = 0;
        let (who, down, at) = (Target::Leader, 10 * MS, 8 * SECOND);
        let crash = Action::Crash { who, power: false, mid_write: None, down };
        plan.at(at, if seed % 4 < 2 { crash } else { Action::Shutdown { who, down } });
        let (outcome, recordings) = run_recorded(&plan, seed, &Ledger);
        assert_eq!(outcome.failure, None, "seed {seed}");
        let old = outcome.history.leaders().filter(|leader| leader.at < at).last().unwrap();
        let new = outcome.history.leaders().last().unwrap();
        assert!(new.node != old.node && new.at < at + SECOND, "seed {seed}");
        for (node, recording) in &recordings {
            let (mut states, mut batches) = (Vec::new(), 0);
            for (_, write) in recording.steps.iter().flat_map(|step| &step.writes) {
                match write {
                    Write::ElectionState(state) if state.epoch > old.epoch => {
                        states.push((state.voted.is_some(), state.leader.is_some()))
                    }
                    Write::Append(batch) if batch.epoch > old.epoch => batches += 1,
                    _ => {}
                }
            }
            let what = format!("seed {seed}, node {node}: {states:?}");
            if *node == old.node {
                // Its recording starts at its restart.
                assert!(states.len() <= 3 && batches <= 2, "{what}");
                continue;
            }
            assert_eq!(batches, 2, "the election's and the quiet phase's; {what}");
            if *node == new.node {
                assert_eq!(states, [vote, leads], "{what}");
            } else if states == [vote, follows] {
                ordinary += 1;
            } else {
                assert_eq!(states, [heard, vote, follows], "{what}");
            }
        }
    }
    assert!(ordinary * 4 > seeds * 3, "{ordinary} of {seeds} followers write two states");
}

#[test]
fn an_election_writes_two_states_and_a_batch() {
    count_election_writes(8);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn an_election_writes_two_states_and_a_batch_in_full() {
    count_election_writes(100);
}

#[test]
fn an_idle_quorum_takes_few_steps() {
    for voters in [1, 2, 3, 5] {
        let plan = Plan::calm(voters, 0, voters != 2, 30 * SECOND);
        let (outcome, recordings) = run_recorded(&plan, 0, &Ledger);
        assert_eq!(outcome.failure, None);
        let steps: usize = recordings.values().map(|recording| recording.steps.len()).sum();
        assert!(steps < 30 * 12 * voters, "{voters} voters take {steps} steps");
    }
}
