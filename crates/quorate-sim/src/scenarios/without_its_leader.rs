//! A leader that removes itself counts no more: what one other voter lacks of two is not committed.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "without-its-leader",
    row: Some("KAFKA-16530"),
    about: "one of three voters is cut off when the leader removes itself: nothing is committed until it is back",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 0, true, 16 * SECOND);
    plan.changes_voters = true;
    plan.propose_every(random, SECOND, 20 * MS);
    let who = Target::Other(random.index(2));
    plan.at(4 * SECOND, isolate(who, 4 * SECOND));
    plan.at(5 * SECOND, Action::RemoveVoter { who: Target::Leader });
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let span = 5 * SECOND + 10 * MS..8 * SECOND;
    let told = history.acknowledged.iter().filter(|(_, at, _)| span.contains(at)).count();
    ensure(told == 0, || format!("{told} records are committed by one of two"))?;
    ensure(history.voters.len() == 2, || format!("{:?} vote at the end", history.voters))
}
