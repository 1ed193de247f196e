//! The committed metadata log, replayed without `quorate-metadata` so that a bug there cannot hide.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use quorate_testkit::logs::{Log, decode};
use quorate_testkit::{ProcessCluster, TIMEOUT, wait_for};
use quorate_wire::Uuid;
use quorate_wire::batch::{Batch, control_records};
use quorate_wire::control::ControlRecord;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord, PartitionRecord};

/// A committed metadata record.
pub(crate) struct Entry {
    pub(crate) offset: i64,
    /// The controller that appended the record.
    pub(crate) leader: i32,
    pub(crate) version: i16,
    pub(crate) record: MetadataRecord,
}

/// A broker's registration.
pub(crate) struct Broker {
    pub(crate) epoch: i64,
    pub(crate) fenced: bool,
    pub(crate) directories: Vec<Uuid>,
}

/// A point in the log at which one incarnation of a broker was fenced or stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BrokerEvent {
    pub(crate) broker: i32,
    pub(crate) epoch: i64,
    pub(crate) offset: i64,
}

/// The log from offset 0, and the state that it leads to.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) end: i64,
    pub(crate) entries: Vec<Entry>,
    /// The leader of each epoch that committed a record, in order.
    pub(crate) leaders: Vec<i32>,
    pub(crate) features: BTreeMap<String, i16>,
    pub(crate) brokers: BTreeMap<i32, Broker>,
    /// Every change of a broker from unfenced to fenced.
    pub(crate) fencings: Vec<BrokerEvent>,
    pub(crate) topics: BTreeMap<String, Uuid>,
    pub(crate) partitions: BTreeMap<(Uuid, i32), PartitionRecord>,
}

impl History {
    /// Reads the records that were committed since the last call from the leader's disk.
    pub(crate) fn update(&mut self, cluster: &mut ProcessCluster) -> Result<&History> {
        let now = cluster.wait_for_leader(0)?;
        if now.high_watermark <= self.end {
            return Ok(self);
        }
        let log_dir = cluster.node(now.leader)?.log_dir();
        // The followers can commit a batch before the leader has written it.
        wait_for("the leader's log to reach its high watermark", TIMEOUT, || {
            for batch in Log::load(&log_dir)?.intact_batches() {
                if batch.base_offset() == self.end && batch.end_offset() <= now.high_watermark {
                    let offset = self.end;
                    self.append(&batch).with_context(|| format!("the batch at {offset}"))?;
                }
            }
            Ok((self.end >= now.high_watermark).then_some(()))
        })?;
        Ok(self)
    }

    /// Waits until the committed state satisfies a condition.
    pub(crate) fn wait(
        &mut self,
        cluster: &mut ProcessCluster,
        what: &str,
        mut condition: impl FnMut(&History) -> bool,
    ) -> Result<()> {
        wait_for(what, TIMEOUT, || Ok(condition(self.update(cluster)?).then_some(())))
    }

    /// Returns the partitions of a topic.
    pub(crate) fn topic(&self, name: &str) -> Vec<&PartitionRecord> {
        let id = self.topics.get(name);
        self.partitions.values().filter(|partition| Some(&partition.topic_id) == id).collect()
    }

    /// Looks up a broker's registration.
    pub(crate) fn broker(&self, id: i32) -> Result<&Broker> {
        self.brokers.get(&id).with_context(|| format!("broker {id} is not registered"))
    }

    /// Returns the event for a broker that is about to be stopped.
    pub(crate) fn stop_of(&self, broker: i32) -> Result<BrokerEvent> {
        Ok(BrokerEvent { broker, epoch: self.broker(broker)?.epoch, offset: self.end })
    }

    /// Returns the finalized level of a feature.
    pub(crate) fn level(&self, feature: &str) -> i16 {
        self.features.get(feature).copied().unwrap_or(0)
    }

    /// Tells whether every replica of every partition is in sync.
    pub(crate) fn is_in_sync(&self) -> bool {
        self.partitions.values().all(|partition| partition.isr.len() == partition.replicas.len())
    }

    /// Checks that each stopped broker was fenced once after its stop, and no other broker ever.
    pub(crate) fn check_fencings(&self, stops: &[BrokerEvent]) -> Result<()> {
        let mut stops = stops.to_vec();
        for fencing in &self.fencings {
            let cause = stops.iter().position(|stop| {
                (stop.broker, stop.epoch) == (fencing.broker, fencing.epoch)
                    && stop.offset <= fencing.offset
            });
            stops.remove(cause.with_context(|| format!("a live broker was fenced: {fencing:?}"))?);
        }
        ensure!(stops.is_empty(), "stopped brokers were not fenced: {stops:?}");
        Ok(())
    }

    fn append(&mut self, batch: &Batch) -> Result<()> {
        if batch.is_control() {
            for (_, record) in control_records(batch)? {
                if let ControlRecord::LeaderChange(change) = record {
                    self.leaders.push(change.leader_id);
                }
            }
        }
        let leader = *self.leaders.last().context("the log does not start with a leader change")?;
        for (offset, (record, version)) in (self.end..).zip(decode(batch)?) {
            self.replay(offset, &record)?;
            self.entries.push(Entry { offset, leader, version, record });
        }
        self.end = batch.end_offset();
        Ok(())
    }

    fn replay(&mut self, offset: i64, record: &MetadataRecord) -> Result<()> {
        match record.clone() {
            MetadataRecord::FeatureLevel(feature) => {
                self.features.insert(feature.name, feature.feature_level);
            }
            MetadataRecord::RegisterBroker(new) => {
                self.set_fenced(new.broker_id, new.fenced, offset);
                let broker = Broker {
                    epoch: new.broker_epoch,
                    fenced: new.fenced,
                    directories: new.log_dirs,
                };
                self.brokers.insert(new.broker_id, broker);
            }
            MetadataRecord::BrokerRegistrationChange(change) => {
                let broker = self.brokers.get_mut(&change.broker_id).context("unknown broker")?;
                if !change.log_dirs.is_empty() {
                    broker.directories = change.log_dirs;
                }
                if change.fenced != 0 {
                    self.set_fenced(change.broker_id, change.fenced == 1, offset);
                }
            }
            MetadataRecord::FenceBroker(broker) => self.set_fenced(broker.id, true, offset),
            MetadataRecord::UnfenceBroker(broker) => self.set_fenced(broker.id, false, offset),
            MetadataRecord::Topic(topic) => {
                let earlier = self.topics.insert(topic.name.clone(), topic.topic_id);
                ensure!(earlier.is_none(), "topic {} was created twice", topic.name);
            }
            MetadataRecord::RemoveTopic(topic) => {
                self.topics.retain(|_, id| *id != topic.topic_id);
                self.partitions.retain(|(id, _), _| *id != topic.topic_id);
            }
            MetadataRecord::Partition(partition) => {
                self.partitions.insert((partition.topic_id, partition.partition_id), partition);
            }
            MetadataRecord::PartitionChange(change) => {
                let partition = self.partitions.get_mut(&(change.topic_id, change.partition_id));
                merge(partition.context("unknown partition")?, change);
            }
            _ => {}
        }
        Ok(())
    }

    fn set_fenced(&mut self, id: i32, fenced: bool, offset: i64) {
        let Some(broker) = self.brokers.get_mut(&id) else { return };
        if fenced && !broker.fenced {
            self.fencings.push(BrokerEvent { broker: id, epoch: broker.epoch, offset });
        }
        broker.fenced = fenced;
    }
}

/// Applies the fields that the checks read. Epochs and eligible replicas are not tracked.
fn merge(partition: &mut PartitionRecord, change: PartitionChangeRecord) {
    fn set<T>(field: &mut T, value: Option<T>) {
        if let Some(value) = value {
            *field = value;
        }
    }
    set(&mut partition.leader, (change.leader != -2).then_some(change.leader));
    set(&mut partition.isr, change.isr);
    set(&mut partition.replicas, change.replicas);
    set(&mut partition.directories, change.directories);
}

#[cfg(test)]
mod tests {
    use quorate_wire::metadata::{BrokerRegistrationChangeRecord, RegisterBrokerRecord};

    use super::*;

    #[test]
    fn only_an_earlier_stop_of_the_same_incarnation_explains_a_fencing() {
        let mut history = History::default();
        let register = RegisterBrokerRecord { broker_id: 1, broker_epoch: 5, ..Default::default() };
        history.replay(5, &MetadataRecord::RegisterBroker(register)).expect("replay");
        for (offset, fenced) in [(6, -1), (10, 1), (11, 1)] {
            let change =
                BrokerRegistrationChangeRecord { broker_id: 1, fenced, ..Default::default() };
            history
                .replay(offset, &MetadataRecord::BrokerRegistrationChange(change))
                .expect("replay");
        }
        let stop = |broker, epoch, offset| BrokerEvent { broker, epoch, offset };
        history.check_fencings(&[stop(1, 5, 10)]).expect("the broker was stopped");
        for wrong in [stop(2, 5, 10), stop(1, 4, 10), stop(1, 5, 11)] {
            assert!(history.check_fencings(&[wrong]).is_err(), "{wrong:?}");
            assert!(history.check_fencings(&[stop(1, 5, 10), wrong]).is_err(), "{wrong:?}");
        }
    }
}
