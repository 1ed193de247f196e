//! The plan of a run: the faults of the Raft scenarios, plus operations of brokers and clients.

use crate::clock::{MS, Micros, SECOND};
use crate::plan::{Action, Generation, Plan, Target};
use crate::random::Random;
use crate::scenarios::{self, Scenario};

/// The scenario for the [`Controllers`](super::Controllers) workload. It is not in
/// [`scenarios::ALL`], whose scenarios suit any workload.
pub const SCENARIO: Scenario = Scenario {
    name: "controller",
    row: None,
    about: "the Kafka controller with brokers, producers and admin clients, under every kind of fault",
    plan,
    expect: |_, _| Ok(()),
};

/// Like [`SCENARIO`], for [`Controllers::with_early_fencing`](super::Controllers).
pub const FENCING: Scenario = Scenario {
    name: "fencing",
    about: "the same, with true and false evidence that brokers have failed, and with demotions",
    plan: |random| {
        let faulty = plan(random);
        if random.clone().percent(20) { calm(random) } else { faulty }
    },
    ..SCENARIO
};

/// Like [`SCENARIO`], with stored plans and healing.
pub const MOVES: Scenario = Scenario {
    name: "moves",
    about: "the same, with plans of partition moves, clients that interfere with them, and healing",
    ..SCENARIO
};

/// Like [`SCENARIO`], with the failover from impaired brokers.
pub const IMPAIRED: Scenario = Scenario {
    name: "impaired",
    about: "the same, with hung disks and isolated leaders, and the fencing of stalled brokers",
    plan: |random| if random.percent(60) { calm(random) } else { plan(random) },
    ..SCENARIO
};

/// Like [`MOVES`], with sizes. Without a quorum nothing can be reverted, so the controllers are calm.
pub const DISKS: Scenario = Scenario {
    name: "disks",
    about: "plans and healing with sizes, write rates, and directories that fill or fail",
    plan: calm,
    ..SCENARIO
};

/// The length of a calm run. It is odd, so that it tells such a plan from the others.
pub(super) const CALM: Micros = 40 * SECOND + 1;

/// The controllers fail only by resigning.
fn calm(random: &mut Random) -> Plan {
    let mut plan = Plan::calm(3, 0, true, CALM);
    for _ in 0..120 {
        plan.at(
            random.within(3 * SECOND, CALM - 1),
            Action::Propose { pick: random.number(), records: 0, size: 0 },
        );
    }
    for _ in 0..random.below(3) {
        plan.at(random.within(10 * SECOND, CALM - 1), Action::Resign { who: Target::Leader });
    }
    plan
}

fn plan(random: &mut Random) -> Plan {
    let base = random.pick(&["default", "snapshot-faults", "membership"]);
    let mut plan = (scenarios::find(base).expect("a built-in scenario").plan)(random);
    plan.generations.fill(Generation::Newest);
    // The image is larger than the ledger of the other scenarios.
    plan.snapshots.every *= 4;
    plan.snapshots.slice_bytes *= 4;
    if random.percent(40) {
        plan.disk.max_uncommitted_bytes = random.pick(&[200, 1000]);
    }
    // Brokers need a working quorum to get anywhere, so most runs keep only a part of the faults.
    let (faults, proposals) = (random.pick(&[20, 50, 100]), random.pick(&[0, 5]));
    plan.schedule.retain(|(_, action)| match action {
        Action::Propose { .. } => random.percent(proposals),
        Action::AddVoter { .. } | Action::RemoveVoter { .. } | Action::RaiseVersion => true,
        _ => random.percent(faults),
    });
    let mut at = 0;
    while at < plan.quiet_at {
        plan.at(at, Action::Propose { pick: random.number(), records: 0, size: 0 });
        let longest = if random.percent(30) { 2 * MS } else { 600 * MS };
        at += random.below(longest);
    }
    // If every Fetch waits seconds for the disk, hardly any request succeeds.
    if random.percent(85) {
        plan.disk.read.1 = plan.disk.read.1.min(20 * MS);
    }
    plan
}
