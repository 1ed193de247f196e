//! Linearizable reads on all nodes, and leadership transfers.

use super::*;

pub(super) const UNDER_FAULTS: Scenario = Scenario {
    name: "reads",
    row: None,
    about: "reads on all nodes and transfers, under every kind of fault and changes of the voters",
    plan: under_faults,
    expect: nothing_more,
};

pub(super) const DEPOSED_LEADER: Scenario = Scenario {
    name: "reads-deposed-leader",
    row: None,
    about: "reads reach a leader that is paused, slow or refusing, and has been replaced unawares",
    plan: deposed_leader,
    expect: |_, history| at_least("leaders", history.leaders().count(), 2),
};

pub(super) const REMOVED_LEADER: Scenario = Scenario {
    name: "reads-removed-leader",
    row: None,
    about: "reads reach a leader that has removed itself, while the new voters elect another",
    plan: removed_leader,
    expect: |_, history| at_least("leaders", history.leaders().count(), 2),
};

pub(super) const RETURNING_VOTER: Scenario = Scenario {
    name: "reads-returning-voter",
    row: None,
    about: "a voter reads from the leader that it has deposed, after damage or at a wrong address",
    plan: returning_voter,
    expect: |_, history| at_least("leaders", history.leaders().count(), 2),
};

pub(super) const TRANSFERS: Scenario = Scenario {
    name: "transfers",
    row: None,
    about: "transfers under load, asked of any node: each reaches its target in one epoch",
    plan: transfers,
    expect: each_in_one_epoch,
};

/// Schedules reads on random nodes at about this interval.
fn read_every(plan: &mut Plan, random: &mut Random, (from, to): (Micros, Micros), gap: Micros) {
    let mut at = from + random.below(gap);
    while at < to {
        plan.at(at, Action::read(random.number()));
        at += 1 + random.below(2 * gap);
    }
}

fn under_faults(random: &mut Random) -> Plan {
    let base = random.pick(&[default::SCENARIO, membership::SCENARIO, corruption::SCENARIO]);
    let mut plan = (base.plan)(random);
    let (until, gap) = (plan.quiet_at, random.pick(&[20 * MS, 100 * MS]));
    read_every(&mut plan, random, (0, until), gap);
    // Bursts let confirmations overlap.
    for _ in 0..4 {
        let at = random.below(until - 100 * MS);
        read_every(&mut plan, random, (at, at + 100 * MS), MS);
    }
    for _ in 0..random.pick(&[0, 5, 20]) {
        plan.at(random.within(SECOND, until), Action::transfer(random.number(), random.below(5)));
    }
    plan
}

/// A quorum with a fetch timeout of 400 ms. Its leader resigns after 600 ms.
fn impatient(random: &mut Random, voters: usize, observers: usize, quiet_at: Micros) -> Plan {
    let mut plan = Plan::calm(voters, observers, true, quiet_at);
    let timeouts = &mut plan.timeouts;
    (timeouts.election, timeouts.fetch, timeouts.fetch_max_wait) = (ms(200), ms(400), ms(50));
    // Short timeouts repeat a delayed Fetch. Long ones accept a delayed response.
    timeouts.request = ms(random.pick(&[100, 1000]));
    plan
}

/// Schedules dense writes and reads around a fault.
fn load(plan: &mut Plan, random: &mut Random, (from, to): (Micros, Micros)) {
    for at in (from..to).step_by(15_000) {
        plan.at(at + random.below(15 * MS), write(random));
    }
    read_every(plan, random, (from, to), 4 * MS);
}

/// A proposal to one of the nodes with a current token.
fn write(random: &mut Random) -> Action {
    Action::Propose { pick: random.number() | 1, records: 1, size: 10 }
}

fn deposed_leader(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 3, 5]);
    let mut plan = impatient(random, voters, 1, 6 * SECOND);
    if random.percent(50) {
        // Confirmations overlap only at a steady distance.
        plan.network.latency = (3 * MS, 3300);
    }
    for at in [2 * SECOND, 4 * SECOND] {
        // Few confirmations can be in flight. After a pause of the load, one from before the
        // election overlaps with one from after it.
        let pause = random.pick(&[0, 460 * MS]);
        load(&mut plan, random, (at - 100 * MS, at + 10 * MS));
        load(&mut plan, random, (at + 10 * MS + pause, at + 650 * MS));
        let (who, lasts) = (Target::Leader, random.within(600 * MS, 1200 * MS));
        let deaf = Action::Isolate { who, sends: true, hears: false, observers: false, lasts };
        match random.below(5) {
            // The voters' messages arrive after they have elected a successor.
            0 | 1 => {
                let by = random.within(480 * MS, 580 * MS);
                for n in 0..voters - 1 {
                    plan.at(at, Action::Slow { from: Target::Other(n), to: who, by, lasts });
                }
            }
            // The leader wakes up with old responses in its inbox.
            2 => {
                plan.at(at, Action::Pause { who, lasts: random.within(450 * MS, 600 * MS) });
                plan.at(at + MS, deaf);
            }
            // A refused connection elects a successor within milliseconds.
            3 => plan.at(at, Action::Refuse { who, lasts }),
            // The successor knows less of what is committed than the clients do.
            _ => {
                plan.at(at, write(random));
                let mute =
                    Action::Isolate { who, sends: false, hears: true, observers: true, lasts };
                plan.at(at + random.within(MS, 2 * MS), mute);
            }
        }
    }
    plan
}

/// A successor commits and is cut off, before the old leader has heard of it.
fn returning_voter(random: &mut Random) -> Plan {
    let (mut plan, at) = (Plan::calm(3, 0, true, 9 * SECOND), 7 * SECOND);
    plan.at(at, Action::Refuse { who: Target::Leader, lasts: 300 * MS });
    (20..28).for_each(|n| plan.at(at + n * 10 * MS, write(random)));
    let (from, to) = (at + 300 * MS, at + 1200 * MS);
    let who = Target::Other(random.index(2));
    if random.percent(60) {
        plan.at(at + 290 * MS, isolate(Target::Leader, SECOND));
        plan.at(at + 291 * MS, Action::Rot { who, live: false, down: 5 * MS });
        read_every(&mut plan, random, (from, to), 10 * MS);
    } else {
        // Only one node reads, because a round would tell the old leader of its successor. Its
        // state is current, so it asks only for the index.
        let read = Action::read(random.below(3));
        plan.at(
            at + 290 * MS,
            Action::Cut { from: Target::Leader, to: who, both: true, lasts: SECOND },
        );
        (from..to).step_by(10_000).for_each(|at| plan.at(at, read));
    }
    plan
}

/// The old leader and the voters that still reach it would be a majority, if it counted itself.
fn removed_leader(random: &mut Random) -> Plan {
    let voters = random.pick(&[2, 4]);
    let mut plan = impatient(random, voters, 0, 4 * SECOND);
    plan.changes_voters = true;
    let (at, loyal) = (2 * SECOND, (0..voters / 2 - 1).map(Target::Other));
    for to in loyal.chain([Target::Leader]) {
        for from in (voters / 2 - 1..voters - 1).map(Target::Other) {
            plan.at(at, Action::Cut { from, to, both: false, lasts: SECOND });
        }
    }
    load(&mut plan, random, (at + 300 * MS, at + 650 * MS));
    plan.at(at + 1, Action::RemoveVoter { who: Target::Leader });
    plan
}

fn transfers(random: &mut Random) -> Plan {
    let voters = random.pick(&[2, 3, 4, 5, 7]);
    let mut plan = Plan::calm(voters, 1, true, 10 * SECOND);
    plan.network.latency = (100, random.pick(&[800, 5 * MS]));
    plan.disk.sync = (200, random.pick(&[2 * MS, 20 * MS]));
    for at in (0..6).map(|n| 6 * SECOND + n * 600 * MS) {
        load(&mut plan, random, (at - 30 * MS, at + 90 * MS));
        plan.at(at, Action::transfer(random.number(), random.below(6)));
    }
    plan
}

/// The only targets in the schedule are those of the transfers.
fn each_in_one_epoch(_: &Plan, history: &History) -> Result<(), String> {
    let leaders: Vec<_> = history.leaders().collect();
    let targets: Vec<usize> = history.hits.iter().map(|(_, node)| *node).collect();
    let winners: Vec<usize> = leaders.iter().skip(1).map(|leader| leader.node).collect();
    at_least("transfers", targets.len(), 6)?;
    ensure(winners == targets, || format!("{winners:?} were elected, not {targets:?}"))?;
    let skips = leaders.windows(2).find(|pair| pair[0].epoch.next() != Some(pair[1].epoch));
    ensure(skips.is_none(), || format!("a transfer took several epochs: {skips:?}"))
}
