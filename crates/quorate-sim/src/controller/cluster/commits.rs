//! Replays newly committed records into the model, and checks each of them.

use std::rc::Rc;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_driver::CommittedBatch;
use quorate_wire::batch::batches;
use quorate_wire::metadata::MetadataRecord;

use super::Cluster;
use crate::controller::checkers::messages;
use crate::controller::checkers::records::{self, Change, Election};
use crate::controller::model::{Model, PartitionKey};
use crate::counters::Extra;
use crate::facts::Facts;

pub(super) fn data_batches(bytes: &Bytes) -> impl Iterator<Item = CommittedBatch> {
    batches(bytes.clone()).filter_map(|batch| CommittedBatch::new(batch.expect("a valid batch")))
}

impl Cluster {
    pub(super) fn replay_commits(&mut self, facts: &Facts) {
        let new = &facts.committed[self.replayed..];
        self.replayed = facts.committed.len();
        for batch in new.iter().flat_map(|(entry, _)| data_batches(&entry.bytes)) {
            for (offset, value) in batch.records() {
                let result = self.replay(facts.leader().unwrap_or(0), offset, value);
                let locate = |error| format!("the record at {offset}: {error}");
                self.verify(records::NAME, result.map_err(locate));
            }
        }
    }

    fn replay(&mut self, node: usize, offset: Offset, value: &[u8]) -> Result<(), String> {
        let decoded = MetadataRecord::decode(Bytes::copy_from_slice(value));
        let (record, _) = decoded.map_err(|error| error.to_string())?;
        self.note(node, || format!("committed at {offset}: {record:?}"));
        let before = &Rc::clone(self.timeline.latest());
        self.timeline.push(offset, &record).map_err(|error| format!("{error}: {record:?}"))?;
        let after = &Rc::clone(self.timeline.latest());
        let (brokers, admin, has_elr) = (&self.brokers, &self.admin, self.settings.has_elr);
        let result = Change { before, after, has_elr, brokers, admin }.check(&record);
        match record {
            MetadataRecord::RegisterBroker(it)
                if before.registration(it.broker_id, it.broker_epoch).is_none() =>
            {
                self.lose_unflushed(it.broker_id, after);
                after.partitions.keys().for_each(|key| self.check_messages(*key));
            }
            MetadataRecord::PartitionChange(it) => {
                self.on_partition_change((it.topic_id, it.partition_id), before, after);
            }
            MetadataRecord::BrokerRegistrationChange(it) if !it.log_dirs.is_empty() => {
                self.count(Extra::DirectoryFailed)
            }
            MetadataRecord::Topic(_) => self.count(Extra::TopicCreated),
            MetadataRecord::RemoveTopic(_) => self.count(Extra::TopicDeleted),
            _ => {}
        }
        result
    }

    fn on_partition_change(&mut self, key: PartitionKey, before: &Model, after: &Model) {
        let (old, new) = (&before.partitions[&key], &after.partitions[&key]);
        match Election::between(old, new) {
            Some(Election::Isr) => self.count(Extra::IsrElection),
            Some(Election::Elr) => self.count(Extra::ElrElection),
            Some(Election::LastKnownLeader) => self.count(Extra::LastKnownLeaderElection),
            Some(Election::Unclean) => {
                self.count(Extra::UncleanElection);
                self.messages.on_unclean_election(key, new);
            }
            None if records::replaces_isr(old, new) => self.messages.on_unclean_election(key, new),
            None => {}
        }
        match old.adding.first().filter(|_| !new.is_reassigning()) {
            Some(added) if new.replicas.contains(added) => self.count(Extra::ReassignmentCompleted),
            Some(_) => self.count(Extra::ReassignmentCancelled),
            None => {}
        }
        self.check_messages(key);
    }

    pub(super) fn check_messages(&mut self, key: PartitionKey) {
        let result = self.messages.check(key, self.timeline.latest(), &self.brokers);
        self.verify(messages::NAME, result);
    }
}
