//! A voter that is slow or keeps crashing is replaced. `world/spares.rs` checks that.
//!
//! No voter may be replaced if all followers are slow.

use super::*;
use crate::pool::Pool;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "failing-voter",
    row: None,
    about: "spares replace a voter that is slow or keeps crashing, but none if all followers are slow",
    plan,
    expect: nothing_more,
};

const START: Micros = 8 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 3, 5]);
    let mut plan = Plan::calm(voters, if voters == 3 { 3 } else { 2 }, true, 55 * SECOND);
    plan.propose_every(random, SECOND, 300 * MS);
    let (victim, are_alike) = (random.index(voters), voters == 3 && random.percent(25));
    if are_alike {
        // They take turns at responding, so the leader keeps its majority.
        let lasts = random.within(3200, 4000) * MS;
        for turn in 0..2 {
            let who = Target::Other(turn);
            repeat(
                &mut plan,
                turn as u64 * lasts / 2,
                lasts + 20 * MS,
                Action::StickDisk { who, lasts },
            );
        }
    } else if random.percent(50) {
        let (who, lasts) = (Target::Node(victim), random.within(3500, 5000) * MS);
        repeat(&mut plan, 0, lasts + 20 * MS, Action::StickDisk { who, lasts });
    } else {
        let (down, up) = (random.pick(&[MS, SECOND, 4 * SECOND]), random.within(800, 1800) * MS);
        repeat(&mut plan, 0, down + up, crash(random, Target::Node(victim), down));
    }
    let failing = u8::try_from(victim).ok().filter(|_| !are_alike);
    plan.changes_voters = true;
    plan.at(0, Action::pool(Pool { failing, stays_unchanged: are_alike, ..Pool::default() }));
    plan
}

fn repeat(plan: &mut Plan, offset: Micros, period: Micros, action: Action) {
    let mut at = START + offset;
    while at < plan.quiet_at {
        plan.at(at, action);
        at += period;
    }
}
