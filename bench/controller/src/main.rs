//! Creates partitions, fences a broker and restarts, for valgrind to count:
//! `bench-controller-instructions PARTITIONS DIRECTORY`
//!
//! Each of the three is one function that is never inlined, and that `--toggle-collect` selects.

mod leader;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_controller::Controller;
use quorate_core::OffsetAndEpoch;
use quorate_driver::{CommittedBatch, StateMachine, load_snapshot};
use quorate_storage::{RealFs, SnapshotContent, Snapshots};
use quorate_wire::batch::Batch;
use quorate_wire::message::{BrokerHeartbeatRequest, CreatableTopic, CreateTopicsRequest};

use self::leader::Leader;

/// The allocator of the `quorate` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: bench-controller-instructions PARTITIONS DIRECTORY";
const BROKERS: i32 = 10;
const PARTITIONS_PER_TOPIC: u16 = 100;
const TOPICS_PER_REQUEST: usize = 50;

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let partitions: usize = arguments.next().context(USAGE)?.parse().context(USAGE)?;
    let files = Snapshots::new(RealFs, arguments.next().context(USAGE)?);
    let mut leader = Leader::new()?;
    let heartbeats = (1..=BROKERS).map(|id| leader.add_broker(id)).collect::<Result<Vec<_>>>()?;

    timed("create", || create(&mut leader, partitions))?;
    let created = leader.controller().statistics().partitions;
    ensure!(created == partitions, "created {created} partitions instead of {partitions}");
    let snapshot = write_snapshot(leader.controller(), &files)?;

    timed("fence", || fence(&mut leader, &heartbeats[0]))?;
    let state = leader.controller().image().latest();
    let fenced = heartbeats[0].broker_id;
    let has_left = state.partitions(None).all(|partition| !partition.isr().contains(&fenced));
    ensure!(has_left, "broker {fenced} is still in an ISR");

    let restarted = timed("restart", || restart(&files, snapshot, leader.log()))?;
    ensure!(restarted.image().latest() == state, "the restarted controller has another state");
    Ok(files.remove(snapshot)?)
}

#[inline(never)]
fn create(leader: &mut Leader, partitions: usize) -> Result<()> {
    let topic = |number| CreatableTopic {
        name: format!("topic-{number}"),
        num_partitions: PARTITIONS_PER_TOPIC.into(),
        replication_factor: 3,
        ..Default::default()
    };
    let topics: Vec<_> = (0..partitions / usize::from(PARTITIONS_PER_TOPIC)).map(topic).collect();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        leader.send(&CreateTopicsRequest { topics: topics.to_vec(), ..Default::default() })?;
    }
    Ok(())
}

#[inline(never)]
fn fence(leader: &mut Leader, heartbeat: &BrokerHeartbeatRequest) -> Result<()> {
    leader.send(&BrokerHeartbeatRequest { want_fence: true, ..heartbeat.clone() })
}

/// Checks and loads the snapshot, checks the whole log, and replays its end, as a start does.
#[inline(never)]
fn restart(
    files: &Snapshots<RealFs>,
    snapshot: OffsetAndEpoch,
    log: &[Bytes],
) -> Result<Controller> {
    files.open(snapshot)?.context("the snapshot is missing")?.check(&mut |_batch| ())?;
    let mut controller = leader::controller();
    load_snapshot(files, snapshot, &mut controller, || ())?;
    for bytes in log {
        let batch = CommittedBatch::new(Batch::parse(bytes)?.0).context("a control batch")?;
        if batch.base_offset() >= snapshot.offset {
            controller.apply(&batch);
        }
    }
    Ok(controller)
}

fn write_snapshot(controller: &Controller, files: &Snapshots<RealFs>) -> Result<OffsetAndEpoch> {
    let records = controller.image().snapshot().context("the controller has no snapshot")?;
    let id = records.id();
    let content = SnapshotContent { id, last_contained_log_timestamp: 0, control: Vec::new() };
    let mut file = files.create(id)?;
    for batch in content.batches(records, || 0) {
        file.append(&batch?)?;
    }
    Ok(file.freeze()?.id)
}

/// The times are for tuning at full size, without valgrind.
fn timed<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    println!("{name}: {:.0?}", start.elapsed());
    result
}
