//! Two power cuts in one cluster. The first leaves empty voters and a torn replica. The second needs
//! a backup from before tiering was turned on, and the new voters allow unclean elections.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, ProcessCluster, Release, TIMEOUT, stdout_of, wait_for};
use serde_json::json;

use super::Setting;
use super::retention::{Configs, MESSAGES, count, produce};
use super::steps::{Steps, items};
use crate::brokers::KafkaCluster;
use crate::brokers::requests::{configure_topic, create_topic};
use crate::brokers::topics::{Topics, describe, segments};
use crate::case::Stage;
use crate::interop::audit::check_faults;

const BROKERS: [i32; 2] = [11, 12];
const NODES: [i32; 5] = [11, 12, 1, 2, 3];
pub(crate) const REMOTE_STORAGE: &str = "remote.log.storage.system.enable=true";
/// Each round of messages gets a segment, and the recovery points stay behind.
const BROKER: &str = "auto.create.topics.enable=false
log.roll.ms=1
log.initial.task.delay.ms=0
log.flush.offset.checkpoint.interval.ms=3600000
log.flush.start.offset.checkpoint.interval.ms=500
log.retention.check.interval.ms=500
log.cleaner.backoff.ms=500
log.cleaner.min.cleanable.ratio=0
remote.log.storage.manager.class.name=DirectoryStorage
remote.log.manager.task.interval.ms=500
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.num.partitions=1
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rlmm.config.remote.log.metadata.initialization.retry.max.timeout.ms=3600000";

const TIERED: [&str; 2] = ["tiered-new", "tiered-old"];
const TIERING: Configs = &[("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
/// Healthy topics whose files must pass neither for damaged nor for tiered.
const LOOKALIKES: [(&str, Configs); 3] = [
    ("preallocated", &[("preallocate", "true"), ("segment.bytes", "1048576")]),
    ("one-key", &[("cleanup.policy", "compact")]),
    ("trimmed", &[("retention.bytes", "1")]),
];

pub(super) fn run(setting: &Setting<'_>) -> Result<()> {
    let Setting { stage, release } = setting;
    let steps = Steps { stage, security: "" };
    let voters = vec![NodeSpec::quorate().through_launcher(); 3];
    let builder = stage.builder().release(release).properties(REMOTE_STORAGE);
    let cluster = &mut KafkaCluster::new(release, builder.controllers(voters).start()?);
    let topics = &mut Topics::default();
    stage.step("start the cluster", || {
        cluster.launch_brokers(&BROKERS, &tiered_broker(stage, release)?)?;
        for (name, configs) in LOOKALIKES {
            create_topic(cluster, name, 1, &[11])?;
            configure_topic(cluster, name, configs)?;
        }
        // A broker that has this topic has applied the configs.
        topics.create(cluster, "torn", &BROKERS)?;
        topics.produce(cluster)?;
        LOOKALIKES.iter().try_for_each(|(name, _)| produce(cluster, name))?;
        wait_for("compaction and retention", TIMEOUT, || {
            let most = count(cluster, "one-key")?.max(count(cluster, "trimmed")?);
            Ok((most < MESSAGES).then(String::new))
        })
    })?;
    recover(steps, cluster, topics)?;
    restore(steps, cluster, topics)?;
    ensure!(count(cluster, "preallocated")? == MESSAGES, "preallocated has lost messages");
    cluster.brokers().try_for_each(check_faults)
}

/// Compiles the plug-in for remote storage.
pub(crate) fn tiered_broker(stage: &Stage, release: &Release) -> Result<NodeSpec> {
    let dir = stage.dir.join("remote");
    fs::create_dir(&dir)?;
    let source = dir.join("DirectoryStorage.java");
    fs::write(&source, include_str!("DirectoryStorage.java"))?;
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp"]).arg(release.libs().join("*"));
    stdout_of(javac.arg(source))?;
    let dir = dir.display();
    let paths = format!("remote.log.storage.manager.class.path={dir}\nrsm.config.dir={dir}");
    Ok(NodeSpec::broker(release, 1).properties(&[REMOTE_STORAGE, BROKER, &paths].join("\n")))
}

fn recover(steps: Steps<'_>, cluster: &mut KafkaCluster, topics: &mut Topics) -> Result<()> {
    steps.stage.step("tear the leader's replica, and leave only a stale voter", || {
        cluster.wait_for_voters()?;
        cluster.end(3, End::Terminate)?;
        cluster.wait_for_leader(0)?;
        topics.create(cluster, "later", &BROKERS)?;
        topics.produce(cluster)?;
        topics.verify(cluster)?;
        let leader = describe(&cluster.bootstrap_servers())?["torn"].leader;
        cluster.kill_all();
        let files = segments(cluster, leader, "torn")?;
        ensure!(files.len() > 1, "the log has not rolled");
        let first = File::options().write(true).open(&files[0])?;
        first.set_len(first.metadata()?.len() - 1)?;
        cluster.brokers().try_for_each(|node| fs::remove_dir_all(node.log_dir()))?;
        [1, 2].into_iter().try_for_each(|id| cluster.wipe(id))?;
        cluster.start_controllers()?;
        let doctor = format!("doctor --timeout=0 --bootstrap-controller {}", cluster.bootstrap());
        wait_for("doctor to name the recovery", TIMEOUT, || {
            let report = quorate_testkit::run(&mut steps.command(&doctor), TIMEOUT)?.stdout;
            let advice = "too few intact voters are left; use `quorate recover`";
            Ok(String::from_utf8(report)?.contains(advice).then_some(()))
        })?;
        cluster.end_all().map(|()| String::new())
    })?;
    steps.stage.step("recover", || {
        let origin = "recover --source node-1/data node-2/data node-3/data";
        let risks = "lost-metadata,damaged-replicas,rebuilt-topics";
        let report =
            steps.install(&steps.dry_run(cluster, origin, &BROKERS)?, "first", risks, &NODES)?;
        let damaged = items(&report, "damaged-replicas");
        ensure!(matches!(damaged[..], [it] if it.starts_with("torn-0")), "{report:#}");
        cluster.start_controllers()?;
        cluster.start_brokers(&BROKERS)?;
        let messages = topics.verify(cluster)?;
        steps.connect(cluster, "recover cleanup --plan first --execute")?;
        let findings = steps.connect(cluster, "doctor")?["findings"].to_string();
        ensure!(!findings.contains("unclean"), "doctor reports the plan's default: {findings}");
        Ok(format!("{messages} messages on every replica"))
    })
}

fn restore(steps: Steps<'_>, cluster: &mut KafkaCluster, topics: &mut Topics) -> Result<()> {
    steps.stage.step("turn on tiering after a backup, and leave a broker behind", || {
        create_topic(cluster, "tiered-old", 1, &[11])?;
        steps.connect(cluster, "broker demote 12")?;
        steps.connect(cluster, "backup --output backup")?;
        create_topic(cluster, "tiered-new", 1, &[11])?;
        let checkpoint = cluster.node(11)?.data().join("log-start-offset-checkpoint");
        for name in TIERED {
            configure_topic(cluster, name, TIERING)?;
            wait_for(&format!("{name} to be tiered"), TIMEOUT, || {
                Ok(fs::read_to_string(&checkpoint)?.contains(name).then_some(()))
            })?;
            offload(cluster, name)?;
        }
        cluster.end(12, End::Terminate)?;
        topics.wait(cluster, "the ISRs to shrink", |_, partition| partition.isr == [11])?;
        topics.produce(cluster)?;
        cluster.kill_all();
        Ok(String::new())
    })?;
    steps.stage.step("restore, and start the stale broker first", || {
        for id in 1..=3 {
            fs::remove_dir_all(cluster.node(id)?.data())?;
            let unclean = ["--override", "unclean.leader.election.enable=true"];
            cluster.replace(id, NodeSpec::quorate().args(&unclean))?;
        }
        let dry_run = steps.dry_run(cluster, "restore --backup backup", &BROKERS)?;
        let report = steps.install(
            &dry_run,
            "second",
            "lost-metadata,newer-metadata,rebuilt-topics",
            &NODES,
        )?;
        ensure!(report["tiered"] == json!(TIERED), "{report:#}");
        cluster.start_controllers()?;
        cluster.start_brokers(&[12])?;
        topics.wait(cluster, "offline partitions", |_, partition| partition.leader == -1)?;
        cluster.start_brokers(&[11])?;
        Ok(format!("{} messages on every replica", topics.verify(cluster)?))
    })?;
    steps.stage.step("repeat the lost changes, and read the remote messages", || {
        TIERED.into_iter().try_for_each(|name| configure_topic(cluster, name, TIERING))?;
        steps.connect(cluster, "recover cleanup --plan second --execute")?;
        for name in TIERED {
            offload(cluster, name)?;
            let found = count(cluster, name)?;
            ensure!(found == 2 * MESSAGES, "{name} has {found} messages");
        }
        Ok(format!("{} messages in each tiered topic", 2 * MESSAGES))
    })
}

/// Writes more segments, and waits until all but the active one are only in remote storage.
fn offload(cluster: &ProcessCluster, name: &str) -> Result<()> {
    produce(cluster, name)?;
    wait_for(&format!("the upload of {name}"), TIMEOUT, || {
        Ok((segments(cluster, 11, name)?.len() == 1).then_some(()))
    })
}
