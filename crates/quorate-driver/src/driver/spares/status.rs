//! The leader's description of its pool, and the alarms about it.

use quorate_core::Instant;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::wording::term as wording;
use quorate_wire::message::{DescribedPool, DescribedPoolMember};

use super::decide::{Fitness, Step, View};
use super::{Spares, Term};

/// Empty unless this node leads and has a policy.
#[derive(Default)]
pub(in crate::driver) struct PoolStatus {
    pub(in crate::driver) description: Option<DescribedPool>,
    pub(in crate::driver) alarms: Vec<Alarm>,
}

impl Spares {
    pub(super) fn status(
        &self,
        now: Instant,
        term: &Term,
        view: &View,
        next: Option<&(Step, String)>,
    ) -> PoolStatus {
        let (mut pool, mut alarms, mut unfit) = (DescribedPool::default(), Vec::new(), Vec::new());
        pool.count = i32::try_from(self.policy.count).unwrap_or(i32::MAX);
        pool.replace_after_ms = i64::try_from(self.timing.delay.as_millis()).unwrap_or(i64::MAX);
        pool.next_step = next.map(|(step, reason)| match step {
            Step::Add(id) | Step::Spread(id) => format!("add node {id}: {reason}"),
            Step::Remove(id) | Step::RemoveDisk(id) => format!("remove voter {id}: {reason}"),
            Step::Transfer(id) => format!("make voter {id} the leader: {reason}"),
            Step::Wait => format!("wait: {reason}"),
        });
        // Long enough for a healthy spare to find a new leader and become fit.
        let grace = (self.timing.window + self.timing.probation) * 2;
        for (node, member) in view.nodes.iter().zip(term.members.values()) {
            let Some(address) = self.policy.members.get(&node.id) else { continue };
            let (id, mut described) = (node.id, DescribedPoolMember::default());
            (described.node_id, described.is_voter) = (id.0, node.voter.is_some());
            described.zone = self.policy.zone(id).map(str::to_owned);
            if node.voter.is_none() && node.fitness == Fitness::Unfit {
                let problem = member.problem();
                described.problem = Some(problem.to_owned());
                unfit.push(format!("node {id} {problem}"));
                if now.since(member.heard_at) > grace {
                    let cause = format!("node {id} of the voter pool, at {address}, {problem}");
                    let step = "Start it at that address, or take it out of the pool on every node";
                    alarms.push(Alarm::new(AlarmKind::MissingPoolMember, id, cause, step));
                }
                if let Some((alias, since)) = member.unreached_alias()
                    && now.since(since) > grace
                {
                    let cause = format!(
                        "spare {id} runs at {address} and advertises {alias}, but the leader does \
                         not reach it there",
                    );
                    let step = format!(
                        "Correct that node's {}",
                        wording("advertised.listeners", "advertised address"),
                    );
                    alarms.push(Alarm::new(AlarmKind::WrongAddress, id, cause, step));
                }
            }
            pool.members.push(described);
        }
        if now.since(term.had_spare_at) > grace {
            let cause = format!("no spare is fit to replace a voter: {}", unfit.join(", "));
            let step = "Start or repair a spare before the next voter fails";
            alarms.push(Alarm::new(AlarmKind::NoFitSpare, view.leader, cause, step));
        }
        PoolStatus { description: Some(pool), alarms }
    }
}
