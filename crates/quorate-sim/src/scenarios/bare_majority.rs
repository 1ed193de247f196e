//! A leader with a bare majority survives pauses that outlast the fetch timeout, but not
//! check-quorum. The voters that are down never reject a pre-vote, so only the leader's rejection
//! brings the followers back in time.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bare-majority",
    row: None,
    about: "with a minority down, a follower or the leader pauses for 2.2 s: the leader stays",
    plan,
    expect,
};

const DOWN_AT: Micros = 6 * SECOND;
const PAUSE: Micros = 2200 * MS;
const PAUSES: u64 = 3;
const PAUSE_GAP: Micros = 5 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 3, 5]);
    let quiet_at = DOWN_AT + (PAUSES + 1) * PAUSE_GAP;
    let mut plan = Plan::calm(voters, 0, random.percent(50), quiet_at);
    plan.propose_every(random, 5 * SECOND, 40 * MS);
    let minority = voters / 2;
    for follower in 0..minority {
        let who = Target::Other(follower);
        let lasts = quiet_at - DOWN_AT;
        let is_killed = random.percent(50);
        plan.at(DOWN_AT, if is_killed { crash(random, who, lasts) } else { isolate(who, lasts) });
    }
    for pause in 1..=PAUSES {
        let who = random.pick(&[Target::Leader, Target::Other(minority)]);
        let at = DOWN_AT + pause * PAUSE_GAP + random.below(SECOND);
        plan.at(at, Action::Pause { who, lasts: PAUSE });
    }
    plan
}

fn expect(plan: &Plan, history: &History) -> Result<(), String> {
    let is_deposed = |change: &&RoleChange| {
        (DOWN_AT..plan.quiet_at).contains(&change.at)
            && matches!(change.role, "resigned" | "candidate")
    };
    let deposed = history.roles.iter().find(is_deposed);
    ensure(deposed.is_none(), || format!("a live leader was deposed: {deposed:?}"))?;
    for (at, action) in &plan.schedule {
        if matches!(action, Action::Pause { .. }) {
            let resumed = at + PAUSE;
            let next = history.acknowledged.iter().find(|(_, done, _)| *done >= resumed);
            ensure(next.is_some_and(|(_, done, _)| *done <= resumed + 300 * MS), || {
                format!("after the pause that ends at {resumed}, the next commit is {next:?}")
            })?;
        }
    }
    Ok(())
}
