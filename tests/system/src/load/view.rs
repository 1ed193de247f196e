//! The committed metadata, replayed from the log independently of either controller.

use std::collections::HashMap;

use anyhow::{Context, Result, ensure};
use quorate_wire::Uuid;
use quorate_wire::metadata::MetadataRecord;

pub(super) const NO_LEADER_CHANGE: i32 = -2;

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) epoch: i32,
}

#[derive(Default)]
pub(super) struct View {
    pub(super) topics: HashMap<Uuid, Vec<Partition>>,
    pub(super) acls: usize,
    /// The brokers of the fencing records since the last check.
    pub(super) fencings: Vec<i32>,
}

impl View {
    pub(super) fn clear(&mut self) {
        self.topics.clear();
        self.acls = 0;
    }

    /// Counts the ISRs that contain a broker.
    pub(super) fn isrs_with(&self, broker: i32) -> usize {
        self.topics.values().flatten().filter(|it| it.isr.contains(&broker)).count()
    }

    pub(super) fn apply(&mut self, record: MetadataRecord) -> Result<()> {
        match record {
            MetadataRecord::Topic(topic) => _ = self.topics.insert(topic.topic_id, Vec::new()),
            MetadataRecord::RemoveTopic(topic) => _ = self.topics.remove(&topic.topic_id),
            MetadataRecord::Partition(new) => {
                let topic = self.topics.get_mut(&new.topic_id).context("unknown topic")?;
                ensure!(usize::try_from(new.partition_id) == Ok(topic.len()), "unexpected {new:?}");
                topic.push(Partition {
                    replicas: new.replicas,
                    isr: new.isr,
                    leader: new.leader,
                    leader_epoch: new.leader_epoch,
                    epoch: new.partition_epoch,
                });
            }
            MetadataRecord::PartitionChange(change) => {
                let topic = self.topics.get_mut(&change.topic_id).context("unknown topic")?;
                let partition = topic.get_mut(usize::try_from(change.partition_id)?);
                let partition = partition.context("unknown partition")?;
                partition.epoch += 1;
                if change.leader != NO_LEADER_CHANGE {
                    partition.leader = change.leader;
                    partition.leader_epoch += 1;
                }
                if let Some(isr) = change.isr {
                    partition.isr = isr;
                }
            }
            MetadataRecord::BrokerRegistrationChange(change) if change.fenced == 1 => {
                self.fencings.push(change.broker_id);
            }
            MetadataRecord::AccessControlEntry(_) => self.acls += 1,
            _ => {}
        }
        Ok(())
    }

    /// Checks that there are `count` partitions with three replicas and a leader, and that exactly
    /// the `absent` broker is missing from the ISRs. Returns the number of its replicas.
    pub(super) fn check(&mut self, count: usize, absent: Option<i32>) -> Result<usize> {
        for id in self.fencings.drain(..) {
            ensure!(Some(id) == absent, "live broker {id} was fenced");
        }
        let (mut found, mut affected) = (0, 0);
        for partition in self.topics.values().flatten() {
            let Partition { replicas, isr, leader, .. } = partition;
            let missing = usize::from(absent.is_some_and(|id| replicas.contains(&id)));
            ensure!(
                (replicas.len(), isr.len()) == (3, 3 - missing)
                    && replicas.iter().all(|id| isr.contains(id) != (Some(*id) == absent))
                    && isr.contains(leader),
                "unexpected state while broker {absent:?} is absent: {partition:?}"
            );
            found += 1;
            affected += missing;
        }
        ensure!(found == count, "the log has {found} partitions, expected {count}");
        Ok(affected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(isr: &[i32], leader: i32) -> View {
        let (replicas, isr) = (vec![1, 2, 3], isr.to_vec());
        let partition = Partition { replicas, isr, leader, leader_epoch: 0, epoch: 0 };
        View { topics: [(Uuid::ZERO, vec![partition])].into(), ..View::default() }
    }

    #[test]
    fn unfinished_work_fails_the_check() {
        assert_eq!(view(&[3, 1, 2], 1).check(1, None).expect("complete"), 0);
        assert_eq!(view(&[2, 3], 2).check(1, Some(1)).expect("fenced"), 1);
        assert!(view(&[1, 2, 3], 1).check(2, None).is_err(), "a partition is missing");
        assert!(view(&[1, 2, 3], 2).check(1, Some(1)).is_err(), "still in the ISR");
        assert!(view(&[2, 3], 1).check(1, Some(1)).is_err(), "still the leader");
        assert!(view(&[2, 3], 2).check(1, None).is_err(), "not back in the ISR");
        let mut fenced = View { fencings: vec![7], ..view(&[2, 3], 2) };
        assert!(fenced.check(1, Some(1)).is_err(), "another broker was fenced");
    }
}
