//! The operator edits a static voter list, by the documented procedure or in one unsafe step. The
//! previous voters keep what they have committed, and the quorum works in the end.
//!
//! The edits change one voter at a time, go from three voters to five, or go from one to three,
//! which includes the documented way back, and a fork if the new voters are unguarded. The two larger
//! edits stop all nodes first, and assume pre-votes and sound disks. Half of the rolling edits kill the leader at each step.
//! If a voter under repair then blocks the election, the operator follows `election-blocked`.
//!
//! Neither this scenario nor the explorer's bounds include the two gaps that
//! `docs/protocol/membership.md` describes for an edited list.

use super::*;
use crate::procedure::Procedure;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "voter-list",
    row: None,
    about: "a static voter list is edited under faults, by one voter at a time or by two",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let (procedure, voters, added) = random.pick(&[
        (Procedure::Add, 1, 2),
        (Procedure::Add, 3, 2),
        (Procedure::Remove, 3, 0),
        (Procedure::Remove, 5, 0),
        (Procedure::AddMinority, 3, 2),
        (Procedure::AddMinority, 3, 2),
        (Procedure::AddMajority, 1, 2),
        (Procedure::Fork, 1, 2),
        (Procedure::PreventedFork, 1, 2),
    ]);
    let mut plan = default::drawn(random, voters, added, false);
    if random.percent(40) {
        plan.snapshots = Snapshots::drawn(random);
    }
    if !matches!(procedure, Procedure::Add | Procedure::Remove) {
        // The rules for such an edit need pre-votes.
        plan.generations.fill(Generation::Newest);
    }
    if !matches!((procedure, voters), (Procedure::Add, 3) | (Procedure::Remove, 5)) {
        // A repair needs an undamaged majority that overlaps every earlier one.
        plan.schedule.retain(|(_, action)| !matches!(action, Action::Rot { .. }));
    }
    // A guarded voter that has no log elects nobody, so only unguarded ones complete these edits.
    if procedure == Procedure::Fork || procedure == Procedure::AddMajority && random.percent(70) {
        plan.unguarded = vec![1, 2];
    }
    // Only the rule about the previous majority keeps these from electing a stale voter.
    if procedure == Procedure::AddMinority && random.percent(60) {
        plan.unguarded = vec![3, 4];
    }
    plan.at(0, Action::procedure(procedure));
    plan
}
