//! Topics with one partition each, and the messages that kcat has had acknowledged.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_testkit::{ProcessCluster, TIMEOUT, stdout_of, wait_for};
use quorate_wire::batch::batches;
use serde_json::Value;

use super::kcat;
use super::requests::create_topic;

const MESSAGES_PER_ROUND: usize = 20;

/// A partition, as a broker describes it to clients.
#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) leader: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) isr: Vec<i32>,
}

/// The acknowledged messages of each topic, in the order of their offsets.
#[derive(Default)]
pub(crate) struct Topics(BTreeMap<String, Vec<String>>);

impl Topics {
    pub(crate) fn create(
        &mut self,
        cluster: &ProcessCluster,
        name: &str,
        replicas: &[i32],
    ) -> Result<()> {
        create_topic(cluster, name, 1, replicas)?;
        self.track(name);
        Ok(())
    }

    /// Creates a topic `led-by-ID` for each broker to lead. All brokers replicate all of them.
    pub(crate) fn create_led_by(&mut self, cluster: &ProcessCluster, ids: &[i32]) -> Result<()> {
        let mut replicas = ids.to_vec();
        for id in ids {
            self.create(cluster, &format!("led-by-{id}"), &replicas)?;
            replicas.rotate_left(1);
        }
        Ok(())
    }

    /// Adds an existing topic, which must be empty.
    pub(crate) fn track(&mut self, name: &str) {
        self.0.insert(name.to_owned(), Vec::new());
    }

    pub(crate) fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Expects a topic to have the messages of one in `other`.
    pub(crate) fn expect_copy(&mut self, name: &str, other: &Topics, original: &str) {
        self.0.insert(name.to_owned(), other.0[original].clone());
    }

    /// Sends more messages to every topic, each from a new idempotent producer with `acks=all`. A
    /// producer id that is handed out twice therefore shows as a failure or as missing messages.
    pub(crate) fn produce(&mut self, cluster: &mut ProcessCluster) -> Result<()> {
        self.wait(cluster, "a leader for every topic", |_, partition| partition.leader >= 0)?;
        let cluster = &*cluster;
        thread::scope(|scope| {
            let topics = self.0.iter_mut();
            let producers: Vec<_> = topics
                .map(|(name, messages)| scope.spawn(|| produce(cluster, name, messages)))
                .collect();
            producers.into_iter().try_for_each(|it| it.join().map_err(|_| anyhow!("a panic"))?)
        })
    }

    /// Waits until every running broker describes every topic in a way that satisfies `condition`.
    pub(crate) fn wait(
        &self,
        cluster: &mut ProcessCluster,
        what: &str,
        condition: impl Fn(&str, &Partition) -> bool,
    ) -> Result<()> {
        for broker in cluster.bootstrap_servers().split(',') {
            let mut seen = BTreeMap::new();
            let result = wait_for(what, TIMEOUT, || {
                cluster.check()?;
                seen = describe(broker).unwrap_or_default();
                let holds = |name: &String| seen.get(name).is_some_and(|it| condition(name, it));
                Ok(self.0.keys().all(holds).then_some(()))
            });
            result.with_context(|| format!("the broker at {broker} describes {seen:?}"))?;
        }
        Ok(())
    }

    pub(crate) fn wait_for_full_isrs(&self, cluster: &mut ProcessCluster) -> Result<()> {
        self.wait(cluster, "all replicas to be in sync", |_, partition| {
            partition.leader >= 0 && partition.isr.len() == partition.replicas.len()
        })
    }

    /// Checks that a consumer gets exactly the acknowledged messages, at their offsets, and that
    /// every replica has them on disk. Returns their number.
    pub(crate) fn verify(&self, cluster: &mut ProcessCluster) -> Result<usize> {
        self.wait_for_full_isrs(cluster)?;
        let partitions = describe(&cluster.bootstrap_servers())?;
        for (name, messages) in &self.0 {
            let expected: Vec<_> = (0..).zip(messages).map(|(n, it)| format!("{n} {it}")).collect();
            for &id in &partitions.get(name).context("a topic has vanished")?.replicas {
                let stored = stored(cluster, id, name)?;
                ensure!(stored == expected, "broker {id} stores {stored:?}, not {expected:?}");
            }
            // A new leader's high watermark can lag until its followers have fetched.
            let consumed = wait_for(&format!("the messages of {name}"), TIMEOUT, || {
                let mut kcat = kcat::consumer(cluster, name);
                let output = stdout_of(kcat.args(["-X", "fetch.wait.max.ms=10", "-f", "%o %s\n"]))?;
                Ok((output.lines().count() >= expected.len()).then_some(output))
            })?;
            ensure!(consumed.lines().eq(&expected), "consumed {consumed:?}, not {expected:?}");
        }
        Ok(self.0.values().map(Vec::len).sum())
    }

    /// Returns the number of a topic's acknowledged messages that a broker does not have.
    pub(crate) fn missing(&self, cluster: &ProcessCluster, id: i32, name: &str) -> Result<usize> {
        let acknowledged = self.0.get(name).context("no such topic")?.len();
        Ok(acknowledged.saturating_sub(stored(cluster, id, name)?.len()))
    }
}

/// Returns the partition of each topic.
pub(crate) fn describe(brokers: &str) -> Result<BTreeMap<String, Partition>> {
    let output = stdout_of(Command::new("kcat").args(["-L", "-J", "-m", "30", "-b", brokers]))?;
    let listing: Value = serde_json::from_str(&output)?;
    let id = |value: &Value| i32::try_from(value.as_i64()?).ok();
    let ids = |list: &Value| -> Option<Vec<i32>> {
        list.as_array()?.iter().map(|entry| id(&entry["id"])).collect()
    };
    let topics = listing["topics"].as_array().into_iter().flatten().map(|topic| {
        let partition = &topic["partitions"][0];
        let (replicas, isr) = (ids(&partition["replicas"])?, ids(&partition["isrs"])?);
        let partition = Partition { leader: id(&partition["leader"])?, replicas, isr };
        Some((topic["topic"].as_str()?.to_owned(), partition))
    });
    topics.collect::<Option<_>>().with_context(|| format!("kcat printed {output}"))
}

fn produce(cluster: &ProcessCluster, name: &str, messages: &mut Vec<String>) -> Result<()> {
    let numbers = messages.len()..messages.len() + MESSAGES_PER_ROUND;
    let new: Vec<_> = numbers.map(|number| format!("{name}/{number}")).collect();
    kcat::produce(cluster, name, &new, &["-X", "enable.idempotence=true"])?;
    messages.extend(new);
    Ok(())
}

/// Lists a broker's segments of a topic, in the order of their offsets.
pub(crate) fn segments(cluster: &ProcessCluster, id: i32, name: &str) -> Result<Vec<PathBuf>> {
    let dir = cluster.node(id)?.data().join(format!("{name}-0"));
    if !dir.try_exists()? {
        return Ok(Vec::new());
    }
    let mut paths = fs::read_dir(dir)?.map(|it| Ok(it?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
    paths.sort();
    Ok(paths)
}

/// Reads the offsets and values in a broker's replica of a topic.
fn stored(cluster: &ProcessCluster, id: i32, name: &str) -> Result<Vec<String>> {
    let files = segments(cluster, id, name)?.into_iter().map(fs::read);
    let mut found = Vec::new();
    for batch in batches(files.collect::<Result<Vec<_>, _>>()?.concat().into()) {
        for record in batch?.records()? {
            let record = record?;
            let value = String::from_utf8_lossy(record.value.unwrap_or_default());
            found.push(format!("{} {value}", record.offset));
        }
    }
    Ok(found)
}
