//! A quorum of one becomes one of two: whoever joins by itself fetches on meanwhile, and the leader, which has never heard from
//! anybody, leads on.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "second-voter",
    row: Some("KAFKA-19400"),
    about: "a node joins the only voter by itself: nobody else leads, and both are needed from then on",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(1, 1, true, 15 * SECOND);
    plan.changes_voters = true;
    plan.propose_every(random, SECOND, 50 * MS);
    if random.percent(50) {
        plan.joins[1] = true;
    } else {
        plan.at(random.within(3000, 9000) * MS, Action::AddVoter { who: Target::Node(1) });
    }
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let leaders = history.leaders().count();
    ensure(leaders == 1, || format!("{leaders} leaders"))?;
    voters_are(history, &[0, 1])
}
