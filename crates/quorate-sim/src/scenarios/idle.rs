//! A cluster that has nothing to do does nothing but fetch: a few messages for each node and second.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "idle",
    row: Some("KAFKA-17751"),
    about: "three voters and three observers, idle for five minutes",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 3, true, random.within(200, 300) * SECOND);
    // The short timeouts end no later than the default wait of a Fetch.
    plan.timeouts.fetch = ms(random.pick(&[2000, 500, 400]));
    plan.timeouts.request = ms(random.pick(&[2000, 2000, 500]));
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let leaders = history.leaders().count();
    ensure(leaders == 1, || format!("{leaders} leaders in an idle cluster"))
}
