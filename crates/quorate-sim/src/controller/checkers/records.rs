//! Every committed record replays, and keeps brokers and partitions valid. The rules hold after
//! each record, because a failover can end a long operation anywhere.

use quorate_wire::metadata::MetadataRecord;

use crate::controller::admin::Admin;
use crate::controller::broker::{Broker, broker_index};
use crate::controller::history::{Condition, History};
use crate::controller::model::{Model, NO_LEADER, Partition, PartitionKey};

pub(crate) const NAME: &str = "metadata-records";

/// The origin of a new partition leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    Isr,
    Elr,
    LastKnownLeader,
    Unclean,
}

impl Election {
    pub(crate) fn between(model: &Model, old: &Partition, new: &Partition) -> Option<Election> {
        // The same record can remove restarted brokers from the ELR.
        let is_abandoned = old.isr.is_empty() && new.elr.is_empty();
        Some(match new.leader {
            leader if leader == NO_LEADER || leader == old.leader => return None,
            leader if old.isr.contains(&leader) || is_handover(model, old, new) => Election::Isr,
            leader if old.elr.contains(&leader) => Election::Elr,
            leader if is_abandoned && old.last_known_elr == [leader] => Election::LastKnownLeader,
            _ => Election::Unclean,
        })
    }
}

/// Whether a record completes a reassignment that removes the leader, or replaces a demoted leader
/// that stays in sync. It can add the new leader to the ISR.
pub(crate) fn is_handover(model: &Model, old: &Partition, new: &Partition) -> bool {
    let is_removed = old.removing.contains(&old.leader) && !new.replicas.contains(&old.leader);
    let is_demoted = model.demoted.contains(&old.leader) && new.isr.contains(&old.leader);
    (is_removed || is_demoted) && !new.is_recovering
}

/// Whether a cancelled reassignment removes the whole ISR, and a replica that cannot lead yet takes
/// its place. That is an unclean election in advance.
pub(crate) fn replaces_isr(old: &Partition, new: &Partition) -> bool {
    new.leader == NO_LEADER
        && !new.isr.is_empty()
        && !old.isr.is_empty()
        && !old.isr.iter().any(|id| new.replicas.contains(id))
}

/// Checks the state after a batch. A change of the min ISR takes several records of one batch.
pub(crate) fn check_batch(model: &Model) -> Result<(), String> {
    let is_stale = |key: PartitionKey, it: &Partition| {
        !it.elr.is_empty() && it.leader != NO_LEADER && it.isr.len() >= model.min_isr(key)
    };
    match model.partitions.iter().find(|(key, state)| is_stale(**key, state)) {
        Some(found) => Err(format!("the ELR is kept while the high watermark can move: {found:?}")),
        None => Ok(()),
    }
}

/// The followers that the controller takes out of an ISR because of their broker's state. By the end
/// of the batch, the log must show that state, or the leader holds its high watermark for them.
pub(crate) fn evicted_followers(
    key: PartitionKey,
    old: &Partition,
    new: &Partition,
    brokers: &[Broker],
) -> Vec<i32> {
    let broker = |id| &brokers[broker_index(id)];
    if old.leader == NO_LEADER
        || old.leader_epoch != new.leader_epoch
        || broker(old.leader).proposals.contains(&(key, old.epoch))
    {
        return Vec::new();
    }
    let has_same_copy =
        |id| !broker(id).has_failed_directory && old.directory(id) == new.directory(id);
    old.isr.iter().copied().filter(|&id| !new.isr.contains(&id) && has_same_copy(id)).collect()
}

/// Whether a broker is in no ISR, except as the last member of a leaderless partition.
pub(crate) fn has_left_isrs(model: &Model, id: i32) -> bool {
    let mut own = model.partitions.values().filter(|it| it.isr.contains(&id));
    own.all(|it| it.isr == [id] && it.leader == NO_LEADER)
}

/// The effect of one record.
pub(crate) struct Change<'a> {
    pub(crate) before: &'a Model,
    pub(crate) after: &'a Model,
    pub(crate) history: &'a History,
    pub(crate) brokers: &'a [Broker],
    pub(crate) admin: &'a Admin,
    /// Whether a broker's condition, which the log does not show, can put it after a demoted one.
    pub(crate) has_conditions: bool,
}

pub(super) fn rule(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(violation) }
}

impl Change<'_> {
    pub(crate) fn check(&self, record: &MetadataRecord) -> Result<(), String> {
        match record {
            MetadataRecord::RegisterBroker(it) => self.broker(it.broker_id)?,
            MetadataRecord::BrokerRegistrationChange(it) => self.broker(it.broker_id)?,
            MetadataRecord::Partition(it) => self.partition((it.topic_id, it.partition_id))?,
            MetadataRecord::PartitionChange(it) => {
                self.partition((it.topic_id, it.partition_id))?
            }
            MetadataRecord::RemoveTopic(it) => {
                let name = &*self.before.topics[&it.topic_id].name;
                rule(self.admin.deletions.contains(name), "no client deleted the topic")?;
            }
            MetadataRecord::ProducerIds(it) => {
                let grows = it.next_producer_id > self.before.next_producer_id;
                rule(grows, "the next producer id does not grow")?;
            }
            _ => {}
        }
        Ok(())
    }

    fn broker(&self, id: i32) -> Result<(), String> {
        let new = &self.after.brokers[&id];
        match self.before.brokers.get(&id).filter(|old| old.incarnation == new.incarnation) {
            Some(old) => {
                rule(old.epoch == new.epoch, "an incarnation changes its epoch")?;
                let is_unfenced = old.is_fenced && !new.is_fenced;
                rule(
                    !is_unfenced || has_left_isrs(self.after, id),
                    "a broker is unfenced in an ISR",
                )?;
                let mut failed =
                    self.after.partitions.values().filter(|it| {
                        self.after.is_offline(it, id) && !self.before.is_offline(it, id)
                    });
                let have_left = failed.all(|it| !it.isr.contains(&id) || it.isr == [id]);
                rule(have_left, "a replica stays in the ISR when its directory fails")?;
            }
            None => {
                let grows = self.before.brokers.get(&id).is_none_or(|old| old.epoch < new.epoch);
                rule(grows, "the broker epoch does not grow")?;
                // Kafka derives the next epoch from the log end offset.
                rule(new.epoch <= new.offset.0, "the broker epoch is above the record's offset")?;
                rule(new.is_fenced, "a new incarnation is not fenced")?;
                rule(has_left_isrs(self.after, id), "a new incarnation inherits an ISR")?;
                let is_clean =
                    self.brokers[broker_index(id)].is_clean(new.incarnation, self.before);
                let is_eligible = self.after.partitions.values().any(|it| it.elr.contains(&id));
                rule(
                    is_clean || !is_eligible,
                    "a broker stays in an ELR after an unclean restart",
                )?;
            }
        }
        self.after.partitions.keys().try_for_each(|key| self.partition(*key))
    }

    fn leads_needlessly(&self, state: &Partition) -> bool {
        !self.has_conditions && self.after.should_hand_over(state)
    }

    fn partition(&self, key: PartitionKey) -> Result<(), String> {
        let (old, new) = (self.before.partitions.get(&key), &self.after.partitions[&key]);
        let result = self.state(old.map(|it| &**it), new).and_then(|()| match old {
            Some(old) => self.transition(key, old, new),
            None => {
                rule(!new.isr.is_empty(), "a new partition has no ISR")?;
                rule(!self.leads_needlessly(new), "a demoted broker leads a new partition")?;
                let is_active = new.isr.iter().all(|id| self.after.is_active(*id));
                rule(is_active, "a new partition has an inactive broker in its ISR")
            }
        });
        result.map_err(|violation| format!("{violation}: {key:?} was {old:?}, is {new:?}"))
    }

    fn state(&self, old: Option<&Partition>, state: &Partition) -> Result<(), &'static str> {
        let Partition { replicas, isr, elr, leader, .. } = state;
        let is_set = |ids: &[i32]| (0..ids.len()).all(|n| !ids[..n].contains(&ids[n]));
        rule(is_set(replicas) && is_set(isr) && is_set(elr), "a broker is listed twice")?;
        let is_registered = |id| self.after.brokers.contains_key(id);
        rule(replicas.iter().all(is_registered), "a replica is not registered")?;
        rule(*leader == NO_LEADER || isr.contains(leader), "the leader is not in the ISR")?;
        rule(!self.after.is_offline(state, *leader), "the leader is in a failed directory")?;
        let has_directories = [0, replicas.len()].contains(&state.directories.len());
        rule(has_directories, "the directories do not match the replicas")?;
        let mut moving = state.adding.iter().chain(&state.removing);
        rule(moving.all(|id| replicas.contains(id)), "a moving replica is not listed")?;
        let are_replicas = state.candidates().all(|id| replicas.contains(&id));
        rule(are_replicas, "the ISR or ELR is not within the replicas")?;
        rule(!elr.iter().any(|id| isr.contains(id)), "the ISR and the ELR overlap")?;
        if !self.after.has_used_elr {
            rule(elr.is_empty() && state.last_known_elr.is_empty(), "ELR is used but disabled")?;
        }
        // The partition can have lost its leader before the feature was enabled.
        let is_unchanged = old.is_some_and(|old| (old.leader, &old.isr) == (*leader, isr));
        let keeps_last_member =
            (!self.after.has_elr || is_unchanged) && isr.len() == 1 && *leader == NO_LEADER;
        let is_fenced = |id: &i32| self.after.brokers[id].is_fenced;
        rule(*leader == NO_LEADER || !is_fenced(leader), "a fenced broker leads")?;
        // A large removal fences first. The next change of the partition must remove the follower.
        let awaits_removal = is_unchanged && *leader != NO_LEADER;
        rule(
            keeps_last_member || awaits_removal || !isr.iter().any(is_fenced),
            "a fenced broker is in the ISR",
        )
    }

    fn reassignment(
        &self,
        key: PartitionKey,
        old: &Partition,
        new: &Partition,
    ) -> Result<(), &'static str> {
        if (&old.replicas, &old.adding, &old.removing)
            == (&new.replicas, &new.adding, &new.removing)
        {
            return Ok(());
        }
        let name = &self.after.topics[&key.0].name;
        let was_requested =
            |target| self.admin.reassignments.contains(&(name.to_string(), key.1, target));
        let target = new.replicas_without(&new.removing);
        let is_cancelled = target == old.replicas_without(&old.adding) && was_requested(None);
        let is_planned = self.before.moves.get(&key).is_some_and(|lists| lists.contains(&target));
        // A cancelled plan can leave a move running.
        let completes = old.is_reassigning() && new.replicas == old.replicas_without(&old.removing);
        rule(
            is_planned || completes || is_cancelled || was_requested(Some(target)),
            "no client requested these replicas",
        )?;

        let is_added = |id: &&i32| old.adding.contains(id) || !old.replicas.contains(id);
        let have_joined = new.replicas.iter().filter(is_added).all(|id| new.isr.contains(id));
        rule(new.is_reassigning() || have_joined, "a reassignment ends before it is in sync")?;
        let mut kept = old.replicas.iter().filter(|id| new.replicas.contains(id));
        let is_fenced =
            kept.clone().count() == old.replicas.len() || new.leader_epoch > old.leader_epoch;
        rule(is_fenced, "a replica is removed within a leader epoch")?;
        // AssignReplicasToDirs can complete a reassignment, and change a directory in that record.
        let is_own = |id| {
            new.directory(id).is_some_and(|it| self.brokers[broker_index(id)].has_formatted(it))
        };
        let are_kept = kept.all(|&id| old.directory(id) == new.directory(id) || is_own(id));
        rule(are_kept, "a replica loses its directory")
    }

    fn transition(
        &self,
        key: PartitionKey,
        old: &Partition,
        new: &Partition,
    ) -> Result<(), &'static str> {
        self.reassignment(key, old, new)?;
        let is_allowed = self.admin.allows_unclean_election(self.after, key);
        if replaces_isr(old, new) {
            return rule(is_allowed && !self.after.has_elr, "a cancellation replaces the ISR");
        }
        if !self.after.has_elr {
            rule(new.elr.iter().all(|id| old.elr.contains(id)), "the ELR grows but is disabled")?;
            let are_lost =
                old.isr.iter().all(|id| self.history.condition(key, *id) >= Condition::Missing);
            rule(!new.isr.is_empty() || are_lost, "the ISR is emptied, but its copy exists")?;
        }
        // When every copy has left its directory, the last candidate gets its place back. If it is
        // elected at once, the history already counts it as sound.
        let is_missing =
            |id: &i32| *id == new.leader || self.history.condition(key, *id) >= Condition::Missing;
        let is_restored = old.leader == NO_LEADER
            && old.directories != new.directories
            && new.isr.len() == 1
            && old.replicas.iter().all(is_missing);
        let may_be_member =
            |id: &i32| old.isr.contains(id) || self.after.is_active(*id) || is_restored;
        rule(new.isr.iter().all(may_be_member), "an inactive broker joins the ISR")?;
        let were_in_sync = new.elr.iter().all(|id| old.is_candidate(*id));
        rule(were_in_sync, "a replica joins the ELR from outside the ISR")?;
        if let Some(election) = Election::between(self.after, old, new) {
            rule(!self.leads_needlessly(new), "a demoted broker is elected needlessly")?;
            rule(self.after.is_active(new.leader), "an inactive broker is elected")?;
            let is_alone = new.isr == [new.leader];
            rule(election == Election::Isr || is_alone, "the ISR is kept but has no leader")?;
            rule(
                election != Election::Unclean || is_allowed || is_restored,
                "the leader is elected from outside the ISR and the ELR",
            )?;
            if matches!(election, Election::Unclean | Election::LastKnownLeader) {
                let is_last_member = is_restored && !self.after.has_elr;
                rule(
                    new.is_recovering || is_last_member,
                    "an unclean leader is not marked as recovering",
                )?;
                if is_allowed {
                    return Ok(());
                }
            }
        }
        // KIP-966: only faults can leave fewer candidates than the min ISR. A new min ISR clears the
        // ELR under a leader.
        let is_cleared = self.admin.has_reconfigured
            && new.leader != NO_LEADER
            && *new == Partition { elr: Vec::new(), epoch: new.epoch, ..old.clone() };
        let is_protected =
            self.after.has_elr && !is_cleared && new.candidates().count() < self.after.min_isr(key);
        let is_dropped = |id| {
            new.replicas.contains(&id)
                && !new.is_candidate(id)
                && self.history.condition(key, id) == Condition::Sound
        };
        rule(!is_protected || !old.candidates().any(is_dropped), "a replica is missing in the ELR")
    }
}
