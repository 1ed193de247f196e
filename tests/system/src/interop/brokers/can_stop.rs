//! `cargo xtask interop can-stop`: a rolling restart under load, and the same command under Java.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, run, stdout_of, wait_for,
};
use quorate_wire::metadata::MetadataRecord;

use super::BROKERS;
use crate::brokers::KafkaCluster;
use crate::brokers::requests::{configure_broker, create_topic};
use crate::case::{Case, Stage};
use crate::interop::BROKER_VERSIONS;

pub(in crate::interop) fn cases() -> Vec<Case> {
    vec![
        Case::with_kafka("interop::can-stop", BROKER_VERSIONS[0], roll),
        Case::with_kafka("interop::can-stop::java", BROKER_VERSIONS[0], without_switching),
    ]
}

/// The controller is Java, and only the brokers' files have the minimum ISR.
fn without_switching(stage: &Stage, release: &Release) -> Result<String> {
    let java = NodeSpec::java(release).properties(SMALL_JVM);
    let builder = stage.builder().controllers([java]).metadata_version("4.0");
    let spec = NodeSpec::broker(release, 3).properties("min.insync.replicas=3");
    let mut cluster = KafkaCluster::with_brokers(builder, release, &BROKERS, &spec)?;
    create_topic(&cluster, "orders", 3, &BROKERS)?;
    create_topic(&cluster, "solo", 1, &[13])?;
    let by_controller = format!("--bootstrap-controller={}", cluster.bootstrap());
    let by_broker = format!("--bootstrap-server={}", cluster.node(12)?.endpoint());
    let check = |line: &str, address: &str, code: i32, texts: &[&str]| {
        let mut last = String::new();
        let found = wait_for(&format!("{texts:?} from {line}"), TIMEOUT, || {
            let output =
                run(Command::new(&stage.binary).args(line.split(' ')).arg(address), TIMEOUT)?;
            last = String::from_utf8([output.stderr, output.stdout].concat())?;
            let has_texts = texts.iter().all(|text| last.contains(text));
            Ok((output.status.code() == Some(code) && has_texts).then_some(()))
        });
        found.with_context(|| last.clone()).map(|()| print!("{last}"))
    };
    let unchecked = "not checked whether the brokers apply the metadata log";
    check("broker can-stop 11", &by_controller, 0, &["2 is assumed", unchecked])?;
    check("broker can-stop 11", &by_broker, 1, &["below its minimum ISR of 3"])?;
    let texts =
        ["No problems found. ", "3 brokers, 4 partitions", "the minimum ISR was not checked"];
    check("doctor", &by_controller, 0, &texts)?;
    check("doctor", &by_broker, 1, &["lowered-min-isr: ", "=3, but an upgrade", "lower it to 1"])?;
    check("topic replicas orders --factor 2 --dry-run", &by_broker, 1, &["min.insync.replicas=3"])?;
    cluster.end(11, End::Terminate)?;
    check("doctor", &by_controller, 0, &["Waiting for replicas", "Info: broker 11 is fenced"])?;
    check("doctor", &by_broker, 1, &["under-min-isr: ", "(orders-0, orders-1, orders-2)"])?;
    cluster.end(13, End::Terminate)?;
    check("doctor", &by_controller, 1, &["offline-partitions: ", "(solo-0)", "single-copy: "])?;
    configure_broker(&cluster, 12, "min.insync.replicas", Some("2"))?;
    check("doctor", &by_broker, 1, &["=3, but a dynamic config lowers it to 2"])?;
    Ok("can-stop has read the minimum, and doctor has found the offline partition".to_owned())
}

fn roll(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().controllers([NodeSpec::quorate()]);
    let mut cluster =
        KafkaCluster::with_brokers(builder, release, &BROKERS, &NodeSpec::broker(release, 3))?;
    let mut clients = cluster.start_clients("start-messages")?;
    for id in BROKERS {
        stage.step(&format!("restart broker {id}"), || {
            let printed = wait(&cluster, id)?;
            cluster.end(id, End::Terminate)?;
            cluster.start(id).map(|()| printed)
        })?;
    }
    wait(&cluster, 11)?;
    // Producers would hide a short outage with their retries.
    let history = cluster.read_log()?;
    let topic = history.topics["messages"];
    for entry in &history.entries {
        if let MetadataRecord::PartitionChange(change) = &entry.record
            && change.topic_id == topic
        {
            ensure!(change.isr.as_ref().is_none_or(|isr| isr.len() >= 2), "{change:?}");
        }
    }
    stage.step("one broker is down", || refuse_the_next(&mut cluster))?;
    cluster.start(13)?;
    wait(&cluster, 12)?;
    stage.step("Java has not fenced it yet", || {
        let java = NodeSpec::java(release).properties(SMALL_JVM);
        cluster.restart_as(1, java.properties("broker.session.timeout.ms=600000"))?;
        wait(&cluster, 12)?;
        let verified = clients.verify_messages()?;
        Ok(format!("{verified}; {}", refuse_the_next(&mut cluster)?))
    })?;
    Ok(format!(
        "{} messages, none failed, and no ISR below its minimum",
        clients.ledger.acknowledged.len()
    ))
}

fn wait(cluster: &ProcessCluster, id: i32) -> Result<String> {
    stdout_of(&mut cluster.broker_command(&["can-stop", &id.to_string(), "--wait"]))
}

fn refuse_the_next(cluster: &mut ProcessCluster) -> Result<String> {
    cluster.end(13, End::Kill)?;
    let output = run(&mut cluster.broker_command(&["can-stop", "12"]), TIMEOUT)?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(
        output.status.code() == Some(1) && printed.contains("messages-5 would have 1"),
        "{output:?}"
    );
    Ok(printed)
}
