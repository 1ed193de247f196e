//! The metadata image: the state that a sequence of metadata records leads to.

use std::collections::{BTreeMap, HashMap};

use anyhow::{Context, Result, ensure};
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord, PartitionRecord};

/// The `leader` of a partition change that keeps the leader.
pub(crate) const NO_LEADER_CHANGE: i32 = -2;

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

/// The partitions of each topic, by index.
#[derive(Debug, Default)]
pub(crate) struct Partitions(BTreeMap<Uuid, Vec<PartitionRecord>>);

impl Partitions {
    pub(crate) fn values(&self) -> impl Iterator<Item = &PartitionRecord> + Clone {
        self.0.values().flatten()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }
}

#[derive(Default)]
pub(crate) struct Image {
    pub(crate) features: BTreeMap<String, i16>,
    pub(crate) brokers: BTreeMap<i32, Broker>,
    /// Every change of a broker from unfenced to fenced.
    pub(crate) fencings: Vec<BrokerEvent>,
    pub(crate) topics: BTreeMap<String, Uuid>,
    names: HashMap<Uuid, String>,
    pub(crate) partitions: Partitions,
    /// The number of ACLs.
    pub(crate) acls: usize,
}

impl Image {
    /// Returns the partitions of a topic.
    pub(crate) fn topic(&self, name: &str) -> Vec<&PartitionRecord> {
        let partitions = self.topics.get(name).and_then(|id| self.partitions.0.get(id));
        partitions.into_iter().flatten().collect()
    }

    /// Looks up a broker's registration.
    pub(crate) fn broker(&self, id: i32) -> Result<&Broker> {
        self.brokers.get(&id).with_context(|| format!("broker {id} is not registered"))
    }

    /// Returns the finalized level of a feature.
    pub(crate) fn level(&self, feature: &str) -> i16 {
        self.features.get(feature).copied().unwrap_or(0)
    }

    /// Counts the ISRs that contain a broker.
    pub(crate) fn isrs_with(&self, broker: i32) -> usize {
        self.partitions.values().filter(|it| it.isr.contains(&broker)).count()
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

    /// Checks that only the `absent` broker was fenced since the last call.
    pub(crate) fn take_fencings(&mut self, absent: Option<i32>) -> Result<()> {
        let other = self.fencings.drain(..).find(|fencing| Some(fencing.broker) != absent);
        ensure!(other.is_none(), "a live broker was fenced: {other:?}");
        Ok(())
    }

    /// Checks that there are `count` partitions with three replicas and a leader, and that exactly
    /// the `absent` broker is missing from the ISRs. Returns the number of its replicas.
    pub(crate) fn check_partitions(&self, count: usize, absent: Option<i32>) -> Result<usize> {
        let mut affected = 0;
        for partition in self.partitions.values() {
            let PartitionRecord { replicas, isr, leader, .. } = partition;
            let missing = usize::from(absent.is_some_and(|id| replicas.contains(&id)));
            ensure!(
                (replicas.len(), isr.len()) == (3, 3 - missing)
                    && replicas.iter().all(|id| isr.contains(id) != (Some(*id) == absent))
                    && isr.contains(leader),
                "unexpected state while broker {absent:?} is absent: {partition:?}"
            );
            affected += missing;
        }
        let found = self.partitions.len();
        ensure!(found == count, "there are {found} partitions, expected {count}");
        Ok(affected)
    }

    pub(crate) fn replay(&mut self, offset: i64, record: MetadataRecord) -> Result<()> {
        match record {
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
                self.names.insert(topic.topic_id, topic.name);
                self.partitions.0.insert(topic.topic_id, Vec::new());
            }
            MetadataRecord::RemoveTopic(topic) => {
                self.topics.remove(&self.names.remove(&topic.topic_id).context("unknown topic")?);
                self.partitions.0.remove(&topic.topic_id);
            }
            MetadataRecord::Partition(new) => {
                let topic = self.partitions.0.get_mut(&new.topic_id).context("unknown topic")?;
                ensure!(usize::try_from(new.partition_id) == Ok(topic.len()), "unexpected {new:?}");
                topic.push(new);
            }
            MetadataRecord::PartitionChange(change) => {
                let topic = self.partitions.0.get_mut(&change.topic_id).context("unknown topic")?;
                let partition = topic.get_mut(usize::try_from(change.partition_id)?);
                merge(partition.context("unknown partition")?, change);
            }
            MetadataRecord::AccessControlEntry(_) => self.acls += 1,
            MetadataRecord::RemoveAccessControlEntry(_) => {
                self.acls = self.acls.checked_sub(1).context("unknown ACL")?;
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

/// Applies the fields that the checks read. Eligible replicas are not tracked.
fn merge(partition: &mut PartitionRecord, change: PartitionChangeRecord) {
    fn set<T>(field: &mut T, value: Option<T>) {
        if let Some(value) = value {
            *field = value;
        }
    }
    partition.partition_epoch += 1;
    if change.leader != NO_LEADER_CHANGE {
        partition.leader = change.leader;
        partition.leader_epoch += 1;
    }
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
        let mut image = Image::default();
        let register = RegisterBrokerRecord { broker_id: 1, broker_epoch: 5, ..Default::default() };
        image.replay(5, MetadataRecord::RegisterBroker(register)).expect("replay");
        for (offset, fenced) in [(6, -1), (10, 1), (11, 1)] {
            let change =
                BrokerRegistrationChangeRecord { broker_id: 1, fenced, ..Default::default() };
            image.replay(offset, MetadataRecord::BrokerRegistrationChange(change)).expect("replay");
        }
        let stop = |broker, epoch, offset| BrokerEvent { broker, epoch, offset };
        image.check_fencings(&[stop(1, 5, 10)]).expect("the broker was stopped");
        for wrong in [stop(2, 5, 10), stop(1, 4, 10), stop(1, 5, 11)] {
            assert!(image.check_fencings(&[wrong]).is_err(), "{wrong:?}");
            assert!(image.check_fencings(&[stop(1, 5, 10), wrong]).is_err(), "{wrong:?}");
        }
        assert!(image.take_fencings(Some(2)).is_err(), "another broker was fenced");
    }

    #[test]
    fn unfinished_work_fails_the_check() {
        let check = |isr: &[i32], leader, count, absent| {
            let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
            let partition = PartitionRecord { replicas, isr, leader, ..Default::default() };
            let partitions = Partitions([(Uuid::ZERO, vec![partition])].into());
            Image { partitions, ..Image::default() }.check_partitions(count, absent).ok()
        };
        assert_eq!(check(&[3, 1, 2], 1, 1, None), Some(0), "complete");
        assert_eq!(check(&[2, 3], 2, 1, Some(1)), Some(1), "fenced");
        assert_eq!(check(&[1, 2, 3], 1, 2, None), None, "a partition is missing");
        assert_eq!(check(&[1, 2, 3], 2, 1, Some(1)), None, "still in the ISR");
        assert_eq!(check(&[2, 3], 1, 1, Some(1)), None, "still the leader");
        assert_eq!(check(&[2, 3], 2, 1, None), None, "not back in the ISR");
    }
}
