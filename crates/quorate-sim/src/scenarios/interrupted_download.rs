//! A voter downloads a snapshot over a link that fails more often than a whole download takes.
//!
//! Each gap gives a hint. Some also lose a chunk, so that the voter campaigns at its fetch timeout.

use quorate_core::reasons;

use super::*;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "interrupted-download",
    row: None,
    about: "a link that fails for 0.6 s every 4 s does not restart a snapshot download",
    plan,
    expect,
};

const AWAY_AT: Micros = 5 * SECOND;
const BACK_AT: Micros = 12 * SECOND;
const FIRST_GAP_AT: Micros = 14 * SECOND;
const QUIET_AT: Micros = 70 * SECOND;

fn plan(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 0, random.percent(50), QUIET_AT);
    plan.at(0, Action::host_probes(0));
    plan.snapshots = Snapshots {
        every: 4000,
        retained: 0,
        clean_every: 300 * MS,
        slice_bytes: 100,
        write: (50, MS),
    };
    plan.disk.segment_bytes = 2000;
    let voter = Target::Other(0);
    plan.at(AWAY_AT, crash(random, voter, BACK_AT - AWAY_AT));
    for write in 1..=100 {
        plan.at(AWAY_AT + write * 40 * MS, Action::Propose { pick: 1, records: 1, size: 300 });
    }
    // One chunk in 100 ms makes the download last several gaps.
    let lasts = QUIET_AT - BACK_AT;
    plan.at(BACK_AT, Action::Slow { from: Target::Leader, to: voter, by: 100 * MS, lasts });
    let mut gap_at = FIRST_GAP_AT + random.below(SECOND);
    // The leader may depend on the voter that downloads.
    if random.percent(50) {
        plan.at(gap_at, crash(random, Target::Other(1), QUIET_AT - gap_at));
    }
    while gap_at < QUIET_AT {
        let lasts = 600 * MS;
        plan.at(gap_at, Action::Cut { from: Target::Leader, to: voter, both: true, lasts });
        gap_at += 4 * SECOND;
    }
    plan
}

fn expect(plan: &Plan, history: &History) -> Result<(), String> {
    let install = history.installs.first().filter(|(at, ..)| *at < QUIET_AT);
    let (installed_at, voter, _) = install.ok_or("the download never ends between the gaps")?;
    let hinted = history.roles.iter().find(|change| {
        change.node == *voter
            && change.reason == reasons::LEADER_HOST_SILENT
            && change.at < *installed_at
    });
    ensure(hinted.is_none(), || format!("a hint interrupts the download: {hinted:?}"))?;
    let gaps = plan.schedule.iter().filter(|(_, action)| matches!(action, Action::Cut { .. }));
    at_least("gaps during the download", gaps.filter(|(at, _)| at < installed_at).count(), 2)
}
