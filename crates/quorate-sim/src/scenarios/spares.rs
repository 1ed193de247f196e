//! Leaders replace dead voters from a pool. `world/spares.rs` checks their decisions.
//!
//! The faults are flapping nodes, one-way links, deaths in the middle of a swap, differing
//! policies, an operator's changes, and at most one lost disk. Restarts or a rollout alone must
//! change no voter. In the end the voters must match the count and the zones, and stay unchanged.

use super::*;
use crate::pool::Pool;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "spares",
    row: None,
    about: "spares replace dead voters, amid faults, differing policies and an operator's changes",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let zones = random.pick(&[0, 2, 3, 3]);
    let has_leader_zone = random.percent(50);
    let mut pool = Pool { zones, has_leader_zone, stays_unchanged: true, ..Pool::default() };
    let mut plan = match random.below(10) {
        0 => restarts(random),
        2 if random.percent(50) => blocked_reassignment(random),
        1 => {
            pool.dissenters = random.pick(&[0b1, 0b110, 0b1_1010]);
            rollout(random)
        }
        _ => {
            pool.zones = random.pick(&[zones, zones, 4]);
            pool.dissenters = if random.percent(30) { random.number().to_le_bytes()[0] } else { 0 };
            pool.stays_unchanged = false;
            faults(random)
        }
    };
    plan.changes_voters = true;
    plan.at(0, Action::pool(pool));
    plan
}

fn calm(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 3, true, 70 * SECOND);
    plan.propose_every(random, SECOND, SECOND);
    plan
}

/// No voter is down for the delay while there is a leader.
fn restarts(random: &mut Random) -> Plan {
    let mut plan = calm(random);
    let (delay, mut at) = (Pool::delay(&plan), 10 * SECOND);
    while at < plan.quiet_at {
        let (other, down) = (Target::Node(random.index(5)), random.pick(&[MS, delay * 3 / 4]));
        let who = random.pick(&[Target::Leader, other]);
        match random.below(5) {
            // `Action::Blackout` would spread the starts over more than the delay.
            0 => {
                for who in (0..plan.nodes()).map(Target::Node) {
                    let down = 2 * delay + random.below(down);
                    plan.at(at, Action::Crash { who, power: true, mid_write: None, down });
                }
                at += 2 * delay;
            }
            1 => plan.at(at, Action::Shutdown { who, down }),
            _ => plan.at(at, crash(random, who, down)),
        }
        at += down + 5 * SECOND;
    }
    plan
}

/// Healthy nodes with different policies take turns at leading.
fn rollout(random: &mut Random) -> Plan {
    let mut plan = calm(random);
    for turn in 1..5 {
        plan.at(turn * 14 * SECOND, Action::transfer(random.number(), random.below(2)));
    }
    plan
}

/// A voter dies while an operator's reassignment waits for a node that is down.
fn blocked_reassignment(random: &mut Random) -> Plan {
    let mut plan = calm(random);
    plan.at(SECOND, crash(random, Target::Node(5), plan.quiet_at));
    plan.at(7 * SECOND, Action::AlterQuorum { voters: 0b10_0011 });
    let who = Target::Node(random.index(3));
    plan.at(10 * SECOND, crash(random, who, plan.quiet_at));
    plan
}

fn faults(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 3, 3, 5]);
    let mut plan = loop {
        let plan = default::drawn(random, voters, if voters == 3 { 3 } else { 2 }, true);
        if 6 * Pool::delay(&plan) < plan.quiet_at {
            break plan;
        }
    };
    plan.generations.fill(Generation::Newest);
    if random.percent(50) {
        plan.snapshots = Snapshots::drawn(random);
    }
    // A majority of every voter set must keep its disks, and a leader needs calm periods to act.
    let (mut has_loss, kept) = (false, random.pick(&[10, 30, 100]));
    plan.schedule.retain(|(_, action)| match action {
        Action::Wipe { .. } | Action::Rot { .. } => !std::mem::replace(&mut has_loss, true),
        Action::Propose { .. } => true,
        _ => random.percent(kept),
    });
    let delay = Pool::delay(&plan);
    let mut at = SECOND + delay;
    while at < plan.quiet_at {
        outage(random, &mut plan, at);
        if random.percent(30) {
            let who = Target::Node(random.index(plan.nodes()));
            let change = match random.below(4) {
                0 => Action::AddVoter { who },
                1 => Action::RemoveVoter { who },
                _ => Action::AlterQuorum { voters: random.below(1 << plan.nodes()) },
            };
            plan.at((at + random.below(2 * delay)).min(plan.quiet_at - 1), change);
        }
        at += random.within(delay, 4 * delay);
    }
    plan
}

fn outage(random: &mut Random, plan: &mut Plan, at: Micros) {
    let delay = Pool::delay(plan);
    let who = if random.percent(30) { Target::Leader } else { Target::Other(random.index(4)) };
    let (any, lasts) = (Target::Node(random.index(plan.nodes())), random.within(delay, 5 * delay));
    match random.below(6) {
        0 => plan.at(at, Action::Cut { from: Target::Leader, to: any, both: false, lasts }),
        1 => {
            let sends = random.percent(50);
            plan.at(at, Action::Isolate { who, sends, hears: !sends, observers: true, lasts });
        }
        2 => {
            let period = random.within(delay / 4, 2 * delay);
            for at in (0..4).map(|turn| at + turn * period) {
                plan.at(at.min(plan.quiet_at - 1), crash(random, any, period * 3 / 4));
            }
        }
        _ => plan.at(at, crash(random, who, lasts)),
    }
}
