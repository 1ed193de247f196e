//! A leader that falls silent is replaced in one election, soon after the fetch timeout.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "silent-leader",
    row: None,
    about: "the leader of 3, 5 or 7 voters is paused five times: each failover takes one election",
    plan,
    expect,
};

const PAUSES: u64 = 5;

fn plan(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 5, 7]);
    let mut plan = Plan::calm(voters, 0, random.percent(50), (6 + 7 * PAUSES) * SECOND);
    let has_load = random.percent(80);
    for n in 0..PAUSES {
        let at = (6 + 7 * n) * SECOND + random.below(SECOND);
        // Appends align the followers' timeouts, and leave their logs at different lengths.
        for _ in 0..if has_load { 20 } else { 0 } {
            let propose = Action::Propose { pick: 1, records: 1, size: 20 };
            plan.at(at - random.below(30 * MS), propose);
        }
        // A slow follower has a short log and times out last.
        if random.percent(50) {
            let (from, to) = (Target::Leader, Target::Other(random.index(voters - 1)));
            let by = random.within(5 * MS, 30 * MS);
            plan.at(at - 40 * MS, Action::Slow { from, to, by, lasts: 50 * MS });
        }
        plan.at(at, Action::Pause { who: Target::Leader, lasts: 4 * SECOND });
    }
    plan
}

fn expect(plan: &Plan, history: &History) -> Result<(), String> {
    let limit = micros(plan.timeouts.fetch) + 100 * MS;
    for (at, _) in plan.schedule.iter().filter(|(_, action)| matches!(action, Action::Pause { .. }))
    {
        let before = history.leaders().filter(|change| change.at < *at).last();
        let after = history.leaders().find(|change| change.at > *at);
        let (before, after) = before.zip(after).ok_or_else(|| format!("no failover at {at}"))?;
        let (elections, gap) = (after.epoch.0 - before.epoch.0, after.at - at);
        ensure(elections == 1 && gap <= limit, || {
            format!("the failover at {at} takes {elections} elections and {gap} us")
        })?;
    }
    Ok(())
}
