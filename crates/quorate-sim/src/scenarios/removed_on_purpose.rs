//! Operators remove a voter that would join by itself: it stays out, also after it was started again, until somebody adds it.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "removed-on-purpose",
    row: Some("KAFKA-19850"),
    about: "a voter with auto-join is removed and restarted, and does not rejoin",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 0, true, 15 * SECOND);
    plan.changes_voters = true;
    plan.joins.fill(true);
    plan.propose_every(random, SECOND, 50 * MS);
    plan.snapshots.every = random.pick(&[0, 1000]);
    plan.at(5 * SECOND, Action::RemoveVoter { who: Target::Node(2) });
    for _ in 0..random.below(3) {
        let (who, power, down) = (Target::Node(2), random.percent(50), random.within(1, 1000) * MS);
        let at = random.within(5200, 10_000) * MS;
        plan.at(at, Action::Crash { who, power, mid_write: None, down });
    }
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    voters_are(history, &[0, 1])
}
