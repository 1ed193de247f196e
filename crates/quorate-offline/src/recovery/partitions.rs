//! Reconciles one partition of the metadata with the replicas that the brokers have.
//!
//! Every partition is left as after a shutdown of the whole cluster: without a leader, and with
//! one replica that may become the leader. The others join the ISR by catching up with it.

use std::collections::BTreeSet;

use quorate_metadata::NO_LEADER;
use quorate_wire::metadata::PartitionRecord;

use super::evidence::Knowledge;
use super::inventory::Replica;
use super::late::Planned;
use super::plan::overflow;
use super::risks::Kind;
use super::topics::{Found, Reconciler, UNASSIGNED};
use crate::Result;

impl Reconciler<'_> {
    /// Returns the partition's record in the new quorum.
    pub(super) fn reconcile(
        &mut self,
        topic: &str,
        old: PartitionRecord,
        on_disk: &[Found<'_>],
    ) -> Result<PartitionRecord> {
        let name = format!("{topic}-{}", old.partition_id);
        let old = without_foreign_candidates(old);
        let found = &self.without_former_replicas(&name, &old, on_disk);
        let mut new = old.clone();
        new.replicas = self.replicas(&old.replicas, found);
        if new.replicas != old.replicas {
            (new.adding_replicas, new.removing_replicas) = Default::default();
            let (from, to) = (&old.replicas, &new.replicas);
            self.changes.push(format!("{name}: the replicas {from:?} become {to:?}"));
        }
        if self.metadata.metadata_version().is_some_and(|it| it.supports_directories()) {
            let directory = |broker: &i32| {
                let on_disk = found.iter().find(|it| it.broker == *broker).map(|it| it.directory);
                let at = old.replicas.iter().position(|it| it == broker);
                let recorded = at.and_then(|at| old.directories.get(at).copied());
                let id = on_disk.or(recorded.filter(|_| !self.is_inspected(*broker)));
                // A broker that is a new voter gets a new id for its metadata log directory.
                let is_voter = self.options.voters.iter().any(|(id, _)| id.0 == *broker);
                id.filter(|_| !is_voter).unwrap_or(UNASSIGNED)
            };
            new.directories = new.replicas.iter().map(directory).collect();
        }

        let best =
            best(&old, found).map(|best| closest_to_torn(best, found, on_disk).unwrap_or(best));
        let best = best.map(|best| continuation(best, found).unwrap_or(best));
        let leader = self.leader(&old, found, best);
        self.report_uninspected_replicas(&name, &old, found, leader);
        if let Some(best) = best.filter(|it| Some(it.broker) == leader) {
            self.report_leader(&name, &old, found, best);
        } else if found.is_empty() && new.replicas.iter().all(|it| self.is_inspected(*it)) {
            self.risks.add(Kind::EmptyPartitions, name.clone());
        }
        new.leader = NO_LEADER;
        if let Some(leader) = leader {
            // With ELR, a broker that registers uncleanly leaves the ELR, and is then elected as
            // the last known leader (KIP-966). Without it, the last member stays in the ISR.
            let elr = self.metadata.elr_enabled().then(|| vec![leader]);
            new.isr = if elr.is_some() { Vec::new() } else { vec![leader] };
            (new.eligible_leader_replicas, new.last_known_elr) = (elr.clone(), elr);
        }
        let leaders = in_sync(&new);
        // The recorded leader has all that was acknowledged up to its epoch. A follower may have
        // left the ISR since.
        let is_trusted = self.is_complete || old.leader == NO_LEADER || leader == Some(old.leader);
        let is_waiting = leaders.iter().any(|it| !self.is_inspected(*it));
        let trusted_epoch = is_waiting.then_some(if is_trusted { old.leader_epoch } else { -1 });
        let best = best.map(|it| (it.broker, it.replica));
        self.logs.push(
            old.topic_id,
            topic,
            Planned::new(&new.replicas, leaders, best, trusted_epoch),
        );

        let on_disk = on_disk.iter().flat_map(|it| &it.replica.epochs).map(|(epoch, _)| *epoch);
        let leader_epoch = on_disk.fold(old.leader_epoch.max(0), i32::max);
        let margin = self.options.margins.partition_epochs;
        let advance = |epoch: i32| {
            let next = epoch.checked_add(margin).filter(|next| next.checked_add(margin).is_some());
            next.ok_or_else(|| overflow(&format!("epoch {epoch} of {name}")))
        };
        new.leader_epoch = advance(leader_epoch)?;
        new.partition_epoch = advance(old.partition_epoch.max(leader_epoch))?;
        Ok(new)
    }

    fn is_inspected(&self, broker: i32) -> bool {
        self.inspected.contains_key(&broker)
    }

    /// Leaves out the copies on brokers that were down when the partition was moved away from them,
    /// unless such a copy has the most that is left.
    fn without_former_replicas<'a>(
        &mut self,
        name: &str,
        old: &PartitionRecord,
        on_disk: &[Found<'a>],
    ) -> Vec<Found<'a>> {
        let (mut current, former): (Vec<Found<'a>>, Vec<_>) = on_disk.iter().partition(|it| {
            old.replicas.contains(&it.broker)
                || it.knowledge >= Knowledge::Anything
                || it.replica.rank().0 > old.leader_epoch
        });
        let has_more = |it: &Found<'_>, others: &[Found<'_>]| {
            let best = best(old, others).map(|best| best.replica);
            it.replica.end_offset > 0 && best.is_none_or(|best| it.replica.has_more_than(best))
        };
        let is_waiting = in_sync(old).iter().any(|it| !self.is_inspected(*it));
        let is_needed = |it: &&Found<'_>| !is_waiting && has_more(it, &current);
        let needed = best(old, &former).filter(is_needed).copied();
        current.extend(needed);
        for it in former.iter().filter(|it| needed.is_none_or(|kept| kept.broker != it.broker)) {
            let item = format!("{name} on broker {}, which is no longer a replica", it.broker);
            // A later leader on an uninspected broker can have committed any of its messages.
            let differs = best(old, &current)
                .is_some_and(|best| it.replica.truncation(best.replica).is_some());
            match has_more(it, &current) || differs && !self.uninspected.is_empty() {
                true => self.risks.add(Kind::StrayReplicas, item),
                false => self.changes.push(format!("{item}, is not served")),
            }
        }
        current
    }

    /// Every broker that has the partition keeps it. A recorded replica that is known to lack it
    /// stays only to keep up the replication factor.
    fn replicas(&self, recorded: &[i32], found: &[Found<'_>]) -> Vec<i32> {
        let holders: BTreeSet<i32> = found.iter().map(|it| it.broker).collect();
        let added: Vec<i32> = holders.iter().copied().filter(|it| !recorded.contains(it)).collect();
        let lacking = recorded.iter().filter(|it| self.is_inspected(**it) && !holders.contains(it));
        let dropped: Vec<&i32> = lacking.take(added.len()).collect();
        recorded.iter().filter(|it| !dropped.contains(it)).copied().chain(added).collect()
    }

    /// The only replica that may lead. `None` keeps the recorded candidates.
    fn leader(
        &self,
        old: &PartitionRecord,
        found: &[Found<'_>],
        best: Option<&Found<'_>>,
    ) -> Option<i32> {
        let in_sync = in_sync(old);
        let recorded = Some(old.leader).filter(|it| *it != NO_LEADER);
        let unchecked = recorded.iter().chain(&in_sync).copied().find(|it| !self.is_inspected(*it));
        let Some(best) = best else {
            // The recorded leader is the least likely to lag, unless it is known to have no log.
            let is_new = in_sync.is_empty() && old.leader_epoch < 0;
            return match recorded {
                Some(_) => unchecked.or(recorded),
                None => old.replicas.first().copied().filter(|_| is_new),
            };
        };
        // An inspected replica that was lagging must not take over from an uninspected one.
        let proven = proven_in_sync(old);
        let is_outdated =
            was_lagging(old, best) && !found.iter().any(|copy| proven.contains(&copy.broker));
        let is_awaited = self.options.wait_for.contains(&old.leader)
            && best.replica.rank().0 <= old.leader_epoch;
        Some(unchecked.filter(|_| is_outdated || is_awaited).unwrap_or(best.broker))
    }

    fn report_leader(
        &mut self,
        name: &str,
        old: &PartitionRecord,
        found: &[Found<'_>],
        best: &Found<'_>,
    ) {
        for Found { broker, replica, .. } in found {
            if let Some(to) = replica.truncation(best.replica) {
                let item = format!("{name} on broker {broker}: {} to {to}", replica.end_offset);
                self.risks.add(Kind::TruncatedReplicas, item);
            }
        }
        let intact = found
            .iter()
            .filter(|it| it.replica.damage.is_empty() && !best.replica.damage.is_empty());
        if let Some(other) = intact.max_by_key(|it| it.replica.rank()) {
            let item = format!(
                "{name}: the damaged replica on broker {} leads; to use the intact one on broker {}, \
                 which ends at {}, move the damaged directory away and plan again",
                best.broker, other.broker, other.replica.end_offset
            );
            self.risks.add(Kind::DamagedReplicas, item);
        }
        // If no replica has reached the recorded epoch, the best one has all that an intact member
        // of the ISR has.
        let in_sync = proven_in_sync(old);
        let is_intact =
            |it: &Found<'_>| in_sync.contains(&it.broker) && it.replica.damage.is_empty();
        let is_covered = best.replica.rank().0 < old.leader_epoch && found.iter().any(is_intact);
        if was_lagging(old, best) && !is_covered {
            let (broker, end) = (best.broker, best.replica.end_offset);
            let item = format!("{name}: broker {broker} ends at {end}; {in_sync:?} were in sync");
            self.risks.add(Kind::UncleanLeader, item);
        }
        if old.leader != best.broker && self.is_inspected(old.leader) {
            let (from, to) = (old.leader, best.broker);
            self.changes.push(format!("{name}: broker {to} leads instead of broker {from}"));
        }
    }

    /// Names each replica that was not inspected, and that may have more than the chosen one.
    fn report_uninspected_replicas(
        &mut self,
        name: &str,
        old: &PartitionRecord,
        found: &[Found<'_>],
        leader: Option<i32>,
    ) {
        if !self.names_uninspected() {
            return;
        }
        let candidates = leader.map_or_else(|| in_sync(old), |it| vec![it]);
        let instead = match found.iter().find(|it| Some(it.broker) == leader) {
            Some(it) => format!("broker {} leads from offset {}", it.broker, it.replica.end_offset),
            None => format!("it waits for {candidates:?}"),
        };
        for (index, &broker) in old.replicas.iter().enumerate() {
            let registered = self.metadata.broker(broker).map_or(&[][..], |it| it.directories());
            let is_omitted = |id: &&_| {
                registered.contains(id)
                    && found.iter().all(|it| it.broker != broker)
                    && self.options.directories.iter().all(|dir| dir.id() != Some(**id))
            };
            let item = match old.directories.get(index).filter(is_omitted) {
                Some(id) if self.is_inspected(broker) => {
                    format!("{name}: broker {broker} had it in directory {id}; {instead}")
                }
                _ if self.is_inspected(broker) => continue,
                _ if candidates.contains(&broker) => {
                    format!("{name}: it is offline until broker {broker} returns")
                }
                _ if broker == old.leader => {
                    format!("{name}: broker {broker} was the leader; {instead}")
                }
                _ if self.is_complete => continue,
                _ => format!("{name}: broker {broker} may have led later; {instead}"),
            };
            self.risks.add(Kind::UncheckedReplicas, item);
        }
    }
}

/// A Java controller can leave a broker among the candidates after it has deleted its replica.
fn without_foreign_candidates(mut record: PartitionRecord) -> PartitionRecord {
    let optional = [&mut record.eligible_leader_replicas, &mut record.last_known_elr];
    for list in optional.into_iter().flatten().chain([&mut record.isr]) {
        list.retain(|broker| record.replicas.contains(broker));
    }
    if !record.replicas.contains(&record.leader) {
        record.leader = NO_LEADER;
    }
    record
}

/// The recorded ISR and ELR, starting with the replicas whose claim is proven.
fn in_sync(old: &PartitionRecord) -> Vec<i32> {
    let elr = old.eligible_leader_replicas.iter().flatten();
    let added = elr.filter(|broker| old.adding_replicas.contains(broker));
    proven_in_sync(old).into_iter().chain(added.copied()).collect()
}

/// Leaves out the members of the ELR that a reassignment is adding. Under a Java controller, such a
/// claim can date from a copy that was deleted, so it is worth waiting for, but proves nothing.
fn proven_in_sync(old: &PartitionRecord) -> Vec<i32> {
    let elr = old.eligible_leader_replicas.iter().flatten();
    let original = elr.filter(|broker| !old.adding_replicas.contains(broker));
    old.isr.iter().chain(original).copied().collect()
}

/// Whether a replica is recorded as out of sync, and shows no sign of a later leader epoch.
fn was_lagging(old: &PartitionRecord, found: &Found<'_>) -> bool {
    let is_recorded = old.leader_epoch >= 0;
    is_recorded
        && found.replica.rank().0 <= old.leader_epoch
        && !proven_in_sync(old).contains(&found.broker)
}

/// The replica with the latest messages. A damaged one may have a gap, so it loses a tie.
fn best<'a, 'b>(old: &PartitionRecord, found: &'b [Found<'a>]) -> Option<&'b Found<'a>> {
    let in_sync = in_sync(old);
    let preference = |broker| {
        (broker == old.leader, in_sync.contains(&broker), old.replicas.first() == Some(&broker))
    };
    found
        .iter()
        .max_by_key(|it| (it.replica.rank(), it.replica.damage.is_empty(), preference(it.broker)))
}

/// The replica of the latest leader may be torn below its epoch. Its list of epochs still shows which
/// of two diverging logs it had continued. Returns a replica that has more of that log than `best`.
fn closest_to_torn<'a, 'b>(
    best: &Found<'_>,
    found: &'b [Found<'a>],
    on_disk: &[Found<'_>],
) -> Option<&'b Found<'a>> {
    let latest = on_disk.iter().map(|it| it.replica).max_by_key(|it| it.epochs.last())?;
    if latest.epochs.last()?.0 <= best.replica.rank().0 {
        return None;
    }
    let whole = Replica { end_offset: i64::MAX, ..latest.clone() };
    let shared = |it: &Found<'_>| it.replica.shared_end(&whole);
    found
        .iter()
        .filter(|it| shared(it) > shared(best))
        .max_by_key(|it| (shared(it), it.replica.damage.is_empty()))
}

/// A replica that has missed an earlier recovery, and that has all messages of `best` and more.
fn continuation<'a, 'b>(best: &Found<'_>, found: &'b [Found<'a>]) -> Option<&'b Found<'a>> {
    let late = found.iter().filter(|it| it.knowledge == Knowledge::BeforeRecovery);
    let longer = late.filter(|it| it.replica.end_offset > best.replica.end_offset);
    longer
        .filter(|it| best.replica.truncation(it.replica).is_none())
        .max_by_key(|it| it.replica.rank())
}
