//! The leader removes itself while clients write: what it has appended is committed or refused, another leads, and it observes.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "removed-leader",
    row: Some("KAFKA-17608"),
    about: "leaders remove themselves under load, down to one voter: each time another leads soon",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(4, 0, true, 20 * SECOND);
    plan.changes_voters = true;
    plan.propose_every(random, SECOND, 40 * MS);
    for n in 0..3 {
        plan.at((4 + 4 * n) * SECOND, Action::RemoveVoter { who: Target::Leader });
    }
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let leaders = history.leaders().count();
    ensure(leaders == 4, || format!("{leaders} leaders, 4 are due"))?;
    ensure(history.voters.len() == 1, || format!("{:?} vote at the end", history.voters))?;
    let late = history.acknowledged.iter().filter(|(since, at, _)| at - since > SECOND).count();
    ensure(late == 0, || format!("{late} records took more than a second"))
}
