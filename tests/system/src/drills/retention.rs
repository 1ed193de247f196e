//! A restore of configs that would delete the messages which later configs have kept.

use std::fs;

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, ProcessCluster, SMALL_JVM, TIMEOUT, stdout_of, wait_for};
use serde_json::json;

use super::Setting;
use super::steps::Steps;
use crate::brokers::requests::{configure_topic, create_topic};
use crate::brokers::{KafkaCluster, kcat};

/// The default retention is in the broker's file, which no plan sees.
const BROKER: &str = "log.retention.ms=1000\nlog.retention.check.interval.ms=300\n\
    log.initial.task.delay.ms=0\nlog.cleaner.backoff.ms=300\nlog.cleaner.min.cleanable.ratio=0\n\
    log.roll.ms=1\n";

pub(super) type Configs = &'static [(&'static str, &'static str)];

/// Each topic with its configs in the backup, and with the later changes.
const TOPICS: [(&str, Configs, Configs); 3] = [
    ("raised", &[], &[("retention.ms", "-1")]),
    ("compacted", &[], &[("cleanup.policy", "compact")]),
    (
        "uncompacted",
        &[("cleanup.policy", "compact"), ("retention.ms", "-1")],
        &[("cleanup.policy", "delete")],
    ),
];
const ROUNDS: usize = 3;
pub(super) const MESSAGES: usize = 10 * ROUNDS;

/// Each topic has a twin that is resumed without a review. Its loss shows that the broker has
/// cleaned its logs.
pub(super) fn run(setting: &Setting<'_>) -> Result<()> {
    let Setting { stage, release } = setting;
    let steps = Steps { stage, security: "" };
    let builder = stage.builder().properties(SMALL_JVM).controllers([NodeSpec::quorate()]);
    let broker = NodeSpec::broker(release, 1).properties(BROKER);
    let cluster = &mut KafkaCluster::with_brokers(builder, release, &[11], &broker)?;
    let both = |name: &str| [name.to_owned(), format!("{name}-twin")];
    stage.step("change the configs after a backup", || {
        for (name, configs) in TOPICS.iter().flat_map(|it| both(it.0).map(|name| (name, it.1))) {
            create_topic(cluster, &name, 1, &[11])?;
            configure_topic(cluster, &name, configs)?;
        }
        steps.connect(cluster, "backup --output backup")?;
        for (name, configs) in TOPICS.iter().flat_map(|it| both(it.0).map(|name| (name, it.2))) {
            configure_topic(cluster, &name, configs)?;
        }
        // A broker that has this topic has applied the configs.
        create_topic(cluster, "later", 1, &[11])?;
        produce(cluster, "later")?;
        TOPICS.iter().flat_map(|it| both(it.0)).try_for_each(|name| produce(cluster, &name))?;
        cluster.kill_all();
        Ok(String::new())
    })?;
    stage.step("restore", || {
        fs::remove_dir_all(cluster.node(1)?.data())?;
        let dry_run = steps.dry_run(cluster, "restore --backup backup", &[11])?;
        steps.install(&dry_run, "plan", "lost-metadata,newer-metadata,rebuilt-topics", &[11, 1])?;
        cluster.start_controllers()?;
        cluster.start_brokers(&[11]).map(|()| String::new())
    })?;
    stage.step("only the resumed twins lose messages", || {
        for (name, ..) in TOPICS {
            let [name, twin] = both(name);
            steps.connect(
                cluster,
                &format!("recover cleanup --plan plan --execute --topic {twin}"),
            )?;
            wait_for(&format!("the cleanup of {twin}"), TIMEOUT, || {
                Ok(count(cluster, &twin).ok().filter(|count| *count < MESSAGES))
            })?;
            ensure!(count(cluster, &name)? == MESSAGES, "{name} has lost messages");
        }
        Ok(String::new())
    })?;
    stage.step("repeat the lost changes, and resume", || {
        TOPICS.iter().try_for_each(|(name, _, configs)| configure_topic(cluster, name, configs))?;
        let report = steps.connect(cluster, "recover cleanup --plan plan --execute")?;
        ensure!(report["topics"].as_array().is_some_and(|it| it.len() == 3), "{report:#}");
        let left = steps.connect(cluster, "recover cleanup --plan plan")?;
        ensure!(left["topics"] == json!([]), "{left:#}");
        let shown = steps.connect(cluster, "metadata --all")?.to_string();
        ensure!(!shown.contains(quorate_metadata::SUSPENDED_LIMIT), "{shown}");
        // This topic is cleaned after the others have their configs.
        create_topic(cluster, "last", 1, &[11])?;
        produce(cluster, "last")?;
        wait_for("another cleanup", TIMEOUT, || {
            Ok(count(cluster, "last").ok().filter(|it| *it == 0))
        })?;
        for (name, ..) in TOPICS {
            ensure!(count(cluster, name)? == MESSAGES, "{name} has lost messages");
        }
        Ok(format!("{MESSAGES} messages in each topic"))
    })
}

/// Each round gets a segment. Only the compacted topics have distinct keys.
pub(super) fn produce(cluster: &ProcessCluster, topic: &str) -> Result<()> {
    let is_distinct = topic.starts_with("compacted");
    for round in 0..ROUNDS {
        let keys = (0..MESSAGES / ROUNDS).map(|n| if is_distinct { 100 * round + n } else { 0 });
        let messages: Vec<_> = keys.map(|key| format!("{key}:value")).collect();
        kcat::produce(cluster, topic, &messages, &["-K:"])?;
    }
    Ok(())
}

pub(super) fn count(cluster: &ProcessCluster, topic: &str) -> Result<usize> {
    let mut kcat = kcat::consumer(cluster, topic);
    Ok(stdout_of(kcat.args(["-X", "fetch.wait.max.ms=10"]))?.lines().count())
}
