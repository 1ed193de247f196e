//! Random histories, each ending in the loss of the quorum. A plan must keep every acknowledged
//! message that is on some disk or name its partition, revive no deleted topic, and raise no false
//! alarm.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::{SUSPENDED_LIMIT, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};

use super::cluster::{BROKERS, Cluster, Key, Messages, Partition};
use super::{Outcome, Site, dir, log, uuid};
use crate::recovery::Base;
use crate::recovery::inventory::Directory;
use crate::recovery::plan::config;
use crate::recovery::risks::{Kind, Risks};
use crate::replay::backup::{Backup, Header};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Presence {
    Inspected,
    /// It returns after the plan is written.
    Late,
    Gone,
    /// It is inspected, but its disk is empty.
    Wiped,
}

/// The state of a broker's metadata log in its inventory.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Log {
    Whole,
    /// The removals of topics have been cleaned from it.
    Compacted,
    /// Only its end, as in release 0.1.1.
    Position,
    /// A power failure has shortened it.
    Shortened,
    Lost,
}

/// A broker after the disaster.
#[derive(Clone, Copy, Debug)]
struct Disk {
    presence: Presence,
    log: Log,
    /// The number of metadata records in its log.
    records: usize,
}

struct Disaster {
    seed: u64,
    cluster: Cluster,
    site: Site,
    disks: BTreeMap<u8, Disk>,
    damaged: Vec<Key>,
    /// The nodes whose logs are the sources. Node 1 alone stands for a backup.
    sources: Vec<u8>,
    is_backup: bool,
    /// The number of metadata records that the sources have.
    base: usize,
}

impl Disaster {
    fn generate(seed: u64) -> Disaster {
        let (mut cluster, site) = (Cluster::generate(seed), Site::new(&[], &[]));
        let (batches, all) = (log(&cluster.metadata), cluster.metadata.len());
        let damaged = cluster.write(&site);
        let (is_tidy, is_backup) = (cluster.below(3) == 0, cluster.below(3) == 0);
        let mut disks = BTreeMap::new();
        for id in BROKERS {
            let mut pick = |limit| if is_tidy { limit } else { cluster.below(limit) };
            let presence = *[Presence::Late, Presence::Late, Presence::Gone, Presence::Wiped]
                .get(pick(12))
                .unwrap_or(&Presence::Inspected);
            let logs = [Log::Compacted, Log::Position, Log::Shortened, Log::Lost, Log::Lost];
            let log = *logs.get(pick(8)).unwrap_or(&Log::Whole);
            if presence == Presence::Wiped {
                cluster.brokers.get_mut(&id).unwrap().replicas.clear();
            }
            let lost = if log == Log::Shortened { cluster.below(8) } else { 0 };
            let records = cluster.brokers[&id].seen.saturating_sub(lost).max(5);
            if log != Log::Lost {
                site.write_log(id, &batches[..2 + records]);
            }
            disks.insert(
                id,
                Disk { presence, log, records: if log == Log::Lost { 0 } else { records } },
            );
        }
        let lagging = 5 + cluster.below(all - 4);
        site.write_log(1, &batches[..2 + lagging]);
        site.write_log(2, &batches);
        let mut sources = if is_backup {
            vec![1]
        } else {
            [vec![1], vec![1], vec![1, 2]][cluster.below(3)].clone()
        };
        let mut base = if sources.len() == 2 { all } else { lagging };
        for (id, disk) in &disks {
            let has_log = disk.presence == Presence::Inspected && disk.log != Log::Lost;
            if has_log && !is_backup && cluster.below(4) > 0 {
                sources.push(*id);
                base = base.max(disk.records);
            }
        }
        // A start script has formatted the new disk of a voter with its old identity.
        if !is_backup && cluster.below(3) == 0 {
            site.write_log(3, &[]);
            sources.push(3);
        }
        Disaster { seed, cluster, site, disks, damaged, sources, is_backup, base }
    }

    fn brokers(&self, presence: Presence) -> Vec<u8> {
        self.disks.iter().filter(|(_, it)| it.presence == presence).map(|(id, _)| *id).collect()
    }

    fn base(&self) -> Base {
        let base = self.site.base(&self.sources);
        if !self.is_backup {
            return base;
        }
        let header = Header {
            cluster_id: base.cluster_id,
            end_offset: base.highest.offset,
            epoch: 1,
            leader_epoch: 1,
            created_ms: 0,
            kraft_version: 1,
            voters: Vec::new(),
        };
        Backup { header, replay: base.replay, bytes: 0, sha256: String::new() }.into()
    }

    fn inventories(&mut self) -> Vec<Directory> {
        let mut all = self.site.inventory(&self.brokers(Presence::Inspected)).unwrap();
        for dir in &mut all {
            match self.disks[&u8::try_from(dir.node_id).unwrap()].log {
                Log::Compacted => dir.metadata.as_mut().unwrap().removed.clear(),
                Log::Position => dir.metadata = None,
                _ => {}
            }
            // The directories have been copied.
            for replica in &mut dir.replicas {
                replica.modified_ms = i64::try_from(self.cluster.below(1000)).unwrap();
            }
        }
        let wiped = self.brokers(Presence::Wiped).into_iter();
        all.extend(wiped.map(|id| Directory::empty(&dir(id), id.into())));
        all
    }

    /// Plans as an operator who sometimes waits for a late broker, and who knows the right topic id
    /// if asked. Returns whether the operator was asked.
    fn plan(&mut self) -> (Outcome, bool) {
        let directories = self.inventories();
        let late = self.brokers(Presence::Late).into_iter().filter(|_| self.cluster.below(2) == 0);
        let wait_for: Vec<_> = late.map(i32::from).collect();
        let plan = |topics: &[_]| {
            let outcome = self.site.plan(self.base(), &directories, topics, &wait_for);
            outcome.unwrap_or_else(|error| panic!("seed {}: {error}", self.seed))
        };
        let first = plan(&[]);
        let mut topics = BTreeMap::new();
        for item in first.risk(Kind::AmbiguousTopics) {
            let (name, id) = item.split_once(':').unwrap().0.split_once('=').unwrap();
            let id: Uuid = id.parse().unwrap();
            if self.is_live(id) || !topics.contains_key(name) {
                topics.insert(name.to_owned(), Some(id));
            }
        }
        match topics.is_empty() {
            true => (first, false),
            false => (plan(&Vec::from_iter(topics)), true),
        }
    }

    fn is_live(&self, id: Uuid) -> bool {
        self.cluster.partitions.values().any(|it| uuid(it.topic) == id)
    }

    /// The messages of a partition on a broker's disk.
    fn messages(&self, broker: i32, key: Key, topic: Uuid) -> Option<&Messages> {
        let replica = self.cluster.brokers[&u8::try_from(broker).unwrap()].replicas.get(&key)?;
        (uuid(replica.topic) == topic).then_some(&replica.messages)
    }

    fn presence(&self, broker: i32) -> Presence {
        self.disks[&u8::try_from(broker).unwrap()].presence
    }

    /// Every broker was inspected, and has its metadata log.
    fn is_tidy(&self) -> bool {
        self.disks.values().all(|it| it.presence == Presence::Inspected && it.log == Log::Whole)
    }

    /// Returns how the plan treats the acknowledged messages of a partition.
    fn check_messages(
        &self,
        key: Key,
        old: &Partition,
        outcome: &Outcome,
        late: &[Risks],
    ) -> &'static str {
        let count = |broker: &i32| {
            let messages = self.messages(*broker, key, uuid(old.topic));
            messages
                .into_iter()
                .flatten()
                .zip(&old.acknowledged)
                .take_while(|(a, b)| a == b)
                .count()
        };
        let most = |presence| {
            self.brokers(presence).into_iter().map(|id| count(&id.into())).max().unwrap_or(0)
        };
        let (inspected, returning) = (most(Presence::Inspected), most(Presence::Late));
        let new = outcome.partition(old.topic, key.1);
        let leaders = new.map(leaders).unwrap_or_default();
        let names = |risks: &Risks, kinds: &[Kind]| {
            let mut items = kinds.iter().filter_map(|kind| risks.0.get(kind)).flatten();
            items.any(|item| item.starts_with(&format!("{}-{}", key.0, key.1)))
        };
        let context = format!(
            "seed {}: {key:?} becomes {new:?}; {:?}; {:?}; {late:?}",
            self.seed, self.disks, outcome.plan.risks
        );
        if let Some(new) = new {
            assert!(new.leader == -1 && new.leader_epoch > old.epoch, "{context}");
            assert!(!leaders.is_empty() && leaders.iter().all(|id| new.replicas.contains(id)));
        }
        let kept =
            leaders.iter().filter(|id| self.presence(**id) != Presence::Gone).map(count).min();
        let is_waiting =
            leaders.iter().any(|id| matches!(self.presence(*id), Presence::Late | Presence::Gone));
        // Complete metadata needs no inventory at all, because the recorded leaders stay.
        let has_inventory = self
            .disks
            .values()
            .any(|it| matches!(it.presence, Presence::Inspected | Presence::Wiped));
        if is_waiting && (has_inventory || self.sources.get(1) != Some(&2)) {
            assert!(names(&outcome.plan.risks, &[Kind::UncheckedReplicas]), "{context}");
        }
        let late_kinds = [Kind::TruncatedReplicas, Kind::StrayReplicas, Kind::UncleanLeader];
        match kept {
            _ if inspected.max(returning) == 0 => "has no message",
            Some(kept) if kept >= inspected.max(returning) => "is kept",
            None if is_waiting => "is offline",
            _ if late.iter().any(|risks| names(risks, &late_kinds)) => "is named by a late broker",
            // Only the log of a later leader shows which of two replicas it has continued.
            _ if self.brokers(Presence::Inspected) != BROKERS
                && kept >= Some(returning)
                && names(&outcome.plan.risks, &late_kinds) =>
            {
                "is named by the plan"
            }
            _ => panic!("messages are lost without a warning: {context}"),
        }
    }

    /// No plan serves the messages of a topic whose removal its sources prove.
    fn check_deleted_topics(&self, outcome: &Outcome) -> usize {
        let inspected = self.disks.values().filter(|it| it.presence == Presence::Inspected);
        let logged = inspected.clone().filter(|it| it.log == Log::Whole).map(|it| it.records).max();
        let shown = logged.max((!self.is_backup).then_some(self.base)).unwrap_or(0);
        let mut left_on_disk = 0;
        for (index, record) in self.cluster.metadata.iter().enumerate() {
            let MetadataRecord::RemoveTopic(removal) = record else { continue };
            let holders = self.cluster.brokers.iter().filter(|(id, broker)| {
                let has_topic =
                    broker.replicas.values().any(|it| uuid(it.topic) == removal.topic_id);
                has_topic && self.disks[id].presence == Presence::Inspected
            });
            let logs: Vec<_> = holders.map(|(id, _)| self.disks[id].log).collect();
            // A log that ends before the plan's metadata shows that its broker is stale.
            let is_stale = |log: &Log| matches!(log, Log::Whole | Log::Compacted | Log::Position);
            if !logs.is_empty() && (index < shown || index < self.base && logs.iter().all(is_stale))
            {
                let is_revived = outcome.partition(removal.topic_id.0[0], 0).is_some();
                assert!(!is_revived, "seed {}: {removal:?}; {:?}", self.seed, self.disks);
                left_on_disk += 1;
            }
        }
        left_on_disk
    }

    /// A topic has the last retention that any broker has applied, or none.
    fn check_retention(&self, outcome: &Outcome) {
        let intact =
            self.cluster.brokers.iter().filter(|(id, _)| self.disks[id].log != Log::Shortened);
        let applied = intact.map(|(_, it)| it.seen).max().unwrap_or(0);
        for record in self.cluster.metadata.get(self.base..applied).unwrap_or_default() {
            let MetadataRecord::Config(changed) = record else { continue };
            if changed.name != "retention.ms" {
                continue;
            }
            let Some(topic) =
                self.cluster.partitions.iter().find(|it| it.0.0 == changed.resource_name)
            else {
                continue;
            };
            let is_off = outcome.records.iter().any(|record| {
                matches!(record, MetadataRecord::Config(it)
                    if (&it.resource_name, &it.name) == (&changed.resource_name, &changed.name)
                        && matches!(it.value.as_deref(), Some("-1" | SUSPENDED_LIMIT)))
            });
            let is_planned = outcome.partition(topic.1.topic, 0).is_some();
            assert!(is_off || !is_planned, "seed {}: {changed:?} is lost", self.seed);
        }
    }

    /// Only a topic that has had tiered storage gets it, and only a doubtful disk raises the risk.
    /// Returns how the plan treats each replica with remote messages.
    fn check_tiering(&self, outcome: &Outcome, late: &[Risks]) -> Vec<&'static str> {
        let context = format!("seed {}: {:?}; {:?}", self.seed, outcome.plan.risks, self.disks);
        let all = late.iter().chain([&outcome.plan.risks]);
        let named: Vec<_> = all.filter_map(|it| it.0.get(&Kind::TieredTopics)).flatten().collect();
        let mut results = Vec::new();
        for (id, broker) in
            self.cluster.brokers.iter().filter(|it| self.disks[it.0].presence != Presence::Gone)
        {
            for (&(name, index), replica) in &broker.replicas {
                if outcome.partition(replica.topic, index).is_none() {
                    continue;
                }
                let is_on = outcome.records.contains(&config(
                    TOPIC_RESOURCE,
                    name,
                    "remote.storage.enable",
                    "true",
                ));
                let item = format!("{name}-{index} on broker {id}");
                let is_named = named.iter().any(|it| it.starts_with(&item));
                match self.cluster.tiered.get(&replica.topic) {
                    None => assert!(
                        !is_on && (!is_named || replica.has_start_entry),
                        "{item} was never tiered: {context}"
                    ),
                    Some(Some(since)) if replica.has_remote_messages && *since < broker.seen => {
                        assert!(is_on || is_named, "{item} loses remote messages: {context}");
                        results.push(match outcome.plan.tiered.iter().any(|it| it == name) {
                            true => "is tiered again",
                            false if is_on => "stays tiered",
                            false => "may be tiered",
                        });
                    }
                    Some(_) => {}
                }
            }
        }
        results
    }

    /// With an inventory of every broker, each warning is true.
    fn check_warnings(&self, outcome: &Outcome, was_asked: bool) {
        let context = format!("seed {}: {:?}; {:?}", self.seed, outcome.plan.risks, self.disks);
        let topics = outcome.records.iter().filter_map(|record| match record {
            MetadataRecord::Topic(it) => Some((it.name.as_str(), it.topic_id)),
            _ => None,
        });
        let topics: BTreeMap<_, _> = topics.collect();
        let mut expected = BTreeMap::<Kind, BTreeSet<String>>::new();
        let keys = ["a", "b"].into_iter().flat_map(|name| [(name, 0), (name, 1)]);
        for key in keys {
            let Some(&id) = topics.get(key.0) else { continue };
            let Some(new) = outcome.partition(id.0[0], key.1) else { continue };
            let name = format!("{}-{}", key.0, key.1);
            let leader = self.messages(leaders(new)[0], key, id).cloned().unwrap_or_default();
            let logs: Vec<_> =
                new.replicas.iter().filter_map(|it| self.messages(*it, key, id)).collect();
            let mut expect = |kind| expected.entry(kind).or_default().insert(name.clone());
            if logs.is_empty() {
                expect(Kind::EmptyPartitions);
            }
            if logs.iter().any(|log| !leader.starts_with(log)) {
                expect(Kind::TruncatedReplicas);
            }
            let is_unclean =
                outcome.risk(Kind::UncleanLeader).iter().any(|it| it.starts_with(&name));
            let is_doubtful = self.damaged.contains(&key) || !self.is_live(id);
            assert!(!is_unclean || is_doubtful, "{name} has a clean leader: {context}");
            // A broker that missed a reassignment does not become a replica again.
            let is_current = self.base == self.cluster.metadata.len();
            if self.is_tidy() && is_current && !is_doubtful {
                let replicas =
                    self.cluster.partitions[&key].replicas.iter().map(|id| i32::from(*id));
                assert!(replicas.eq(new.replicas.iter().copied()), "{name} is {new:?}: {context}");
            }
        }
        for kind in [Kind::EmptyPartitions, Kind::TruncatedReplicas] {
            let named = outcome.risk(kind).iter().map(|item| item[..3].to_owned()).collect();
            assert_eq!(expected.remove(&kind).unwrap_or_default(), named, "{kind:?}: {context}");
        }
        assert!(outcome.risk(Kind::UncheckedReplicas).is_empty(), "{context}");
        assert!(was_asked || outcome.risk(Kind::StrayReplicas).is_empty(), "{context}");
        if self.is_tidy() {
            let newest = self.disks.values().map(|it| it.records).max();
            let is_suspended = !outcome.plan.file.suspended().is_empty();
            assert!(!was_asked && (!is_suspended || newest > Some(self.base)), "{context}");
        }
    }
}

/// The replicas that can lead first.
fn leaders(new: &PartitionRecord) -> Vec<i32> {
    let eligible = new.eligible_leader_replicas.iter().chain(&new.last_known_elr);
    eligible.flatten().chain(&new.isr).copied().collect()
}

/// Checks this many histories, and returns how often each outcome occurred.
fn check(seeds: u64) -> BTreeMap<&'static str, usize> {
    let mut seen = BTreeMap::<&str, usize>::new();
    for seed in 0..seeds {
        let mut disaster = Disaster::generate(seed);
        let (outcome, was_asked) = disaster.plan();
        let install = |id: u8| disaster.site.install(&outcome.plan, id);
        let late: Vec<_> = disaster.brokers(Presence::Late).into_iter().map(install).collect();
        for (key, old) in &disaster.cluster.partitions {
            *seen.entry(disaster.check_messages(*key, old, &outcome, &late)).or_default() += 1;
        }
        let deleted = disaster.check_deleted_topics(&outcome);
        disaster.check_retention(&outcome);
        for result in disaster.check_tiering(&outcome, &late) {
            *seen.entry(result).or_default() += 1;
        }
        let is_complete = disaster.base == disaster.cluster.metadata.len();
        let is_named = !outcome.risk(Kind::LostMetadata).is_empty();
        assert!(is_complete || is_named, "seed {seed}: metadata is lost without a warning");
        if disaster.brokers(Presence::Inspected) == BROKERS {
            disaster.check_warnings(&outcome, was_asked);
        }
        for (what, count) in [
            ("stays deleted", deleted),
            ("is chosen", usize::from(was_asked)),
            ("is torn", disaster.cluster.torn_replicas),
            ("has an empty voter", usize::from(disaster.sources.contains(&3))),
        ] {
            *seen.entry(what).or_default() += count;
        }
    }
    seen
}

fn assert_every_outcome(mut seen: BTreeMap<&str, usize>) {
    // This outcome is too rare for a short run.
    seen.remove("is named by the plan");
    assert!(seen.values().filter(|it| **it > 0).count() == 11, "an outcome is missing: {seen:?}");
}

#[test]
fn a_plan_keeps_every_acknowledged_message_or_names_the_loss() {
    check(100);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_plan_keeps_every_acknowledged_message_or_names_the_loss_in_full() {
    assert_every_outcome(check(600));
}

#[test]
#[ignore = "takes minutes; run `cargo xtask histories`"]
fn the_same_holds_for_many_more_histories() {
    let seeds = 10_000;
    let seen = check(seeds);
    println!("\n{seeds} histories: {seen:?}");
    assert_every_outcome(seen);
}
