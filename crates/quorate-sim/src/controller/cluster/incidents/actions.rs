//! The part of the judge "no harm" that looks at single actions. Each needs a cause that the manual
//! names. A needless one is only a small part of a sum over many seeds, and would pass there.

use super::{NO_HARM, Run};
use crate::checkers::ensure;
use crate::controller::broker::{Phase, broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::incidents::script::BrokerFault;
use crate::controller::model::{NO_LEADER, Partition, PartitionKey};
use crate::counters::Extra;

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
        if !broker.is_serving() {
            self.count(Extra::FencedEarly);
            return "fences early the dead";
        }
        if truth.absent.has_held_after(decided_at) {
            self.count(Extra::FalseEvidence);
            return "fences early the running";
        }
        let faults = Vec::from_iter(run.faults.of_broker(index, decided_at));
        if faults.iter().any(|fault| fault.stops_metadata()) {
            self.count(Extra::FencedAsStalled);
        } else if faults.contains(&BrokerFault::SlowDisk) {
            self.count(Extra::SlowDiskFenced);
        } else {
            self.verify(NO_HARM, Err(format!("broker {id} is fenced, although it works")));
        }
        "fences the stalled"
    }

    /// Judges the moves that a change of a partition starts, and a handover in place of a shrink.
    pub(super) fn judge_change(
        &mut self,
        run: &Run,
        key: PartitionKey,
        old: &Partition,
        new: &Partition,
    ) {
        for id in new.adding.iter().filter(|id| !old.adding.contains(id)) {
            let stuck = run.truth.brokers[broker_index(*id)].stuck;
            let due = self.due_since(run, run.timers().lag);
            let is_stalled = due.is_some_and(|since| stuck.holds_since(since));
            self.verify(
                NO_HARM,
                ensure(!is_stalled, || format!("a move to the stalled {id} starts")),
            );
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
        self.count(Extra::LeaderReplaced);
        let is_justified = self.may_blame_leader(run, leader);
        let needless = || format!("broker {} is replaced, although it works", broker_id(leader));
        self.verify(NO_HARM, ensure(is_justified, needless));
    }

    /// Whether a leader has had a fault that keeps its followers away, or looks as if it had.
    pub(super) fn may_blame_leader(&mut self, run: &Run, leader: usize) -> bool {
        // A demotion outlasts its cause, and the followers need time to catch up.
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
