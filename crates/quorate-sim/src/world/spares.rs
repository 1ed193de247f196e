//! Checks the voter changes that leaders decide by themselves, and the quorum that results.

use quorate_core::message::Request;
use quorate_driver::driver::VoterPolicy;

use super::members::index_of;
use super::{Draw, Happening, World};
use crate::clock::{MS, Micros};
use crate::plan::{Action, Plan, Target};
use crate::pool::Pool;
use crate::workload::Workload;

/// The extra length of the quiet phase, in delays. It covers several of the longest backoffs.
const SETTLING_DELAYS: u64 = 60;
/// The time for which the voters and the leader must then stay unchanged, in delays. It exceeds the
/// longest backoff.
const RESTING_DELAYS: u64 = 9;

pub(super) struct Spares {
    pool: Pool,
    /// Whether each node was last started with the other policy.
    dissents: Vec<bool>,
    last_change: Micros,
    /// The voter that was killed for good once the quorum had settled.
    gone: Option<usize>,
}

impl Spares {
    pub(super) fn new(plan: &Plan) -> Option<Spares> {
        let pool = plan.schedule.iter().find_map(|(_, action)| action.as_pool())?;
        Some(Spares { pool, dissents: vec![false; plan.nodes()], last_change: 0, gone: None })
    }
}

impl<W: Workload> World<'_, W> {
    pub(super) fn voter_policy(&mut self, node: usize) -> Option<VoterPolicy> {
        let Spares { pool, dissents, .. } = self.spares.as_mut()?;
        dissents[node] = self.quiet.is_none() && pool.dissenters >> node & 1 == 1;
        pool.policy(self.plan, dissents[node])
    }

    pub(super) fn is_gone(&self, node: usize) -> bool {
        self.spares.as_ref().is_some_and(|it| it.gone == Some(node))
    }

    pub(super) fn settling_time(&self) -> Micros {
        self.spares.as_ref().map_or(0, |_| SETTLING_DELAYS * Pool::delay(self.plan))
    }

    /// Checks a request that a driver makes of its own replica, before it takes effect.
    pub(super) fn check_own_change(&mut self, node: usize, request: &Request) {
        let Some(Spares { pool, last_change, .. }) = &mut self.spares else { return };
        // A service passes this on for a client.
        if matches!(request, Request::DescribeQuorum) {
            return;
        }
        *last_change = self.now;
        let leader = &self.facts.nodes[node];
        let voters = leader.voters();
        let least = if pool.dissenters == 0 { self.plan.voters } else { 3 };
        let fault = match request {
            _ if pool.stays_unchanged && self.quiet.is_none() => "without a reason",
            _ if voters.target().is_some_and(|it| it.epoch() == leader.role_epoch) => {
                "during an operator's reassignment"
            }
            Request::AddVoter(add) if index_of(add.voter.id) >= Pool::size(self.plan) => {
                "with a node outside the pool"
            }
            Request::AddVoter(_) if pool.failing.is_some() => return,
            Request::RemoveVoter(voter) if pool.failing.is_some() && voters.len() > least => {
                if pool.failing.map(usize::from) == Some(index_of(voter.id)) && self.quiet.is_none()
                {
                    (pool.failing, pool.stays_unchanged) = (None, true);
                    return;
                }
                "too late, or against a healthy voter"
            }
            // A leader that cannot confirm the count keeps only the next lower odd number.
            Request::RemoveVoter(voter)
                if voters.len() <= least
                    && voters.len() % 2 == 1
                    && self.machines[index_of(voter.id)].key(index_of(voter.id)) == *voter =>
            {
                "to fewer than the count"
            }
            Request::AddVoter(add) => return self.plan_interruption(node, index_of(add.voter.id)),
            _ => return,
        };
        self.fail("scenario", format!("n{} changes {voters} {fault}: {request:?}", node + 1));
    }

    /// One addition in four loses the spare or the leader within the next few round trips.
    fn plan_interruption(&mut self, leader: usize, spare: usize) {
        let mut random = self.draw(Draw::Fault, spare, self.events);
        // The clients of a service choose their own faults.
        if random.percent(25) && self.service.is_none() {
            let wait = random.below(4 * self.plan.network.latency.1 + 2 * self.plan.disk.sync.1);
            self.after(wait, Happening::Interrupt { node: random.pick(&[spare, spare, leader]) });
        }
    }

    pub(super) fn interrupt_change(&mut self, node: usize) {
        if self.quiet.is_none() {
            let (who, down) = (Target::Node(node), 2 * Pool::delay(self.plan));
            self.act(Action::Crash { who, power: true, mid_write: None, down });
        }
    }

    /// In the quiet phase: ends the rollout, and returns what the policy has yet to achieve.
    pub(super) fn unsettled_pool(&mut self, leader: usize) -> Option<String> {
        let Spares { pool, ref dissents, last_change, gone } = *self.spares.as_ref()?;
        if let Some(node) = pool.failing {
            return Some(format!("the failing voter n{} has not been replaced", node + 1));
        }
        if let Some(node) = dissents.iter().position(|it| *it) {
            let who = Target::Node(node);
            self.act(Action::Crash { who, power: false, mid_write: None, down: MS });
            return Some("the policies differ".to_owned());
        }
        let (voters, set) = (self.voters(), &self.facts.voters);
        let has_its_disk =
            |node: &usize| gone != Some(*node) && set.contains(&self.machines[*node].key(*node));
        if voters.len() != self.plan.voters || !voters.iter().all(has_its_disk) {
            return Some(format!("the voters are {set}"));
        }
        let zone = |node: usize| pool.zone(self.plan, node);
        let size = |node: &usize| {
            zone(*node).map(|own| voters.iter().filter(|it| zone(**it) == Some(own)).count())
        };
        let running = self.running();
        let emptiest = running.iter().filter(|it| !voters.contains(it)).filter_map(size).min();
        if emptiest.zip(voters.iter().filter_map(size).max()).is_some_and(|(a, b)| a + 1 < b) {
            return Some(format!("the voters {set} are not spread over the zones"));
        }
        let is_preferred =
            |node: &usize| zone(*node).is_some() && zone(*node) == pool.leader_zone();
        if !is_preferred(&leader) && running.iter().any(is_preferred) {
            return Some("the leader is outside the leader zone".to_owned());
        }
        let has_spare =
            running.iter().any(|it| *it < Pool::size(self.plan) && !voters.contains(it));
        // The clients of a service expect no further fault in the quiet phase.
        if gone.is_none() && has_spare && !pool.stays_unchanged && self.service.is_none() {
            // A majority of the latest set must be left.
            if self.facts.nodes[leader].voters() != set {
                return Some("a voter change is not committed".to_owned());
            }
            let node = self.draw(Draw::Fault, leader, self.events).pick(&voters);
            let down = self.plan.deadline() + self.settling_time();
            self.spares.as_mut()?.gone = Some(node);
            self.act(Action::Crash {
                who: Target::Node(node),
                power: false,
                mid_write: None,
                down,
            });
            return Some("a dead voter has not been replaced".to_owned());
        }
        let since = self.history.leaders().last()?.at.max(last_change).max(self.plan.quiet_at);
        let is_recent = self.now < since + RESTING_DELAYS * Pool::delay(self.plan);
        is_recent.then(|| "the voters or the leader keep changing".to_owned())
    }
}
