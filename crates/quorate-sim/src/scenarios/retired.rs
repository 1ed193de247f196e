//! A quorum is recovered, and voters from before return. The `separation` checker keeps them apart
//! from it. In the quiet phase each of them must have retired, and none may lead.
//!
//! The disks are sound, and each of the two histories has its own checkers.

use super::*;
use crate::procedure::Procedure;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "retired",
    row: None,
    about: "a minority or a majority of the previous voters returns to a recovered quorum",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let (voters, added, is_dynamic) =
        (random.pick(&[3, 3, 5]), random.index(3), random.percent(50));
    let mut plan = default::drawn(random, voters, added, is_dynamic);
    if random.percent(40) {
        plan.snapshots = Snapshots::drawn(random);
    }
    // Only its log tells to which side of a recovery a node belongs.
    plan.schedule.retain(|(_, action)| !matches!(action, Action::Rot { .. } | Action::Wipe { .. }));
    plan.at(0, Action::procedure(Procedure::Recover));
    plan
}
