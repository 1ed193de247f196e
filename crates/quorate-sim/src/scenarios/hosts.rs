//! True and false hints that the leader's host is lost (ADR 24).
//!
//! `host-hints` adds such hints to the faults of `reads`. In `lost-host`, followers that lose a
//! paused leader in turn must keep that leader, and a lost host must be replaced within 0.5 s.
//!
//! No other scenario has these hints. TCP is not modelled, and the recorded core scripts do not
//! replay.

use quorate_core::reasons;

use super::*;

pub(super) const UNDER_FAULTS: Scenario = Scenario {
    name: "host-hints",
    row: None,
    about: "true and false hints of a lost host, under every kind of fault, with reads and transfers",
    plan: under_faults,
    expect: nothing_more,
};

pub(super) const LOST: Scenario = Scenario {
    name: "lost-host",
    row: None,
    about: "followers that lose a paused leader in turn keep it; a lost host is replaced in 0.5 s",
    plan: lost,
    expect: replaced_only_when_lost,
};

const PAUSE_AT: Micros = 6 * SECOND;
const FIRST_LOSS_AT: Micros = 14 * SECOND;
const LOSSES: u64 = 3;
const LOSS_GAP: Micros = 8 * SECOND;

fn under_faults(random: &mut Random) -> Plan {
    let mut plan = (reads::UNDER_FAULTS.plan)(random);
    plan.at(0, Action::host_probes(random.pick(&[0, 5, 20, 50])));
    for _ in 0..3 {
        let lasts = random.within(200 * MS, 3 * SECOND);
        plan.at(random.below(plan.quiet_at), isolate(Target::Leader, lasts));
    }
    plan
}

fn lost(random: &mut Random) -> Plan {
    let voters = random.pick(&[3, 5, 7]);
    let mut plan = Plan::calm(voters, 0, random.percent(50), FIRST_LOSS_AT + LOSSES * LOSS_GAP);
    plan.at(0, Action::host_probes(0));
    // Each half of the followers is cut off in turn. The leader sends nothing meanwhile, so only
    // the withdrawal keeps the first half from granting the pre-votes of the second.
    plan.at(PAUSE_AT, Action::Pause { who: Target::Leader, lasts: 1200 * MS });
    for follower in 0..voters - 1 {
        let at = PAUSE_AT + if follower % 2 == 0 { 0 } else { 500 * MS };
        let to = Target::Other(follower);
        plan.at(at, Action::Cut { from: Target::Leader, to, both: false, lasts: 450 * MS });
    }
    for loss in 0..LOSSES {
        let at = FIRST_LOSS_AT + loss * LOSS_GAP + random.below(SECOND);
        // Appends leave the followers' logs at different lengths.
        for _ in 0..random.pick(&[0, 10, 10]) {
            plan.at(at - random.below(5 * MS), Action::Propose { pick: 1, records: 1, size: 20 });
        }
        plan.at(at, isolate(Target::Leader, 2 * SECOND));
    }
    plan
}

fn replaced_only_when_lost(plan: &Plan, history: &History) -> Result<(), String> {
    let before_loss = |change: &&RoleChange| (PAUSE_AT..FIRST_LOSS_AT).contains(&change.at);
    let changes = || history.roles.iter().filter(before_loss);
    let hinted = changes().filter(|change| change.reason == reasons::LEADER_HOST_SILENT);
    at_least("rounds against a live leader", hinted.count(), plan.voters - 1)?;
    let raised = changes().find(|change| change.role == "candidate");
    ensure(raised.is_none(), || format!("a live leader was replaced: {raised:?}"))?;
    for (at, action) in &plan.schedule {
        if matches!(action, Action::Isolate { .. }) {
            let next = history.leaders().find(|change| change.at > *at);
            ensure(next.is_some_and(|next| next.at - at <= 500 * MS), || {
                format!("after the loss at {at}, the next leader is {next:?}")
            })?;
        }
    }
    Ok(())
}
