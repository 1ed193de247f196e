//! A healthy quorum under load, and `--verify-logs`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_admin::{BlockingConnection, Connector, Endpoint, block_on, create_snapshot};
use quorate_testkit::{End, NO_SNAPSHOTS, NodeSpec, ProcessCluster, TIMEOUT, wait_for};
use quorate_wire::batch;
use quorate_wire::crc::crc32c;

use super::quorum::{TRANSIENT, start};
use crate::brokers::requests::create_topic;
use crate::case::Stage;
use crate::mortal_broker::MortalBroker;

const CLEAN_RUNS: usize = 10;
const PAYLOAD_BYTES: usize = 1000;
/// The position of the CRC in a batch. It covers everything behind it.
const CRC: std::ops::Range<usize> = 17..21;

fn loaded() -> NodeSpec {
    NodeSpec::quorate().args(&["--workload", &format!("inflight=16,size={PAYLOAD_BYTES},rate=500")])
}

fn wait_for_offset(cluster: &mut ProcessCluster, offset: i64) -> Result<i64> {
    wait_for(&format!("offset {offset}"), TIMEOUT, || {
        std::thread::sleep(Duration::from_millis(200));
        Ok(cluster.describe()?.map(|now| now.high_watermark).filter(|now| *now >= offset))
    })
}

pub(super) fn healthy_under_load(stage: &Stage) -> Result<()> {
    // The long timeout keeps a busy machine from causing elections.
    let builder = stage.with_pages().properties("controller.quorum.fetch.timeout.ms=20000");
    let builder = builder.properties("broker.session.timeout.ms=600000");
    let mut cluster = start(builder.controllers(vec![loaded(); 3]))?;
    let mut brokers = [MortalBroker::start(&cluster, 11)?, MortalBroker::start(&cluster, 12)?];
    brokers.iter_mut().try_for_each(MortalBroker::listen)?;
    create_topic(&cluster, "orders", 8, &[11, 12])?;
    let doctor = stage.doctor(&cluster).with("--timeout=0");
    let (mut committed, mut clean_runs) = (0, 0);
    // A starved process is a true finding, so it starts the count again.
    wait_for(&format!("{CLEAN_RUNS} runs in a row without a finding"), TIMEOUT, || {
        committed = wait_for_offset(&mut cluster, committed + 200)?;
        let (code, out, err) = doctor.run()?;
        if code == Some(0) && out.starts_with("No problems found") && out.lines().count() == 1 {
            clean_runs += 1;
        } else {
            println!("doctor: {}: after {clean_runs} clean runs: {out}{err}", stage.name);
            let headings =
                out.lines().filter(|it| it.starts_with("Alarm") || it.starts_with("Warn"));
            let mut kinds = headings.filter_map(|line| line.split(": ").nth(1));
            ensure!(kinds.all(|kind| TRANSIENT.contains(&kind)), "a finding in a healthy quorum");
            clean_runs = 0;
        }
        Ok((clean_runs == CLEAN_RUNS).then_some(()))
    })?;
    let report = stage.doctor(&cluster).with("--verify-logs").finds_nothing()?;
    ensure!(report["logs"]["matchingOffsets"].as_i64() >= Some(committed), "too few: {report}");
    Ok(())
}

/// Node 1 has deleted the start of its log, and node 3 has one changed record with a valid CRC.
pub(super) fn differ(stage: &Stage) -> Result<()> {
    let forgetful = "internal.metadata.log.segment.bytes=65536\nmetadata.max.retention.bytes=1";
    let specs = [loaded().properties(forgetful), loaded(), loaded()];
    let mut cluster = start(stage.with_pages().controllers(specs).properties(NO_SNAPSHOTS))?;
    wait_for_offset(&mut cluster, 600)?;
    let first = Endpoint::new("127.0.0.1", cluster.port(1)?);
    let interval = Duration::from_secs(1);
    let mut snapshot = 0;
    // The third snapshot lets retention delete up to the second. Comparing the last 1,500 records
    // takes two requests.
    for records in [50, 50, 1500] {
        snapshot = block_on(create_snapshot(
            &Connector::plaintext(),
            &first,
            TIMEOUT,
            interval,
            |_, _| {},
        ))?
        .id
        .offset
        .0;
        wait_for_offset(&mut cluster, snapshot + records)?;
    }
    wait_for("node 1 to delete segments", TIMEOUT, || {
        let view = BlockingConnection::open(&Connector::plaintext(), &first, TIMEOUT)
            .and_then(|mut it| it.describe_replica());
        Ok(view.ok().map(|view| view.log_start_offset).filter(|start| *start > 200))
    })?;
    cluster.kill_all();
    (1..=3).try_for_each(|id| cluster.replace(id, NodeSpec::quorate()))?;
    cluster.start_controllers()?;
    cluster.wait_for_voters()?;
    let mut doctor = stage.doctor(&cluster).with("--verify-logs");
    let logs = doctor.finds_nothing()?["logs"].take();
    let compared = |index: usize| logs["nodes"][index]["matchingOffsets"].as_i64();
    ensure!(
        Some(0) < compared(0) && compared(0) < compared(1),
        "node 1 has less to compare: {logs}"
    );

    // Only two nodes still have the second offset, so neither of them can be blamed.
    for (from, node, between) in
        [(snapshot + 1200, 3, "node 3 and nodes 1, 2"), (100, -1, "node 2 and node 3")]
    {
        cluster.end(3, End::Terminate)?;
        let segment = cluster.node(3)?.log_dir().join("00000000000000000000.log");
        let offset = change_record(&segment, from)?;
        cluster.start(3)?;
        let cause = format!("first differ at offset {offset}, between {between}");
        let report = doctor.names(&[("logs-differ", node)], &[&cause])?;
        ensure!(report["logs"]["firstDifferingOffset"] == offset, "not {offset}: {report}");
    }
    // Nothing else notices, so the comparison is what found it.
    stage.doctor(&cluster).finds_nothing().map(drop)
}

/// Changes a bit in the first workload record from offset `from` on, and corrects the batch's
/// CRC. Returns the record's offset.
fn change_record(segment: &Path, from: i64) -> Result<i64> {
    let original = Bytes::from(fs::read(segment)?);
    let position = |part: &[u8]| part.as_ptr().addr() - original.as_ptr().addr();
    for batch in batch::batches(original.clone()) {
        let batch = batch?;
        for record in batch.records()?.filter(|_| batch.end_offset() > from) {
            let record = record?;
            let value = record.value.filter(|it| it.len() > PAYLOAD_BYTES && record.offset >= from);
            let Some(value) = value else { continue };
            let mut changed = original.to_vec();
            changed[position(value) + PAYLOAD_BYTES / 2] ^= 1;
            let bytes = &mut changed[position(batch.bytes())..][..batch.bytes().len()];
            let crc = crc32c(&bytes[CRC.end..]);
            bytes[CRC].copy_from_slice(&crc.to_be_bytes());
            fs::write(segment, changed)?;
            return Ok(record.offset);
        }
    }
    None.with_context(|| format!("{} has no workload record from {from}", segment.display()))
}
