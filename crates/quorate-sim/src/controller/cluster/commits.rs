//! Replays newly committed records into the model, and checks each of them.

use std::rc::Rc;

use bytes::Bytes;
use quorate_core::Offset;
use quorate_driver::CommittedBatch;
use quorate_wire::batch::batches;
use quorate_wire::metadata::MetadataRecord;

use super::Cluster;
use crate::controller::broker::broker_index;
use crate::controller::checkers::records::{self, Change, Election};
use crate::controller::checkers::{lost_copies, messages, moves};
use crate::controller::history::Condition;
use crate::controller::model::{BROKEN_LINKS, Model, NO_LEADER, PartitionKey};
use crate::controller::plans::{PLAN, STATE};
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
            if let Some(run) = &mut self.incidents {
                run.on_batch(&batch);
            }
            for (offset, value) in batch.records() {
                let result = self.replay(facts.leader().unwrap_or(0), offset, value);
                let locate = |error| format!("the record at {offset}: {error}");
                self.verify(records::NAME, result.map_err(locate));
            }
            if let Some(run) = &mut self.incidents {
                run.end_cured_harms(self.now, self.timeline.latest());
            }
            self.verify(records::NAME, records::check_batch(self.timeline.latest()));
            if let Some(id) = self.evicted.pop() {
                let error = format!("follower {id} leaves an ISR in a batch before its fencing");
                self.verify(records::NAME, Err(error));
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
        self.on_record(&record, before, after);
        self.with_run(|cluster, run| cluster.note_record(run, &record, before, after));
        if let Some(receivers) = &mut self.receivers {
            receivers.on_commit(self.now);
        }
        self.check_failover(offset, &record, [before, after])?;
        self.evicted.retain(|id| after.is_active(*id));
        let (brokers, admin, history) = (&self.brokers, &self.admin, &self.history);
        let has_conditions = match &self.incidents {
            Some(run) => run.ranks_candidates(),
            None => self.settings.ranks_candidates(),
        };
        let change = Change { before, after, history, brokers, admin, has_conditions };
        let (result, planned) = (change.check(&record), change.check_moves(&record));
        self.verify(moves::NAME, planned);
        match record {
            MetadataRecord::PartitionChange(it) => {
                self.verify(
                    moves::NAME,
                    self.check_writes((it.topic_id, it.partition_id), before, after),
                );
                let result = self.check_receivers((it.topic_id, it.partition_id), before, after);
                self.verify(moves::NAME, result);
                self.check_messages((it.topic_id, it.partition_id))
            }
            MetadataRecord::RegisterBroker(_) => {
                after.partitions.keys().for_each(|key| self.check_messages(*key))
            }
            _ => {}
        }
        result
    }

    /// Applies the losses that a record reveals, and adds the record to the history.
    fn on_record(&mut self, record: &MetadataRecord, before: &Model, after: &Model) {
        match record {
            MetadataRecord::RegisterBroker(it)
                if before.registration(it.broker_id, it.broker_epoch).is_none() =>
            {
                let id = it.broker_id;
                let is_clean = self.brokers[broker_index(id)].is_clean(it.incarnation_id, before);
                self.history.on_registration(before, id, is_clean, &it.log_dirs);
                if self.settings.has_directories() {
                    self.lose_directories(id, after);
                }
                self.lose_unflushed(id, after);
            }
            MetadataRecord::Partition(it) => {
                let key = (it.topic_id, it.partition_id);
                self.history.on_partition(key, before, after, &self.brokers);
            }
            MetadataRecord::PartitionChange(it) => {
                let key = (it.topic_id, it.partition_id);
                self.on_partition_change(key, before, after);
                self.history.on_partition(key, before, after, &self.brokers);
            }
            MetadataRecord::Config(_) if before.default_min_isr != after.default_min_isr => {
                self.count(Extra::MinIsrChanged);
            }
            MetadataRecord::Config(_) if before.demoted.len() < after.demoted.len() => {
                self.count(Extra::Demoted);
            }
            MetadataRecord::Config(it) if it.name == BROKEN_LINKS => {
                self.on_broken_links(it.value.is_some());
            }
            MetadataRecord::Config(it)
                if it.name == PLAN && before.plan_configs != after.plan_configs =>
            {
                self.count(match &it.value {
                    Some(text) if text.contains("kind=heal") => Extra::HealingStarted,
                    Some(_) => Extra::PlanStored,
                    None if before.plan_configs[STATE] == "cancelled" => Extra::PlanCancelled,
                    None => Extra::PlanFinished,
                })
            }
            MetadataRecord::FeatureLevel(_)
                if before.has_elr != after.has_elr && !before.brokers.is_empty() =>
            {
                self.count(if after.has_elr { Extra::ElrEnabled } else { Extra::ElrDisabled });
            }
            MetadataRecord::BrokerRegistrationChange(it) if !it.log_dirs.is_empty() => {
                self.count(Extra::DirectoryFailed)
            }
            MetadataRecord::Topic(_) => self.count(Extra::TopicCreated),
            MetadataRecord::RemoveTopic(it) => {
                self.history.on_deleted(it.topic_id);
                self.count(Extra::TopicDeleted);
            }
            _ => {}
        }
    }

    fn on_partition_change(&mut self, key: PartitionKey, before: &Model, after: &Model) {
        let (old, new) = (&before.partitions[&key], &after.partitions[&key]);
        self.evicted.extend(records::evicted_followers(key, old, new, &self.brokers));
        let election = Election::between(after, old, new);
        if election.is_some()
            && after.demoted.contains(&old.leader)
            && new.isr.contains(&old.leader)
        {
            self.count(Extra::DemotedHandover);
        }
        // In a handover, the old leader has seen the replica catch up with a new copy.
        let is_gone = self.history.condition(key, new.leader) == Condition::Gone;
        if election.is_some() && is_gone && !records::is_handover(after, old, new) {
            let result = match self.admin.allows_unclean_election(after, key) {
                true => Ok(()),
                false => lost_copies::check(key, old, new, &self.brokers),
            };
            if result.is_ok() {
                self.give_up_messages(key, after);
            }
            self.verify(lost_copies::NAME, result);
        }
        match election {
            Some(Election::Isr) => self.count(Extra::IsrElection),
            Some(Election::Elr) => self.count(Extra::ElrElection),
            Some(Election::LastKnownLeader) => self.count(Extra::LastKnownLeaderElection),
            Some(Election::Unclean) => {
                self.count(Extra::UncleanElection);
                self.give_up_messages(key, after);
            }
            None if records::replaces_isr(old, new) => self.give_up_messages(key, after),
            None => {}
        }
        if let Some([from, _]) = before.moves.get(&key)
            && old.is_reassigning()
            && !new.is_reassigning()
        {
            self.count(if new.replicas == *from { Extra::MoveReverted } else { Extra::MoveDone });
        }
        match old.adding.first().filter(|_| !new.is_reassigning()) {
            Some(added) if new.replicas.contains(added) => self.count(Extra::ReassignmentCompleted),
            Some(_) => self.count(Extra::ReassignmentCancelled),
            None => {}
        }
    }

    /// Counts the acknowledged messages that a new leader lacks, unless its election may be unclean.
    fn give_up_messages(&mut self, key: PartitionKey, model: &Model) {
        let state = &model.partitions[&key];
        let messages = self.messages.on_unclean_election(key, state);
        if state.leader == NO_LEADER || self.admin.allows_unclean_election(model, key) {
            return;
        }
        let replica = self.brokers[broker_index(state.leader)].replicas.get(&key);
        let kept = messages.iter().filter(|message| replica.is_some_and(|own| own.holds(message)));
        self.lost_messages += messages.len() - kept.count();
    }

    pub(super) fn check_messages(&mut self, key: PartitionKey) {
        let result = self.messages.check(key, self.timeline.latest(), &self.history, &self.brokers);
        self.verify(messages::NAME, result);
    }
}
