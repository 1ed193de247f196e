//! Logs that are cut short behind snapshots all the time, a follower that was away and finds nothing to fetch, and ends in
//! the middle of whatever is being written: no crash leaves a hole.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "snapshots",
    row: Some("databendlabs/openraft@674e78a"),
    about: "small snapshots, logs that begin later and later, and crashes in the middle of it",
    plan,
    expect,
};

fn plan(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 3, 5]);
    let is_dynamic = random.percent(50);
    let observers = if is_dynamic { random.pick(&[0, 1]) } else { 0 };
    let mut plan = Plan::calm(voters, observers, is_dynamic, 22 * SECOND);
    plan.timeouts = Timeouts { election: ms(300), fetch: ms(600), ..Timeouts::drawn(random) };
    plan.snapshots = Snapshots {
        every: random.pick(&[300, 1000]),
        retained: random.pick(&[0, 2000]),
        clean_every: random.pick(&[50 * MS, 300 * MS]),
        slice_bytes: random.pick(&[300, 2000, 64 << 10]),
        write: (50, random.pick(&[MS, 10 * MS])),
    };
    plan.disk.segment_bytes = random.pick(&[400, 2000, 64 << 10]);
    plan.disk.sync = (200, random.pick(&[2 * MS, 10 * MS]));
    plan.propose_every(random, 300 * MS, 15 * MS);
    for n in 0..2 {
        let away = isolate(Target::Other(random.index(voters - 1)), random.within(2000, 4000) * MS);
        plan.at((3 + 8 * n) * SECOND, away);
    }
    let mut at = 2 * SECOND;
    while at < plan.quiet_at - SECOND {
        let who = match random.percent(30) {
            true => Target::Leader,
            false => Target::Node(random.index(plan.nodes())),
        };
        let mid_write = random.percent(80).then(|| u32::try_from(random.below(10)).unwrap_or(0));
        let down = random.pick(&[10, 50, 400, 2500]) * MS;
        plan.at(at, Action::Crash { who, power: random.percent(60), mid_write, down });
        at += random.within(200, 1500) * MS;
    }
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    at_least("snapshots made", history.snapshots.len(), 5)?;
    at_least("log starts moved", history.log_starts.len(), 3)?;
    at_least("logs replaced by a snapshot", history.installs.len(), 1)
}
