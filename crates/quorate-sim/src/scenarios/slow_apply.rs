//! State machines and drivers stall independently while leaders change and snapshots replace logs.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-apply",
    row: None,
    about: "state machines fall behind while leaders change and snapshots replace logs",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 2, true, 15 * SECOND);
    plan.timeouts = Timeouts { election: ms(300), fetch: ms(600), ..Timeouts::drawn(random) };
    // The disks stay fast. This is the length of the state machines' stalls.
    plan.disk.slow_by = 2 * SECOND;
    plan.disk.segment_bytes = 1000;
    plan.wake = random.pick(&[(20, 100), (100, 5 * MS)]);
    plan.snapshots = Snapshots {
        every: random.pick(&[300, 1000]),
        retained: random.pick(&[0, 5000]),
        clean_every: 200 * MS,
        slice_bytes: random.pick(&[500, 64 << 10]),
        write: (50, random.pick(&[MS, 50 * MS])),
    };
    plan.propose_every(random, 300 * MS, 20 * MS);
    let mut at = SECOND;
    while at < plan.quiet_at {
        let (who, lasts) = (Target::Node(random.index(plan.nodes())), random.within(50, 1200) * MS);
        let action = match random.below(4) {
            0 => Action::Resign { who: Target::Leader },
            1 => Action::Pause { who, lasts },
            _ => isolate(who, lasts),
        };
        plan.at(at, action);
        at += random.within(100, 900) * MS;
    }
    plan
}
