//! Invalid and oversized requests: each gets an error and writes nothing.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::block_on;
use quorate_core::message::code::{INVALID_CONFIG, POLICY_VIOLATION};
use quorate_testkit::{ProcessCluster, TIMEOUT, Tools};
use quorate_wire::message::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use quorate_wire::metadata::MetadataRecord;

use crate::interop::history::History;
use crate::step::step;

/// Flags of `kafka-topics --create`, with the exception and the message that Kafka gives.
const INVALID: [(&str, &str, &str); 5] = [
    ("--topic a/b", "InvalidTopicException", "contains one or more characters other than"),
    ("--topic t --replication-factor 2", "InvalidReplicationFactorException", "only 1 broker(s)"),
    ("--topic t --partitions 10001", "PolicyViolationException", "large number of partitions"),
    // The tool itself rejects most invalid configs. It cannot know whether tiered storage is on.
    (
        "--topic t --config remote.storage.enable=true",
        "InvalidConfigurationException",
        "Tiered Storage",
    ),
    ("--topic t --replica-assignment 99", "InvalidReplicaAssignmentException", "no such broker"),
];

pub(super) fn run(
    check: &str,
    cluster: &mut ProcessCluster,
    forwarded: &Tools,
    direct: &Tools,
) -> Result<()> {
    forwarded.succeeds("kafka-topics --create --topic existing", &[])?;
    let mut history = History::default();
    let before = history.update(cluster)?.entries.len();
    step(check, "invalid changes", || invalid_changes(forwarded, direct))?;
    step(check, "invalid topics", || invalid(cluster, forwarded))?;
    step(check, "oversized requests", || oversized(cluster))?;
    for entry in &history.update(cluster)?.entries[before..] {
        let record = &entry.record;
        ensure!(matches!(record, MetadataRecord::NoOp(_)), "a rejected request wrote {record:?}");
    }
    Ok(())
}

fn invalid_changes(forwarded: &Tools, direct: &Tools) -> Result<String> {
    let election = "kafka-leader-election --election-type preferred --topic existing --partition 9";
    let cases = [
        (forwarded, "kafka-topics --alter --topic existing --partitions 20000", "Excessively"),
        (forwarded, election, "No such partition as existing-9"),
        (direct, "kafka-features upgrade --feature group.version=9", "only supports versions 0-1"),
    ];
    for (tools, line, message) in cases {
        tools.fails(line, &[message])?;
    }
    Ok(format!("{} rejected", cases.len()))
}

fn invalid(cluster: &ProcessCluster, tools: &Tools) -> Result<String> {
    for (flags, exception, message) in INVALID {
        tools.fails(&format!("kafka-topics --create {flags}"), &[exception, message])?;
    }
    let configs = [("no.such.key", "1"), ("retention.ms", "soon"), ("min.insync.replicas", "0")];
    let topics = configs.map(|(key, value)| topic(key, key, value));
    expect_error(cluster, topics.into(), INVALID_CONFIG)?;
    Ok(format!("{} rejected", INVALID.len() + configs.len()))
}

fn oversized(cluster: &mut ProcessCluster) -> Result<String> {
    let (key, value) = ("leader.replication.throttled.replicas", ["0:1"; 256].join(","));
    let topics = (0..10_001).map(|number| topic(&format!("topic-{number}"), key, &value));
    expect_error(cluster, topics.collect(), POLICY_VIOLATION)?;

    // Kafka closes the connection when a frame exceeds socket.request.max.bytes (100 MiB).
    let leader = cluster.wait_for_leader(0)?.leader;
    let mut stream = TcpStream::connect(cluster.node(leader)?.endpoint())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let (size, create_topics_v7) = ((100_u32 << 20) + 1, [0, 19, 0, 7]);
    stream.write_all(&[size.to_be_bytes(), create_topics_v7].concat())?;
    match stream.read(&mut [0]).map_err(|error| error.kind()) {
        Ok(0) | Err(ErrorKind::ConnectionReset) => {}
        other => bail!("a frame of {size} bytes did not close the connection: {other:?}"),
    }
    Ok("a request of 10 MiB and a frame above 100 MiB".to_owned())
}

fn topic(name: &str, key: &str, value: &str) -> CreatableTopic {
    let config =
        CreatableTopicConfig { name: key.into(), value: Some(value.into()), ..Default::default() };
    CreatableTopic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    }
}

fn expect_error(cluster: &ProcessCluster, topics: Vec<CreatableTopic>, code: i16) -> Result<()> {
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let admin = cluster.admin().with_timeout(TIMEOUT);
    let results = block_on(admin.send_to_controller(&request)).context("CreateTopics")?.topics;
    let (sent, received) = (request.topics.len(), results.len());
    ensure!(received == sent, "{received} results for {sent} topics");
    for result in results {
        ensure!(result.error_code == code, "expected error {code}: {result:?}");
    }
    Ok(())
}
