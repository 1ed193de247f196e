//! The minimum ISR of a partition, for every command and finding.
//!
//! The first of these applies: the topic's config, a dynamic config of the broker, the cluster
//! default, and the value in the broker's file. Only the last is not in the metadata log. Any
//! replica can become the leader, so the highest value among a partition's brokers decides.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_metadata::values::trim;
use quorate_metadata::{BROKER_RESOURCE, Metadata, Partition, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::message::DescribeBrokersResponse;

/// The name of the config.
pub const KEY: &str = "min.insync.replicas";

/// Reads a value. A Java controller does not validate those of brokers, so it can be any text.
pub fn parse(text: &str) -> usize {
    trim(text).parse().unwrap_or(1).max(1)
}

/// The minimum ISR of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MinIsr {
    /// This value applies.
    Known(usize),
    /// It depends on the file of a broker that has not been read.
    Unknown {
        /// The highest value of the other brokers, and of the controller's own file.
        at_least: usize,
    },
}

impl MinIsr {
    /// Returns whether the value is certain.
    pub fn is_known(self) -> bool {
        matches!(self, MinIsr::Known(_))
    }

    /// Returns the value for a finding, which needs evidence.
    pub fn at_least(self) -> usize {
        match self {
            MinIsr::Known(value) | MinIsr::Unknown { at_least: value } => value,
        }
    }

    /// Returns the value for an approval, capped by the number of replicas. The guess protects the
    /// usual setting, and lets one broker of a healthy cluster stop.
    pub fn or_guess(self, replicas: usize) -> usize {
        let guess = if self.is_known() || replicas < 3 { 1 } else { 2 };
        self.at_least().max(guess).min(replicas)
    }
}

/// The values that are not in the metadata log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// The highest value in the brokers' files, if it has been read or given.
    pub brokers: Option<usize>,
    /// The active controller's own value. It is a hint, because operators often set both alike.
    pub controller: Option<usize>,
}

impl Files {
    /// Combines the brokers' value with the one that a Quorate leader reports.
    pub fn of_view(brokers: Option<usize>, view: Option<&DescribeBrokersResponse>) -> Files {
        let controller = view.and_then(|view| usize::try_from(view.own_min_isr).ok());
        Files { brokers, controller }
    }
}

/// Looks up the minimum ISRs of one state of the metadata.
#[derive(Debug)]
pub struct MinIsrs<'a> {
    metadata: &'a Metadata,
    by_broker: BTreeMap<i32, usize>,
    /// The value of all other brokers.
    inherited: MinIsr,
    /// The most recent topic and its own value. Passes visit a topic's partitions in a row.
    recent: Cell<Option<(Uuid, Option<usize>)>>,
}

impl<'a> MinIsrs<'a> {
    /// Reads the brokers' dynamic configs.
    pub fn new(metadata: &'a Metadata, files: Files) -> MinIsrs<'a> {
        let dynamic = |resource: &str| metadata.config(BROKER_RESOURCE, resource, KEY).map(parse);
        let resources = metadata.config_resources(BROKER_RESOURCE);
        let by_broker = resources.filter_map(|name| Some((name.parse().ok()?, dynamic(name)?)));
        let inherited = match dynamic("").or(files.brokers) {
            Some(value) => MinIsr::Known(value),
            None => MinIsr::Unknown { at_least: files.controller.unwrap_or(1) },
        };
        MinIsrs { metadata, by_broker: by_broker.collect(), inherited, recent: Cell::new(None) }
    }

    /// Returns the minimum of a partition. It can exceed the number of replicas.
    pub fn of(&self, partition: Partition<'_>) -> MinIsr {
        let id = partition.id().topic;
        let own = match self.recent.get() {
            Some((recent, own)) if recent == id => own,
            _ => self.metadata.topic(id).and_then(|topic| self.set_by_topic(topic.name())),
        };
        self.recent.set(Some((id, own)));
        own.map_or_else(|| self.of_brokers(partition.replicas()), MinIsr::Known)
    }

    /// Returns the minimum of a topic's partition that has these replicas.
    pub fn of_replicas(&self, topic: &str, replicas: &[i32]) -> MinIsr {
        self.set_by_topic(topic).map_or_else(|| self.of_brokers(replicas), MinIsr::Known)
    }

    /// Returns the minimum of a partition on these brokers whose topic sets none.
    pub fn of_brokers(&self, ids: &[i32]) -> MinIsr {
        let own = |id: &i32| self.by_broker.get(id).copied();
        let highest = ids.iter().filter_map(own).max().unwrap_or(1);
        if !ids.is_empty() && ids.iter().all(|id| own(id).is_some()) {
            return MinIsr::Known(highest);
        }
        match self.inherited {
            MinIsr::Known(value) => MinIsr::Known(value.max(highest)),
            MinIsr::Unknown { at_least } => MinIsr::Unknown { at_least: at_least.max(highest) },
        }
    }

    /// Returns whether any partition depends on the brokers' files. It can visit all partitions.
    pub fn needs_files(&self) -> bool {
        let mut partitions = self.metadata.partitions(None);
        !self.inherited.is_known() && partitions.any(|partition| !self.of(partition).is_known())
    }

    fn set_by_topic(&self, topic: &str) -> Option<usize> {
        self.metadata.config(TOPIC_RESOURCE, topic, KEY).map(parse)
    }
}

/// A minimum in the brokers' files that is higher than the one of the topics without their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lowered {
    /// A dynamic config sets this lower value.
    Now(usize),
    /// Enabling eligible leader replicas would store this lower value, which is the controller's.
    ByUpgrade(usize),
}

/// Compares the highest value in the brokers' files with the one that applies, or soon may.
pub fn lowered(metadata: &Metadata, files: Files) -> Option<Lowered> {
    let in_files = files.brokers?;
    let minimums = MinIsrs::new(metadata, files);
    let running = metadata.brokers().filter(|broker| !broker.is_fenced());
    let lowest = running.map(|broker| minimums.of_brokers(&[broker.id()]).at_least()).min()?;
    if lowest < in_files {
        return Some(Lowered::Now(lowest));
    }
    // The feature keeps a cluster default, and otherwise stores one.
    let stored = metadata.config(BROKER_RESOURCE, "", KEY).map(parse).or(files.controller)?;
    (stored < in_files).then_some(Lowered::ByUpgrade(stored))
}
