//! What a run recorded of a replica is a script of the core: its runner gives the same outputs, step by step.

#[allow(dead_code)] // The runner reads files, too.
#[path = "../../../quorate-core/tests/script/mod.rs"]
mod script;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::io::{Message, RequestId};
use quorate_core::message::{Request, Response};
use quorate_driver::{CommittedBatch, Leadership, StateMachine};
use quorate_sim::plan::Plan;
use quorate_sim::run::{run, run_recorded};
use quorate_sim::scenarios::Scenario;
use quorate_sim::script::{Recording, Step};
use quorate_sim::workload::{Ledger, Workload};
use quorate_sim::{scenarios, story};

use script::harness::Harness;
use script::{language, print};

/// What the runner prints for this step.
fn printed(step: &Step, askers: &mut BTreeMap<RequestId, String>) -> Vec<String> {
    askers.extend(step.asker.clone());
    let mut lines = Vec::new();
    lines.extend(
        step.writes.iter().map(|(id, write)| format!("write  #{} {}", id.0, print::write(write))),
    );
    let lane = step.snapshot_writes.iter();
    lines.extend(lane.map(|write| format!("lane   {}", print::snapshot_write(write))));
    lines.extend(step.events.iter().map(|event| format!("event  {}", print::event(event))));
    for message in &step.messages {
        lines.push(match message {
            Message::Request { to, request, .. } => {
                let searches = matches!(request, Request::Fetch(_)) && step.leader != Some(to.id);
                print::outgoing(to, request, searches)
            }
            Message::Acknowledgement { to, request, .. } => {
                print::outgoing(to, &Request::Fetch(request.clone()), false) + " (ack)"
            }
            Message::Response { id, response } => {
                format!("-> {:<3} {}", askers[id], print::response(response))
            }
            Message::Push { id, response } => {
                let response = print::response(&Response::Fetch(response.clone()));
                format!("-> {:<3} {response} (push)", askers[id])
            }
        });
    }
    lines.iter().flat_map(|line| line.lines()).map(str::to_owned).collect()
}

/// Runs all commands; how many steps there were.
fn replay(recording: &Recording) -> usize {
    let mut harness = Harness::default();
    let mut askers = BTreeMap::new();
    for (n, step) in recording.steps.iter().enumerate() {
        let mut found = Vec::new();
        for command in &step.commands {
            let text = harness.run(command).unwrap_or_else(|error| panic!("{command}: {error}"));
            // What waits for an answer shows in nothing.
            let shown = text.lines().filter(|line| !matches!(*line, "(parked)" | "(held)"));
            // The runner polls for these results, which are no output of a step.
            let shown =
                shown.filter(|line| !line.starts_with("read ") && !line.starts_with("transfer "));
            found.extend(shown.map(str::to_owned));
        }
        assert_eq!(found, printed(step, &mut askers), "step {n}: {:?}", step.commands);
    }
    recording.steps.len()
}

#[test]
fn what_a_replica_was_told_is_a_script_of_the_core() {
    let (_, recordings) = run_recorded(&scenarios::find("old-voters").unwrap().draw(1), 1, &Ledger);
    let steps: usize = recordings.values().map(replay).sum();
    assert!(steps > 100, "{steps} steps");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn what_a_replica_was_told_is_a_script_of_the_core_in_full() {
    let (mut steps, mut told) = (0, String::new());
    for (scenario, seed) in [
        ("default", 2),
        ("default", 5),
        ("sizes", 0),
        ("repeated-fetches", 0),
        ("old-voters", 1),
        ("snapshots", 1),
        ("reads", 1),
        ("transfers", 0),
        ("reads-deposed-leader", 0),
        ("reads-deposed-leader", 1),
        ("reads-deposed-leader", 2),
    ] {
        let plan = scenarios::find(scenario).unwrap().draw(seed);
        let (_, recordings) = run_recorded(&plan, seed, &Ledger);
        assert!(!recordings.is_empty());
        for recording in recordings.values() {
            steps += replay(recording);
            told.push_str(&recording.text("A run"));
        }
    }
    assert!(steps > 2000, "{steps} steps");
    // All that happens to replicas is among it.
    for command in [
        "\ntick",
        "\ndurable #",
        "\npropose ",
        "vote-request pre",
        "begin-request",
        "fetch-request",
        "vote granted",
        "vote refused",
        "batches=",
        "unreachable timed-out",
        "\n<- reply #",
        "\n<- push #",
        " offer\n",
        " ack\n",
        "\nfrozen ",
        "\nmove-start ",
        "fetch-snapshot-request",
        " slice ",
        "\nstored ",
        "\nreceived ",
        " log-start=",
        "\nread\n",
        "\noverlapping-read\n",
        "\nread-index ",
        "\ntransfer ",
        "\nlast-batch ",
    ] {
        assert!(told.contains(command), "{command:?} is not in it");
    }
}

/// State machines that never agree.
#[derive(Clone)]
struct Odd;

struct OddMachine(NodeId);

impl StateMachine for OddMachine {
    fn apply(&mut self, _: &CommittedBatch) {}

    fn leader_changed(&mut self, _: &Leadership) {}
}

impl Workload for Odd {
    type Machine = OddMachine;

    fn machine(&self, node: NodeId) -> OddMachine {
        OddMachine(node)
    }

    fn command(&self, n: u64, _: usize) -> Bytes {
        Bytes::from(n.to_string())
    }

    fn digest(&self, machine: &OddMachine) -> u64 {
        u64::from(machine.0 == NodeId(1))
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_story_of_a_failure_has_a_script_that_runs() {
    const SHORT: Scenario = Scenario {
        name: "short",
        row: None,
        about: "for this test",
        plan: |_| Plan::calm(2, 0, true, 2_000_000),
        expect: |_, _| Ok(()),
    };
    let failure = run(&SHORT.draw(1), 1, &Odd).failure.unwrap();
    assert_eq!(failure.checker, "state-machine");
    let folder = tempfile::tempdir().unwrap();
    story::write(&SHORT, 1, &failure, folder.path(), &Odd).unwrap();
    let names = std::fs::read_dir(folder.path()).unwrap();
    let script = names.map(|entry| entry.unwrap().path()).find(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("replica-"))
    });
    let text = std::fs::read_to_string(script.unwrap()).unwrap();
    assert!(text.starts_with("# Replica "), "the first line says which behaviour this is");
    let blocks = language::blocks(&text);
    assert!(blocks.len() > 10 && blocks.iter().all(|block| block.expected.is_some()));
    let mut harness = Harness::default();
    let lines = blocks.iter().flat_map(|block| &block.lines);
    for (at, line) in lines.filter(|(_, line)| !line.starts_with('#')) {
        harness.run(line).unwrap_or_else(|error| panic!("{at}: {line}: {error}"));
    }
}
