//! `cargo xtask interop empty-replica`: a Java controller leaves a removed replica in the ELR.
//! After the switch to Quorate, a reassignment adds that replica again, and the leader stops.

use anyhow::{Result, ensure};
use quorate_testkit::{End, NO_SNAPSHOTS, NodeSpec, Release, SMALL_JVM, TIMEOUT, wait_for};
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};

use super::BROKER_VERSIONS;
use crate::brokers::KafkaCluster;
use crate::brokers::requests::{configure_topic, reassign};
use crate::brokers::topics::{Topics, segments};
use crate::case::{Case, Stage};

const CONTROLLER: i32 = 1;
const TOPIC: &str = "t";
/// The broker that has the messages when the controller is switched.
const COMPLETE: i32 = 11;
/// The broker that has deleted its copy by then.
const EMPTY: i32 = 12;

pub(super) fn case() -> Case {
    Case::with_kafka("interop::empty-replica", BROKER_VERSIONS[0], run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let java = NodeSpec::java(release).properties(SMALL_JVM);
    let builder = stage.builder().properties(NO_SNAPSHOTS).controllers([java]);
    let spec = NodeSpec::broker(release, 1);
    let mut cluster = KafkaCluster::with_brokers(builder, release, &[COMPLETE, EMPTY], &spec)?;
    let mut topics = Topics::default();

    stage.step("Java moves the only replica", || {
        topics.create(&cluster, TOPIC, &[EMPTY])?;
        configure_topic(&cluster, TOPIC, &[("min.insync.replicas", "2")])?;
        topics.produce(&mut cluster)?;
        reassign(&cluster, TOPIC, &[COMPLETE])?;
        wait(&mut cluster, "the end of the move", |state| state.replicas == [COMPLETE])?;
        let elr = last_written_elr(&cluster);
        ensure!(elr == [EMPTY], "this Kafka release leaves no removed replica in the ELR: {elr:?}");
        wait_for("the deletion of the old copy", TIMEOUT, || {
            Ok(segments(&cluster, EMPTY, TOPIC)?.is_empty().then_some(()))
        })?;
        Ok(format!("{} messages", topics.verify(&mut cluster)?))
    })?;

    stage.step("under Quorate, the leader stops while the replica moves back", || {
        cluster.restart_as(CONTROLLER, NodeSpec::quorate())?;
        cluster.wait_for_leader(0)?;
        // A stopped broker copies nothing, whatever the timing.
        cluster.end(EMPTY, End::Terminate)?;
        reassign(&cluster, TOPIC, &[EMPTY])?;
        cluster.end(COMPLETE, End::Terminate)?;
        wait(&mut cluster, "the partition to be offline", |state| state.leader == -1)?;
        cluster.start_brokers(&[EMPTY])?;
        // An election would be in the batch of the unfencing.
        let leader = cluster.read_log()?.topic(TOPIC)[0].leader;
        ensure!(leader == -1, "broker {leader} was elected with an empty replica");
        Ok("the partition waits".to_owned())
    })?;

    cluster.start_brokers(&[COMPLETE])?;
    wait(&mut cluster, "the end of the move back", |state| state.replicas == [EMPTY])?;
    Ok(format!("all {} messages were kept", topics.verify(&mut cluster)?))
}

fn wait(
    cluster: &mut KafkaCluster,
    what: &str,
    holds: impl Fn(&PartitionRecord) -> bool,
) -> Result<()> {
    cluster.wait(what, |history| holds(history.topic(TOPIC)[0]))
}

/// The ELR of the cluster's only partition. The history's image does not follow ELRs.
fn last_written_elr(cluster: &KafkaCluster) -> Vec<i32> {
    let written = cluster.history.entries.iter().rev().find_map(|entry| match &entry.record {
        MetadataRecord::PartitionChange(change) => change.eligible_leader_replicas.clone(),
        _ => None,
    });
    written.unwrap_or_default()
}
