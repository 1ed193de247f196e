//! The part of the judge "no harm" that looks at single actions. Each needs a cause that the manual
//! names. A needless one is only a small part of a sum over many seeds, and would pass there.

use super::{NO_HARM, Run};
use crate::checkers::ensure;
use crate::controller::broker::{Phase, broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::incidents::script::BrokerFault;
use crate::controller::model::{NO_LEADER, Partition, PartitionKey};
use crate::controller::plans::PLAN;
use crate::counters::Extra;

/// The age, in lag timeouts, up to which evidence can justify an action.
const RECENT: u64 = 3;

impl Cluster {
    /// Judges a fencing that Kafka would not make, and returns words for it.
    pub(super) fn judge_fencing(&mut self, run: &Run, id: i32) -> &'static str {
        let index = broker_index(id);
        let broker = &self.brokers[index];
        let truth = &run.truth.brokers[index];
        let timers = run.timers();
        // A new controller can commit a record that its predecessor wrote before the election.
        let decided_at = run.truth.settled_at.saturating_sub(timers.heartbeat);
        // The session began a moment before its broker got the response.
        let has_expired = broker.renewed_at + timers.session <= self.now + timers.tick;
        if has_expired || broker.phase == Phase::ShuttingDown {
            return "fences";
        }
        let is_serving = broker.is_serving();
        self.verify(NO_HARM, self.check_last_replicas(run, id));
        if !is_serving {
            self.count(Extra::FencedEarly);
            return "fences early the dead";
        }
        if truth.absent.has_held_after(decided_at) {
            self.count(Extra::FalseEvidence);
            return "fences early the running";
        }
        let faults = Vec::from_iter(run.faults.of_broker(index, decided_at));
        // After a stall, the offset stands still until the broker has applied all that it missed.
        let is_recovering = truth.stuck.start_if_held_after(decided_at).is_some_and(|since| {
            run.faults.of_broker(index, since).any(|fault| fault.stops_metadata())
        });
        if faults.iter().any(|fault| fault.stops_metadata()) {
            self.count(Extra::FencedAsStalled);
        } else if is_recovering {
            self.count(Extra::RecoveringFenced);
        } else if faults.contains(&BrokerFault::SlowDisk) {
            self.count(Extra::SlowDiskFenced);
        } else {
            self.verify(NO_HARM, Err(format!("broker {id} is fenced, although it works")));
        }
        "fences the stalled"
    }

    /// Checks that an early fencing takes no partition offline in a cluster with transactions.
    fn check_last_replicas(&self, run: &Run, id: i32) -> Result<(), String> {
        let model = self.timeline.latest();
        let broker = &self.brokers[broker_index(id)];
        // The records of the partitions precede the fencing in its batch.
        let Some((key, _)) = run.taken_offline.get(&id).filter(|(_, at)| *at == self.now) else {
            return Ok(());
        };
        // A new process and the failure of the last directory are no evidence, but facts.
        let has_restarted = broker.incarnation() != model.brokers[&id].incarnation;
        let is_fact = (has_restarted && broker.phase != Phase::Down)
            || broker.working_directories().is_empty();
        ensure(is_fact || !model.has_transactions(), || {
            let name = model.partition_name(*key);
            format!("the early fencing of broker {id} takes {name} offline, beside transactions")
        })
    }

    /// Judges the moves that a change of a partition starts, and a handover in place of a shrink.
    pub(super) fn judge_change(
        &mut self,
        run: &mut Run,
        key: PartitionKey,
        old: &Partition,
        new: &Partition,
    ) {
        for id in new.adding.iter().filter(|id| !old.adding.contains(id)) {
            self.verify(NO_HARM, self.check_receiver(run, *id));
        }
        self.note_election(run, key, old, new);
        if new.has_gone_offline(old) {
            run.taken_offline.insert(old.leader, (key, self.now));
        }
        let has_shrunk = old.isr.iter().any(|id| !new.isr.contains(id));
        if has_shrunk && old.leader != NO_LEADER && old.leader == new.leader {
            let leader = broker_index(old.leader);
            run.truth.brokers[leader].has_dropped_follower |=
                self.brokers[leader].proposals.contains(&(key, old.epoch));
        }
        let is_online = old.leader != NO_LEADER && new.leader != NO_LEADER;
        if !is_online || old.leader == new.leader || old.isr != new.isr {
            return;
        }
        let leader = broker_index(old.leader);
        let has_proposed = self.brokers[leader].proposals.contains(&(key, old.epoch));
        // A preferred election can overtake a proposal, and so can the end of a move.
        if !has_proposed || old.leader != old.replicas[0] || old.replicas != new.replicas {
            return;
        }
        let is_demoted = self.timeline.latest().demoted.contains(&old.leader);
        let replaced = || format!("broker {} is replaced as it changes an ISR", broker_id(leader));
        self.verify(NO_HARM, ensure(is_demoted, replaced));
    }

    /// Checks that a move starts on no broker that the controller must know to be unfit for it.
    fn check_receiver(&self, run: &Run, id: i32) -> Result<(), String> {
        let lag = run.timers().lag;
        let own = &run.truth.brokers[broker_index(id)];
        let is_stalled = self.due_since(run, lag).is_some_and(|since| own.stuck.holds_since(since));
        ensure(!is_stalled, || format!("a move to the stalled broker {id} starts"))?;
        let plan = self.timeline.latest().plan_configs.get(PLAN);
        let needs_sizes = plan.is_some_and(|plan| plan.contains("kind=heal"));
        let since = run.truth.settled_at.saturating_sub(RECENT * lag);
        ensure(!(needs_sizes && own.unreadable.holds_since(since)), || {
            format!("healing starts a move to broker {id}, whose free space is unknown")
        })
    }

    /// Whether a leader has had a fault that keeps its followers away, or looks as if it had.
    pub(super) fn may_blame_leader(&mut self, run: &Run, leader: usize) -> bool {
        if run.faults.of_broker(leader, 0).any(BrokerFault::keeps_followers_away) {
            return true;
        }
        let others = (0..self.brokers.len()).filter(|index| *index != leader);
        let failed = others
            .filter(|index| run.faults.of_broker(*index, 0).any(BrokerFault::stops_fetches_unseen));
        let have_followers_failed = failed.count() >= 2;
        if have_followers_failed {
            self.count(Extra::FollowersFailed);
        }
        have_followers_failed
    }
}
