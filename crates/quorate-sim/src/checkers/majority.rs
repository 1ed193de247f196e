//! What a leader calls committed is on the disks of a majority of its voters, as it is in its own log.

use quorate_core::ReplicaKey;
use quorate_core::io::Event;
use quorate_core::voters::VoterSet;

use super::ensure;
use crate::facts::{Facts, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Event { node, event: Event::HighWatermark(known) } = seen else {
        return Ok(());
    };
    let leader = &facts.nodes[*node];
    if !leader.is_leader() {
        return Ok(());
    }
    let below = leader.view.count_below(*known);
    let holders = |voters: &VoterSet| {
        let keys = voters.ids().filter_map(|id| voters.key(id));
        let has = |key: &ReplicaKey| {
            let mut disks = facts.disk_of(key).into_iter().chain(facts.promises_of(key));
            disks.any(|disk| disk.has_prefix(&leader.view.log, below))
        };
        keys.filter(has).count()
    };
    let is_held = leader.counted(facts.step).any(|set| holders(set) >= set.majority());
    ensure(is_held, || {
        format!(
            "n{} commits to {known} in epoch {}, which {} of {} disks have",
            leader.id,
            leader.role_epoch,
            holders(leader.voters()),
            leader.voters().len()
        )
    })
}
