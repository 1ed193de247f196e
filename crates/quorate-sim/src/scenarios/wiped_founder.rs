//! The founder of a dynamic quorum loses its disk, is formatted standalone again, and leads a
//! second history. The other voters must keep their logs and commit again, whatever its epoch and
//! log end are, and however the nodes start and restart.
//!
//! The intact voters must never halt, and the founder must never lead after it has taken an epoch
//! from them.
//!
//! Three limits of `docs/reference/limits.md` are excluded: the voters have known their voter set
//! for a second, the founder has a record, and a Fetch is dropped if its sender has no batch to
//! compare and the other log would continue the sender's.

use super::*;
use crate::procedure::Procedure;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wiped-founder",
    row: None,
    about: "a wiped standalone voter leads a second history, and the others keep the first",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let others = random.pick(&[2, 2, 2, 4]);
    let mut plan = default::drawn(random, 1, others, true);
    plan.changes_voters = true;
    plan.joins.fill(true);
    plan.generations.fill(Generation::Newest);
    if random.percent(40) {
        plan.snapshots = Snapshots::drawn(random);
    }
    // With fewer faults, the founder more often leads the same epoch in both histories.
    let faults = random.pick(&[0, 20, 100]);
    plan.schedule.retain(|(_, action)| match action {
        Action::Propose { .. } => true,
        // Only its log tells to which history a node belongs.
        Action::Rot { .. } | Action::Wipe { .. } => false,
        _ => random.percent(faults),
    });
    plan.at(0, Action::procedure(Procedure::WipeFounder));
    plan
}
