//! A static quorum goes from three voters to five, or back, in one edit of the list.
//!
//! Without the rules of `docs/protocol/membership.md`, one previous voter helps the added voters to
//! elect a second leader, and a former leader refuses to truncate its uncommitted records.
//!
//! The scenario separates the added voters and one previous voter from the rest, restarts them
//! beside a voter that missed an election, and restarts a former leader with uncommitted records.
//! Half of the rolling edits kill the leader at each step.
//!
//! The operator avoids the unsafe sequences of `docs/operating/voters.md`: removed voters stop
//! first, and once a node has led under the list of five, a candidate with the list of three is
//! killed and gets the new list.

use super::*;
use crate::procedure::Procedure;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "resize",
    row: None,
    about: "a running static quorum goes from three voters to five, or back, in one edit",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let (procedure, voters, added) = random.pick(&[
        (Procedure::Grow, 3, 2),
        (Procedure::Grow, 3, 2),
        (Procedure::GrowAfterAbsence, 3, 2),
        (Procedure::Shrink, 5, 0),
        (Procedure::ShrinkWithTail, 5, 0),
    ]);
    let mut plan = default::drawn(random, voters, added, false);
    if random.percent(40) {
        plan.snapshots = Snapshots::drawn(random);
    }
    // The rules for such an edit need pre-votes, and a repair needs overlapping majorities.
    plan.generations.fill(Generation::Newest);
    plan.schedule.retain(|(_, action)| !matches!(action, Action::Rot { .. }));
    if procedure == Procedure::GrowAfterAbsence {
        // A guarded voter would not vote before the absent one has responded.
        plan.unguarded = vec![3, 4];
    }
    plan.at(0, Action::procedure(procedure));
    plan
}
