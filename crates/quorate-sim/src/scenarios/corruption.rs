//! Synced data is damaged at the worst moments, and the quorum heals without an operator.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "corruption",
    row: None,
    about: "logs, snapshots and election state are damaged while voters lag and leaders fail",
    plan,
    expect: nothing_more,
};

const EPISODES: u64 = 4;
const EPISODE: Micros = 2 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let is_dynamic = random.percent(50);
    let observers = usize::from(is_dynamic && random.percent(25));
    let voters = random.pick(&[3, 3, 5]);
    let mut plan = Plan::calm(voters, observers, is_dynamic, SECOND + EPISODES * EPISODE);
    plan.timeouts = Timeouts {
        election: ms(200),
        election_backoff_max: ms(200),
        fetch: ms(600),
        request: ms(400),
        fetch_max_wait: ms(150),
        ..Timeouts::defaults()
    };
    plan.disk.segment_bytes = random.pick(&[1000, 8 << 10, 64 << 10]);
    plan.disk.tail_bytes = random.pick(&[0, 4 << 10]);
    plan.disk.fetch_max_bytes = random.pick(&[500, 16 << 10]);
    plan.disk.sync = (200, random.pick(&[MS, 10 * MS]));
    if random.percent(50) {
        plan.snapshots = Snapshots { every: 4000, write: (50, MS), ..Snapshots::drawn(random) };
    }
    if random.percent(30) {
        // Without pre-votes, an isolated voter is a candidate in epochs that nobody else knows.
        plan.generations[0] = Generation::V39;
    }
    plan.propose_every(random, 300 * MS, 60 * MS);
    for n in 0..EPISODES {
        episode(random, &mut plan, SECOND + n * EPISODE);
    }
    plan
}

fn episode(random: &mut Random, plan: &mut Plan, start: Micros) {
    let (other, lag) = (random.index(4), random.within(200, 900) * MS);
    let lagging = random.pick(&[Target::Other(other), Target::Other(other), Target::Leader]);
    plan.at(start, isolate(lagging, lag + random.pick(&[0, 0, SECOND])));
    if random.percent(30) {
        // The victim's last acknowledgements stay above the high watermark.
        let at = start + lag - 200 * MS;
        plan.at(at, Action::StickDisk { who: Target::Leader, lasts: 800 * MS });
    }
    let victim = random.pick(&[Target::Other(other + 1), Target::Other(other + 1), Target::Leader]);
    let (at, down) = (start + lag, random.pick(&[5, 50, 300]) * MS);
    plan.at(at, Action::Rot { who: victim, live: random.percent(20), down });
    let (power, mid_write) = (random.percent(50), u32::try_from(random.below(8)).ok());
    let during_repair = at + down + random.below(30 * MS);
    let who = Target::Leader;
    match random.below(7) {
        0 => plan.at(at + 1, Action::Crash { who, power, mid_write: None, down: 900 * MS }),
        1 => plan.at(at + 1, isolate(who, 900 * MS)),
        2 => plan.at(during_repair, Action::Crash { who: victim, power, mid_write, down }),
        3 => plan.at(during_repair, Action::Blackout { down }),
        4 => {
            let who = Target::Node(random.index(plan.nodes()));
            plan.at(during_repair, Action::Rot { who, live: false, down });
        }
        _ => {}
    }
}
