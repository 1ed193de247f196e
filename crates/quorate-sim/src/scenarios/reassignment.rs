//! Reassignments under leader changes. The simulated client sends each target once, like a command
//! that is killed after its request.

use quorate_core::message::{Changed, Request};

use super::*;

pub(super) const OUTLIVES_ITS_LEADER: Scenario = Scenario {
    name: "reassignment",
    row: None,
    about: "voters 1, 2, 3 become 4, 5, 6 although the client and the leader are killed halfway",
    plan: killed_halfway,
    expect: completes,
};

pub(super) const CHANGING_TARGETS: Scenario = Scenario {
    name: "changing-targets",
    row: None,
    about: "targets are set, replaced and cancelled just as their leaders crash or are cut off",
    plan: changing_targets,
    expect: nothing_more,
};

const REQUESTED_AT: Micros = 8 * SECOND;

/// Node 6 is down until then, so the reassignment waits halfway.
const LAST_NODE_STARTS_AT: Micros = 22 * SECOND;

fn three_and_three(random: &mut Random, quiet_at: Micros) -> Plan {
    let mut plan = Plan::calm(3, 3, true, quiet_at);
    plan.changes_voters = true;
    if random.percent(70) {
        // The record with the target soon exists only in snapshots.
        plan.snapshots =
            Snapshots { every: 500, retained: 0, clean_every: 50 * MS, ..Snapshots::never() };
        plan.disk.segment_bytes = 500;
    }
    plan.propose_every(random, SECOND, 250 * MS);
    plan
}

fn killed_halfway(random: &mut Random) -> Plan {
    let mut plan = three_and_three(random, 30 * SECOND);
    plan.at(SECOND, crash(random, Target::Node(5), LAST_NODE_STARTS_AT - SECOND));
    plan.at(REQUESTED_AT, Action::AlterQuorum { voters: 0b11_1000 });
    let down = random.pick(&[100 * MS, 3 * SECOND, 20 * SECOND]);
    plan.at(REQUESTED_AT + 100 * MS + random.below(SECOND), crash(random, Target::Leader, down));
    if random.percent(50) {
        plan.at(15 * SECOND, Action::Blackout { down: 500 * MS });
    }
    // Another leader dies during the remaining steps, or soon after them.
    let at = LAST_NODE_STARTS_AT + random.below(SECOND);
    plan.at(at, crash(random, Target::Leader, 2 * SECOND));
    plan
}

fn completes(_: &Plan, history: &History) -> Result<(), String> {
    ensure(
        matches!(&history.changes[..], [(_, Request::AlterQuorum(_), it)] if *it == Changed::DONE),
        || format!("expected one successful request, not {:?}", history.changes),
    )?;
    let halfway = REQUESTED_AT..LAST_NODE_STARTS_AT;
    at_least(
        "leaders elected halfway",
        history.leaders().filter(|it| halfway.contains(&it.at)).count(),
        1,
    )?;
    voters_are(history, &[3, 4, 5])
}

fn changing_targets(random: &mut Random) -> Plan {
    let mut plan = three_and_three(random, 45 * SECOND);
    let mut at = REQUESTED_AT;
    while at < plan.quiet_at - 5 * SECOND {
        // A node that is down keeps the target from completing at once.
        let (away, down) = (Target::Node(random.index(6)), random.below(5 * SECOND));
        plan.at(at - SECOND, crash(random, away, down));
        plan.at(at, Action::AlterQuorum { voters: 1 + random.below(0b11_1111) });
        at += random.pick(&[MS, 20 * MS, SECOND]);
        let who = Target::Node(random.index(6));
        let next = match random.below(6) {
            0 => Action::AddVoter { who },
            1 => Action::RemoveVoter { who },
            2 => Action::AlterQuorum { voters: 1 + random.below(0b11_1111) },
            _ => Action::AlterQuorum { voters: 0 },
        };
        plan.at(at, next);
        // The fault comes just before that request, before its commit, or after it.
        let fault_at = at - MS + random.pick(&[0, MS + 200, 3 * MS, 200 * MS]);
        let (who, lasts) = (Target::Leader, random.pick(&[SECOND, 4 * SECOND]));
        let fault = match random.below(4) {
            0 => isolate(who, lasts),
            1 => Action::Resign { who },
            2 => Action::transfer(random.below(6), random.below(5)),
            _ => crash(random, who, lasts),
        };
        plan.at(fault_at, fault);
        at += 4 * SECOND + random.below(3 * SECOND);
    }
    plan
}
