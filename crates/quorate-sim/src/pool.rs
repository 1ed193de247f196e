//! The voter pool of a plan, and the policy with which each node starts.

use quorate_driver::driver::VoterPolicy;

use crate::clock::Micros;
use crate::machine::{endpoint, node_id};
use crate::plan::Plan;

/// The pool has every node but the last. The plan's number of voters is its count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pool {
    /// The number of zones, which the nodes take in turn. With 0, none are configured.
    pub(crate) zones: u8,
    /// Whether the last zone is the leader zone.
    pub(crate) has_leader_zone: bool,
    /// A bit mask of the nodes that have another policy until the quiet phase.
    pub(crate) dissenters: u8,
    /// Whether the plan gives no reason for a change before the quiet phase.
    pub(crate) stays_unchanged: bool,
    /// The voter that must be replaced before the quiet phase, as the only change.
    pub(crate) failing: Option<u8>,
}

impl Pool {
    pub(crate) fn encode(self) -> u64 {
        let Pool { zones, has_leader_zone, dissenters, stays_unchanged, failing } = self;
        let failing = failing.map_or(0, |node| node + 1);
        let [leader_zone, unchanged] = [has_leader_zone, stays_unchanged].map(u8::from);
        u64::from_le_bytes([zones, leader_zone, dissenters, unchanged, failing, 0, 0, 0])
    }

    pub(crate) fn decode(bits: u64) -> Pool {
        let [zones, leader_zone, dissenters, unchanged, failing, ..] = bits.to_le_bytes();
        Pool {
            zones,
            has_leader_zone: leader_zone == 1,
            dissenters,
            stays_unchanged: unchanged == 1,
            failing: failing.checked_sub(1),
        }
    }

    pub(crate) fn delay(plan: &Plan) -> Micros {
        crate::world::micros(plan.timeouts.fetch * 4)
    }

    pub(crate) fn size(plan: &Plan) -> usize {
        plan.nodes() - 1
    }

    pub(crate) fn zone(self, plan: &Plan, node: usize) -> Option<usize> {
        node.checked_rem(self.zones.into()).filter(|_| node < Pool::size(plan))
    }

    pub(crate) fn leader_zone(self) -> Option<usize> {
        usize::from(self.zones).checked_sub(1).filter(|_| self.has_leader_zone)
    }

    /// A dissenter has the other count of 3 and 5, and another leader zone.
    pub(crate) fn policy(self, plan: &Plan, dissents: bool) -> Option<VoterPolicy> {
        let members = 0..Pool::size(plan);
        let zones = members.clone().filter_map(|it| Some((node_id(it), self.zone(plan, it)?)));
        let policy = VoterPolicy::new(
            members.map(|node| (node_id(node), endpoint(node))).collect(),
            if dissents { 8 - plan.voters } else { plan.voters },
            std::time::Duration::from_micros(Pool::delay(plan)),
            zones.map(|(id, zone)| (id, zone.to_string())).collect(),
            self.leader_zone().map(|zone| if dissents { 0 } else { zone }.to_string()),
        );
        // The shrinker can remove so many nodes that the settings are invalid.
        policy.ok()
    }
}
