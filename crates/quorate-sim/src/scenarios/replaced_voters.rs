//! A leader that is cut off changes the voters in vain. The others change them otherwise, and their snapshot replaces its log:
//! whoever it had in mind counts no more, however high the offset was.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "replaced-voters",
    row: Some("databendlabs/openraft#1808"),
    about: "voters that were never committed end with the log that a snapshot replaces",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(4, 1, true, 25 * SECOND);
    plan.changes_voters = true;
    plan.snapshots =
        Snapshots { every: 500, retained: 0, clean_every: 50 * MS, ..Snapshots::never() };
    plan.disk.segment_bytes = 500;
    plan.propose_every(random, SECOND, 40 * MS);
    let who = Target::Leader;
    let lasts = 10 * SECOND;
    plan.at(4 * SECOND, isolate(who, lasts));
    plan.at(4 * SECOND + 20 * MS, Action::RemoveVoter { who: Target::Other(random.index(3)) });
    plan.at(18 * SECOND, Action::AddVoter { who: Target::Node(4) });
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    at_least("logs replaced by a snapshot", history.installs.len(), 1)?;
    voters_are(history, &[0, 1, 2, 3, 4])
}
