//! Builds partition change records from the latest state and the broker removals in progress.

mod ordinary;

use std::cell::Cell;
use std::hint::black_box;

use quorate_maintenance::leaders::{Choice, LogRecords, Reason, Standing};
use quorate_maintenance::plans;
use quorate_maintenance::replicas::{LOST, UNASSIGNED_DIRECTORY, is_online, is_unknown};
use quorate_metadata::{Broker, Partition, PartitionId, PartitionSet, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};
use tracing::warn;

use super::change::{Change, Rules};
use super::reassignments::{Assignment, without};
use crate::brokers::{Floor, Removals};
use crate::configs;
use crate::topics::placement::default_directory;
use crate::turn::Turn;

/// The changes that an operation requests, beyond those that broker availability requires.
#[derive(Clone, Copy, Default)]
pub(super) struct Target<'a> {
    pub isr: Option<&'a [i32]>,
    pub recovery_state: Option<i8>,
    /// A replica and its new directory.
    pub directory: Option<(i32, Uuid)>,
    /// The replica that becomes the last candidate again, because no other copy can return.
    pub last_candidate: Option<i32>,
    pub assignment: Option<&'a Assignment>,
    /// Without one, the topic's `unclean.leader.election.enable` decides who can become the leader.
    pub election: Option<Reason>,
}

/// An updater remembers this many brokers, each in the slot that its id selects.
const BROKER_SLOTS: usize = 32;

/// The result of looking up a broker id.
#[derive(Clone, Copy)]
struct Replica<'t> {
    id: i32,
    broker: Option<&'t Broker>,
    /// It is available if the broker is active, whatever its directories.
    standing: Standing,
    is_unregistering: bool,
    has_failed_directories: bool,
    renames_directories: bool,
    /// The directories of a registration in progress, if any.
    next_directories: &'t [Uuid],
}

/// Collects the records of one step. They are not replayed yet, so change each partition once.
pub(crate) struct Updater<'t, 'a, 'b> {
    turn: &'t Turn<'a, 'b>,
    removals: &'t Removals,
    /// A broker whose unfencing record will precede these records.
    unfenced: Option<i32>,
    /// A broker whose fencing record, if it needs one, will share a batch with these records.
    fenced: Option<i32>,
    /// The brokers whose early fencing ends if it would take a partition below its floor.
    suspects: Vec<(i32, Floor)>,
    /// The rules of the most recent topic.
    rules: Option<(Uuid, Rules)>,
    /// The rules of topics without configs.
    inherited_rules: Option<Rules>,
    /// A partition needs about eight lookups, and its neighbors use the same brokers.
    replicas: [Cell<Option<Replica<'t>>>; BROKER_SLOTS],
    records: LogRecords,
    /// The partitions whose leaders must wait for a replica that has just joined the ISR.
    pub(super) deferred: Vec<PartitionId>,
}

impl<'t, 'a, 'b> Updater<'t, 'a, 'b> {
    pub(crate) fn new(turn: &'t Turn<'a, 'b>, removals: &'t Removals) -> Self {
        Updater {
            turn,
            removals,
            unfenced: None,
            fenced: None,
            suspects: removals.suspects(turn.latest()),
            rules: None,
            inherited_rules: None,
            replicas: Default::default(),
            records: LogRecords::default(),
            deferred: Vec::new(),
        }
    }

    pub(super) fn with_unfenced(self, broker: i32) -> Self {
        Updater { unfenced: Some(broker), ..self }
    }

    pub(crate) fn with_fenced(self, broker: i32) -> Self {
        Updater { fenced: Some(broker), ..self }
    }

    pub(crate) fn into_records(self) -> LogRecords {
        self.records
    }

    /// Updates the ISR, ELR and leader of one step's worth of partitions. Returns the last one
    /// visited if more remain.
    pub(crate) fn update<'p>(
        &mut self,
        mut partitions: impl Iterator<Item = Partition<'p>>,
    ) -> Option<PartitionId> {
        let limit = self.turn.config().step_partitions.max(1);
        let step: Vec<_> = partitions.by_ref().take(limit).collect();
        // The cache misses of a short loop overlap. Between changes, each would be waited for.
        step.iter().for_each(|partition| _ = black_box(partition.directories().last()));
        self.records.reserve(step.len());
        self.turn.cx.spend(step.len());
        for &partition in &step {
            self.follow_brokers(partition);
        }
        partitions.next().and(step.last().map(Partition::id))
    }

    /// Updates all the partitions, or none if there are more than `limit`. Returns whether it did.
    pub(crate) fn update_at_most<'p>(
        &mut self,
        limit: usize,
        mut partitions: impl Iterator<Item = Partition<'p>>,
    ) -> bool {
        let all: Vec<_> = partitions.by_ref().take(limit).collect();
        let fits = partitions.next().is_none();
        if fits {
            self.turn.cx.spend(all.len());
            all.into_iter().for_each(|partition| self.follow_brokers(partition));
        }
        fits
    }

    /// Like [`update`](Self::update), for the partitions that a broker leads.
    pub(crate) fn move_leaderships(
        &mut self,
        broker: i32,
        after: Option<PartitionId>,
    ) -> Option<PartitionId> {
        let latest = self.turn.latest();
        if latest.leader_count(broker) == 0 {
            return None;
        }
        let (limit, mut last) = (self.turn.config().step_partitions.max(1), None);
        let mut rest = latest.partitions_in(PartitionSet::Isr(broker), after);
        // Skipping a partition is cheap, so a step looks at more of them to fill its batch.
        let seen = rest.by_ref().take(limit.saturating_mul(4)).inspect(|it| last = Some(it.id()));
        self.update(seen.filter(|it| it.leader() == broker).take(limit));
        rest.next().and(last)
    }

    /// Adds and returns the record that moves a partition to the target, if anything changes.
    pub(super) fn change(
        &mut self,
        partition: Partition<'_>,
        target: Target<'_>,
    ) -> Option<&PartitionChangeRecord> {
        let count = self.records.len();
        self.elect_and_change(partition, target);
        match self.records.get(count) {
            Some(MetadataRecord::PartitionChange(record)) => Some(record),
            _ => None,
        }
    }

    /// Like [`Updater::change`], and returns the result of the election.
    pub(super) fn elect_and_change(
        &mut self,
        partition: Partition<'_>,
        target: Target<'_>,
    ) -> Choice {
        let id = partition.id();
        let rules = self.rules(id.topic);
        let mut reason = target.election.unwrap_or_else(|| {
            let mut complete = partition.isr().iter().chain(partition.elr());
            let allows_unclean = rules.allows_unclean
                && (target.assignment.is_some()
                    || !complete.any(|id| self.removals.may_return.contains(id)));
            Reason::Change { allows_unclean }
        });
        let mut change = Change::new(partition, rules);
        if let Some(assignment) = target.assignment {
            change.assignment.clone_from(assignment);
        }
        let recorded = |replica| {
            let default = || default_directory(self.broker(replica));
            partition.directory_of(replica).unwrap_or_else(default)
        };
        // The new id of a renamed directory would count as lost until the registration is written,
        // which a failover can delay. The broker reports that id once it runs.
        let directory = |replica| match target.directory {
            Some((moved, directory)) if moved == replica => directory,
            _ if self.is_renamed(replica, || recorded(replica)) => UNASSIGNED_DIRECTORY,
            _ => recorded(replica),
        };
        let emptied =
            target.directory.and_then(|(id, to)| self.is_emptied(partition, id, to).then_some(id));
        let is_lost = |id| emptied == Some(id) || self.is_lost(id, directory(id));
        let is_intact = |id| !is_lost(id) && !self.may_lack_messages(id, directory(id));
        let isr = target.isr.unwrap_or(partition.isr());
        // Evidence can be false, so an early fencing never takes a partition below its floor.
        let mut kept = Vec::new();
        for &(id, floor) in &self.suspects {
            let is_alive = |id: i32| self.is_available(id, directory(id)) && !self.may_be_dead(id);
            let others = isr.iter().filter(|&&id| is_alive(id)).count();
            let is_needed = match floor {
                Floor::MinIsr => others < rules.min_isr.min(partition.replicas().len()),
                Floor::OneReplica => others == 0 && isr.contains(&id) && !is_lost(id),
            };
            if is_needed && change.assignment.replicas.contains(&id) {
                kept.push(id);
            }
        }
        kept.iter().for_each(|&id| self.removals.keep(id));
        let is_available =
            |id| self.is_available(id, directory(id)) || (kept.contains(&id) && !is_lost(id));

        change.set_isr(isr.to_vec());
        change.recovery_state = target.recovery_state.unwrap_or(change.recovery_state);

        // The last replicas to leave stay electable, so those that may have lost data go first.
        // The others go in the same order in every partition, so that all partitions wait for the
        // same brokers. They leave one by one: a Java leader relies on an ELR of at most one
        // replica when the minimum ISR size is one.
        let mut leaving = change.isr.clone();
        leaving.retain(|&replica| !is_available(replica) || emptied == Some(replica));
        leaving.sort_by_key(|&id| (!is_lost(id), is_intact(id), self.removals.order(id)));
        let leader = partition.leader();
        let has_leader = isr.contains(&leader) && !leaving.contains(&leader);
        // A leader would keep its high watermark back for a follower that leaves before its fencing.
        // A new leader does not know that follower. The broker's removal visits the partition later.
        let leaves_later = |id: i32| {
            let reports_loss = target.directory.is_some_and(|it| it.0 == id) && is_lost(id);
            has_leader && self.awaits_fencing(id) && !reports_loss
        };
        for &replica in leaving.iter().filter(|&&id| !leaves_later(id)) {
            change.remove_from_isr(replica, is_intact(replica));
        }

        let demoted = &self.removals.demoted;
        let defers = (demoted.contains(&leader) || partition.is_reassigning())
            && partition.isr().len() < self.possible_min_isr(partition, rules)
            && isr.iter().any(|id| !partition.isr().contains(id));
        let is_catching_up = has_leader && (defers || self.removals.catching_up.contains(&id));
        let delays_move = is_catching_up && change.assignment.removing.contains(&leader);
        let have_left = !change.isr.iter().any(|replica| leaving.contains(replica));
        if !delays_move && (have_left || (target.assignment.is_some() && !has_leader)) {
            change.complete_reassignment(|id| !is_lost(id));
        }
        change.elr.retain(|&replica| is_intact(replica));
        change.select_last_known(is_lost);
        // A sole replica has no other copy to wait for.
        if let Some(replica) = emptied.filter(|_| partition.replicas().len() > 1) {
            change.disqualify(replica);
        }
        if let Some(replica) = target.last_candidate {
            change.restore(replica);
        }
        // The leader keeps the partition while a new member of the ISR catches up.
        if is_catching_up && matches!(reason, Reason::Rebalance | Reason::Plan | Reason::Preferred)
        {
            reason = Reason::CLEAN;
        }
        let choice = change.elect(reason, &self.removals.broken_links, |id| {
            let standing = self.replica(id).standing;
            let is_demoted = standing.is_demoted && !(is_catching_up && id == leader);
            Standing { is_available: is_available(id), is_demoted, ..standing }
        });

        let version = self.turn.metadata_version();
        let mut record = change.to_record();
        let replicas = &change.assignment.replicas;
        let is_renamed = |id| self.is_renamed(id, || recorded(id));
        if version.supports_directories()
            && (record.replicas.is_some()
                || target.directory.is_some()
                || replicas.iter().copied().any(is_renamed))
        {
            // Only a candidate has a place to lose when it reports the new id.
            let directories = replicas.iter().map(|&id| {
                if is_renamed(id) && !change.is_candidate(id) {
                    recorded(id)
                } else {
                    directory(id)
                }
            });
            if directories.clone().ne(partition.directories()) {
                record.directories = Some(directories.collect());
            }
        }
        let starts_epoch = change.starts_epoch(choice, version);
        if !starts_epoch && record == PartitionChangeRecord::default() {
            return choice;
        }
        if choice.is_unclean() {
            warn!(
                topic = ?self.topic_name(id.topic),
                partition = id.index,
                leader = choice.leader(),
                "unclean leader election: the new leader may lack acknowledged messages"
            );
        }
        self.deferred.extend(defers.then_some(id));
        (record.topic_id, record.partition_id) = (id.topic, id.index);
        if starts_epoch {
            self.records.push_election(record, choice);
        } else {
            self.records.push(MetadataRecord::PartitionChange(record));
        }
        choice
    }

    /// Returns a partition that would be below a floor without a broker. It visits all partitions
    /// of the broker, but changes none.
    pub(crate) fn first_that_needs(&mut self, broker: i32, floor: Floor) -> Option<PartitionId> {
        let mut partitions = self.turn.latest().partitions_in(PartitionSet::Isr(broker), None);
        let found = partitions.find(|&partition| match floor {
            Floor::MinIsr => self.others_alive(partition, broker).count() < self.min_isr(partition),
            Floor::OneReplica => {
                self.others_alive(partition, broker).next().is_none()
                    && !self.is_lost(broker, partition.directory_of(broker).unwrap_or_default())
            }
        });
        found.map(|partition| partition.id())
    }

    /// Returns a replicated partition that allows unclean elections, and has no other in-sync
    /// replica than a broker. It visits all partitions of the broker, but changes none.
    pub(crate) fn first_unclean_without(&mut self, broker: i32) -> Option<PartitionId> {
        let mut partitions = self.turn.latest().partitions_in(PartitionSet::Isr(broker), None);
        let found = partitions.find(|&it| {
            it.replicas().len() > 1
                && self.others_in_sync(it, broker).next().is_none()
                && self.rules(it.id().topic).allows_unclean
        });
        found.map(|it| it.id())
    }

    /// Whether a reassignment removes the leader, and a replica may have joined the ISR while that
    /// was below its minimum.
    pub(crate) fn may_be_catching_up(&mut self, partition: Partition<'_>) -> bool {
        let (isr, rules) = (partition.isr(), self.rules(partition.id().topic));
        let older = without(isr, partition.adding_replicas()).len();
        partition.removing_replicas().contains(&partition.leader())
            && (older < self.possible_min_isr(partition, rules)
                || Assignment::of(partition).completed(isr).is_some())
    }

    /// The ISR size below which the high watermark may stand still. Without ELR, the minimum can be
    /// in the brokers' files alone, so a plan's moves assume that all old replicas are needed.
    fn possible_min_isr(&self, partition: Partition<'_>, rules: Rules) -> usize {
        let replicas = partition.replicas().len();
        let is_planned = || plans::State::read(self.turn.latest()) != plans::State::Unknown;
        match !rules.elr_enabled && partition.is_reassigning() && is_planned() {
            true => rules
                .min_isr
                .clamp(replicas.saturating_sub(partition.adding_replicas().len()), replicas),
            false => rules.min_isr.min(replicas),
        }
    }

    fn min_isr(&mut self, partition: Partition<'_>) -> usize {
        self.rules(partition.id().topic).min_isr.min(partition.replicas().len())
    }

    /// Whether a broker is being fenced in a later batch than these records.
    fn awaits_fencing(&self, id: i32) -> bool {
        self.fenced != Some(id)
            && self.broker(id).is_some_and(|it| self.removals.awaits_fencing(it))
    }

    fn others_in_sync(&self, partition: Partition<'_>, broker: i32) -> impl Iterator<Item = i32> {
        partition.isr().iter().copied().filter(move |&id| {
            id != broker && self.is_available(id, partition.directory_of(id).unwrap_or_default())
        })
    }

    /// The other in-sync replicas on which an early fencing can rely.
    fn others_alive(&self, partition: Partition<'_>, broker: i32) -> impl Iterator<Item = i32> {
        self.others_in_sync(partition, broker).filter(|&id| !self.may_be_dead(id))
    }

    /// Whether there is proof against a broker. It can still be active, because a partition needs it.
    fn may_be_dead(&self, broker: i32) -> bool {
        self.removals.may_return.contains(&broker)
    }

    /// Whether a broker's replica in this directory may be in an ISR.
    pub(super) fn is_available(&self, broker: i32, directory: Uuid) -> bool {
        self.is_active(broker) && !self.is_lost(broker, directory)
    }

    #[inline]
    fn is_active(&self, broker: i32) -> bool {
        self.unfenced == Some(broker) || self.replica(broker).standing.is_available
    }

    /// Whether a broker's copy of a log in this directory is known to be out of reach: the
    /// directory has failed or was removed, or the broker is unregistered.
    #[inline(always)]
    fn is_lost(&self, id: i32, directory: Uuid) -> bool {
        let Replica { broker, next_directories, is_unregistering, has_failed_directories, .. } =
            self.replica(id);
        broker.is_none_or(|broker| !is_online(broker.directories(), directory))
            || !is_online(next_directories, directory)
            || is_unregistering
            || (has_failed_directories && self.removals.has_failed(id, directory))
    }

    /// Whether a replica that moves to this directory may be empty. A broker that no longer has a
    /// replica's directory creates an empty log in another.
    pub(super) fn is_emptied(&self, partition: Partition<'_>, id: i32, to: Uuid) -> bool {
        let from = partition.directory_of(id).unwrap_or_else(|| default_directory(self.broker(id)));
        to != LOST && to != from && self.is_lost(id, from)
    }

    /// Whether a registration in progress has this working directory under a new id.
    fn is_renamed(&self, id: i32, directory: impl Fn() -> Uuid) -> bool {
        let Replica { broker, next_directories, renames_directories, .. } = self.replica(id);
        renames_directories
            && broker.is_some_and(|broker| broker.directories().contains(&directory()))
            && !next_directories.contains(&directory())
    }

    /// Whether a restart that is being registered may have cost this copy some messages.
    fn may_lack_messages(&self, id: i32, directory: Uuid) -> bool {
        let removes_directory = |broker| self.removals.removes_directory(broker);
        self.removals.is_unclean(id)
            || (is_unknown(directory) && self.broker(id).is_some_and(removes_directory))
    }

    pub(super) fn broker(&self, id: i32) -> Option<&'t Broker> {
        self.replica(id).broker
    }

    #[inline(always)]
    fn replica(&self, id: i32) -> Replica<'t> {
        let slot = &self.replicas[id.cast_unsigned() as usize % BROKER_SLOTS];
        if slot.get().is_none_or(|replica| replica.id != id) {
            slot.set(Some(self.look_up(id)));
        }
        slot.get().expect("the slot is filled")
    }

    #[cold]
    fn look_up(&self, id: i32) -> Replica<'t> {
        let broker = self.turn.latest().broker(id);
        let registration = self.removals.registration(id);
        Replica {
            id,
            broker,
            standing: Standing {
                is_available: broker.is_some_and(|broker| self.removals.is_active(broker)),
                ..self.removals.standing(id)
            },
            is_unregistering: self.removals.is_unregistering(id),
            has_failed_directories: self.removals.has_failed_directories(id),
            renames_directories: broker
                .is_some_and(|broker| self.removals.renames_directories(broker)),
            next_directories: registration.map_or(&[], |request| &request.log_dirs),
        }
    }

    fn rules(&mut self, topic: Uuid) -> Rules {
        if let Some((_, rules)) = self.rules.filter(|(cached, _)| *cached == topic) {
            return rules;
        }
        let name = self.topic_name(topic);
        let look_up = || Rules {
            min_isr: configs::min_insync_replicas(self.turn, name),
            elr_enabled: self.turn.latest().elr_enabled()
                && self.turn.metadata_version().supports_elr(),
            allows_unclean: configs::unclean_election_enabled(self.turn, name),
        };
        let rules = match self.turn.latest().configs(TOPIC_RESOURCE, name).next() {
            Some(_) => look_up(),
            None => *self.inherited_rules.get_or_insert_with(look_up),
        };
        self.rules = Some((topic, rules));
        rules
    }

    fn topic_name(&self, topic: Uuid) -> &'t str {
        self.turn.latest().topic(topic).map_or("", |topic| topic.name())
    }
}
