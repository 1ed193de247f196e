//! Followers that restart after their leader has died do not wait for the fetch timeout.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restarted-followers",
    row: None,
    about: "the leader is killed while all followers restart: they elect another one at once",
    plan,
    expect,
};

const CRASH_AT: Micros = 6 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 5, 7]);
    let mut plan = Plan::calm(voters, 0, random.percent(50), 12 * SECOND);
    plan.network.silent = 0;
    plan.propose_every(random, 5 * SECOND, 100 * MS);
    let crash = |who, down| Action::Crash { who, power: false, mid_write: None, down };
    for follower in 0..voters - 1 {
        plan.at(CRASH_AT, crash(Target::Other(follower), random.within(100, 200) * MS));
    }
    plan.at(CRASH_AT + 50 * MS, crash(Target::Leader, 5 * SECOND));
    plan
}

fn expect(plan: &Plan, history: &History) -> Result<(), String> {
    let restarts = history.starts.iter().filter(|(at, _)| *at > CRASH_AT);
    at_least("restarts", restarts.count(), plan.voters)?;
    let next = history.leaders().find(|change| change.at > CRASH_AT);
    ensure(next.is_some_and(|next| next.at <= CRASH_AT + 500 * MS), || {
        format!("the next leader is late: {next:?}")
    })
}
