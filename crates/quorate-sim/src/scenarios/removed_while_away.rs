//! A voter is removed while it is cut off: back again it shakes nobody, and observes.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "removed-while-away",
    row: Some("hashicorp/raft#524"),
    about: "a voter that was removed while it was cut off comes back, and the leader stays",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(4, 0, true, 25 * SECOND);
    plan.changes_voters = true;
    plan.propose_every(random, SECOND, 100 * MS);
    let who = Target::Node(0);
    let lasts = random.within(3, 12) * SECOND;
    // Whoever led is elected anew without it.
    plan.at(4 * SECOND, isolate(who, lasts));
    plan.at(10 * SECOND, Action::RemoveVoter { who });
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let leaders = history.leaders_since(9 * SECOND);
    ensure(leaders == 0, || format!("{leaders} new leaders"))?;
    voters_are(history, &[1, 2, 3])
}
