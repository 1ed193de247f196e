//! The others have made a node a voter and need its vote, before it can read of that.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "unaware-voter",
    row: Some("etcd-io/raft@abb533c"),
    about: "a fourth voter is cut off from the leader as it is added, and the leader dies: the others elect one with its vote",
    plan,
    expect,
};

const DEATH: Micros = 6 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 1, true, 25 * SECOND);
    plan.changes_voters = true;
    plan.network.latency = (900, 1100);
    plan.propose_every(random, SECOND, 200 * MS);
    plan.at(5 * SECOND, Action::AddVoter { who: Target::Node(3) });
    // The leader has asked it what it supports, and its record is not there yet.
    let (from, to, lasts) = (Target::Leader, Target::Node(3), 2 * SECOND);
    plan.at(5 * SECOND + random.within(1500, 3500), Action::Cut { from, to, both: false, lasts });
    let (who, down) = (Target::Leader, 12 * SECOND);
    plan.at(DEATH, Action::Crash { who, power: true, mid_write: None, down });
    plan
}

fn expect(plan: &Plan, history: &History) -> Result<(), String> {
    let next = history.leaders().find(|change| change.at > DEATH);
    let patience = micros(2 * plan.timeouts.fetch + 4 * plan.timeouts.election);
    ensure(next.is_some_and(|next| next.at < DEATH + patience), || {
        format!("the leader died at {DEATH}, the next one is {next:?}")
    })
}
