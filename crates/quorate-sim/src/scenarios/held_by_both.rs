//! The first change of a single node counts its new voter at once: without it nothing is committed.

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "held-by-both",
    row: Some("databendlabs/openraft@beb0302"),
    about: "the only voter adds a second one, which is then cut off: nothing is committed until it is back",
    plan,
    expect,
};

const CUT: Micros = 4 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(1, 1, true, 15 * SECOND);
    plan.changes_voters = true;
    plan.propose_every(random, SECOND, 20 * MS);
    // The record may be on its way when the link is cut.
    let before = random.pick(&[0, MS, 2 * MS, 3 * MS, 100 * MS]) + random.below(MS);
    plan.at(CUT - before, Action::AddVoter { who: Target::Node(1) });
    let who = Target::Node(1);
    plan.at(CUT, isolate(who, 5 * SECOND));
    plan
}

fn expect(_: &Plan, history: &History) -> Result<(), String> {
    let added = history.changes.iter().find(|(.., outcome)| outcome.error == ErrorCode::NONE);
    let told =
        history.acknowledged.iter().filter(|(_, at, _)| (CUT..CUT + 5 * SECOND).contains(at));
    let told = told.count();
    match added {
        // It was one of two when the link was cut: a commit that was under way is the last.
        Some((at, ..)) if *at < CUT => {
            ensure(told <= 1, || format!("{told} records are committed by one of two"))
        }
        _ => Ok(()),
    }
}
