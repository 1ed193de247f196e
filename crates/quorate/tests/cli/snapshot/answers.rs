//! What `snapshot create` makes of the answers of a node, which here are given by hand.

use std::net::Ipv4Addr;
use std::process::Output;
use std::time::Duration;

use quorate_core::message::KRaftVersion;
use quorate_core::{Endpoints, Epoch, ListenerName, Offset, OffsetAndEpoch};
use quorate_network::{Limits, Listener, ListenerConfig};
use quorate_rpc::create_snapshot::{SnapshotAnswer, SnapshotOutcome, SnapshotWish};
use quorate_rpc::server::ServerContext;
use tokio::sync::{mpsc, watch};

use super::object;
use crate::support::{TIMEOUT, quorate, text};

/// Runs the command against a node that gives these answers, one after another. Gives what it said and what it asked.
fn create(answers: Vec<SnapshotAnswer>, more: &[&str]) -> (Output, Vec<SnapshotWish>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let config = ListenerConfig {
            name: ListenerName::new("CONTROLLER"),
            host: Ipv4Addr::LOCALHOST.to_string(),
            port: 0,
            idle: TIMEOUT,
            patience: TIMEOUT,
            request_max_bytes: 1 << 20,
        };
        let (_context, context) = watch::channel(ServerContext {
            cluster_id: "test".to_owned(),
            kraft_version: KRaftVersion(1),
            listeners: Endpoints::new(),
        });
        let (wishes, mut wanted) = mpsc::channel(1);
        let limits = Limits::new(9, 9, 1 << 20, 1 << 20);
        let inbox = mpsc::channel(1).0;
        let listener =
            Listener::bind(config, limits, context, inbox, wishes, None, Default::default())
                .await
                .expect("bound");
        let endpoint = listener.address().to_string();
        let more: Vec<String> = more.iter().map(|flag| (*flag).to_owned()).collect();
        let command = tokio::task::spawn_blocking(move || {
            let args = ["snapshot", "create", "--bootstrap-controller", &endpoint];
            quorate(args.map(str::to_owned).into_iter().chain(more))
        });
        let mut asked = Vec::new();
        let mut answers = answers.into_iter();
        tokio::pin!(command);
        loop {
            tokio::select! {
                output = &mut command => return (output.expect("it ends"), asked),
                Some(next) = wanted.recv() => {
                    asked.push(next.wish);
                    // Without another answer its connection is closed.
                    if let Some(answer) = answers.next() {
                        next.reply.send(answer).expect("it waits");
                    }
                }
            }
        }
    })
}

fn answer(outcome: SnapshotOutcome, records: u64) -> SnapshotAnswer {
    SnapshotAnswer {
        id: Some(OffsetAndEpoch::new(Offset(42), Epoch(3))),
        bytes: records << 20,
        records: Some(records),
        elapsed: Some(Duration::from_secs(2)),
        ..outcome.into()
    }
}

#[test]
fn it_asks_on_until_the_snapshot_is_made_and_shows_how_far_it_is() {
    let waiting = SnapshotAnswer::from(SnapshotOutcome::Waiting);
    let writing = answer(SnapshotOutcome::Writing, 6);
    let id = writing.id;
    // Between its two questions it was begun: for itself, as it has been waiting.
    let answers = vec![
        waiting,
        answer(SnapshotOutcome::UnderWay, 2),
        writing,
        answer(SnapshotOutcome::Made, 9),
    ];
    let (output, asked) = create(answers.clone(), &["--json"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let awaited: Vec<_> = asked.iter().map(|wish| wish.awaited).collect();
    assert_eq!(awaited, [None, None, id, id]);
    let made = object(&output);
    assert_eq!(made["name"], "00000000000000000042-0000000003.checkpoint");
    assert_eq!((made["records"].as_u64(), made["bytes"].as_u64()), (Some(9), Some(9 << 20)));
    assert_eq!(made["elapsedMs"].as_u64(), Some(2000));
    let stderr = text(&output.stderr);
    let (waiting, progress) = stderr.split_once(" s\n").unwrap();
    assert!(waiting.starts_with("waiting for the state machine, "), "{stderr}");
    assert_eq!(
        progress,
        "snapshot 42@3: 2 records, 2.0 MiB in 2 s, 1.0 MiB/s\n\
         snapshot 42@3: 6 records, 6.0 MiB in 2 s, 3.0 MiB/s\n"
    );
    let (output, _) = create(answers, &[]);
    let said = "00000000000000000042-0000000003.checkpoint: 9 records, 9437184 bytes, 2000 ms\n";
    assert_eq!(text(&output.stdout), said);
}

#[test]
fn what_ends_it_has_a_next_step() {
    for (answers, said) in [
        (
            vec![answer(SnapshotOutcome::UnderWay, 2)],
            "is already being written (2.0 MiB so far)\n  wait until",
        ),
        (vec![SnapshotOutcome::NoneToGive.into()], "cannot take a snapshot\n  "),
        (
            vec![
                answer(SnapshotOutcome::Writing, 1),
                answer(SnapshotOutcome::Failed("no space left".to_owned()), 1),
            ],
            "the snapshot failed: no space left\n  check the node's log",
        ),
        (vec![SnapshotOutcome::Stopping.into()], "is shutting down\n  use another controller"),
    ] {
        let (output, _) = create(answers, &[]);
        assert_eq!(output.status.code(), Some(1));
        assert!(output.stdout.is_empty());
        let stderr = text(&output.stderr);
        assert!(stderr.contains(said), "{stderr}");
    }
}

#[test]
fn a_silent_node_is_an_error_with_a_next_step() {
    let silent = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("bound");
    let endpoint = silent.local_addr().expect("its address").to_string();
    let args = ["snapshot", "create", "--timeout", "1", "--bootstrap-controller", &endpoint];
    let output = quorate(args);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("check --bootstrap-controller"));
}

#[test]
fn its_patience_has_an_end() {
    // It pauses between its questions, so it does not come to the end of these.
    let (output, asked) =
        create(vec![answer(SnapshotOutcome::Writing, 1); 500], &["--timeout", "5"]);
    assert!(asked.len() > 1 && asked.len() < 500, "{}", asked.len());
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("no snapshot after 5 s\n  the node keeps working on it"));
}
