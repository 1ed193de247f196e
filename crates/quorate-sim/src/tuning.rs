//! The limits of the event loop and the timing of its threads in one run.

use std::time::Duration;

use quorate_driver::apply::SnapshotTriggers;
use quorate_driver::{Limits, Retention};

use crate::clock::{MS, Micros, SECOND};
use crate::plan::{Action, Plan};
use crate::random::keyed;

/// Settings that follow from the plan and the seed. A plan whose disks can be slow
/// (`disk.slow_by > 0`) also gets low limits, stalling state machines and snapshot requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    pub(crate) limits: Limits,
    pub(crate) triggers: SnapshotTriggers,
    pub(crate) retention: Retention,
    seed: u64,
    /// The applier's tasks per thousand that stall, each for up to `disk.slow_by`.
    pub(crate) apply_stalls: u64,
    /// Whether a pause stops the applier as well as the driver.
    pub(crate) pauses_applier: bool,
    /// The duration of a round of observer responses.
    pub(crate) observer_round: Duration,
    /// The longest time between snapshot requests, if clients send any.
    pub(crate) snapshot_request_gap: Option<Micros>,
}

impl Tuning {
    pub(crate) fn new(plan: &Plan, seed: u64) -> Tuning {
        let has_snapshots = plan.snapshots.every > 0;
        let mut limits = Limits {
            tail_bytes: plan.disk.tail_bytes,
            retention_interval: Duration::from_micros(plan.snapshots.clean_every.max(MS)),
            // No grace period is the hardest case for fetchers.
            new_snapshot_grace: Duration::ZERO,
            served_snapshot_grace: Duration::ZERO,
            scrub_interval: Duration::from_secs(4),
            ..Default::default()
        };
        if !plan.schedule.iter().any(|(_, it)| matches!(it, Action::Rot { live: true, .. })) {
            limits.scrub_bytes_per_second = 0;
        }
        let bytes_between = if has_snapshots { plan.snapshots.every } else { u64::MAX };
        let mut tuning = Tuning {
            limits,
            triggers: SnapshotTriggers { bytes_between, interval: None },
            retention: Retention { bytes: Some(plan.snapshots.retained), age: None },
            seed,
            apply_stalls: 0,
            pauses_applier: true,
            observer_round: Duration::from_micros(20),
            snapshot_request_gap: None,
        };
        if plan.disk.slow_by > 0 {
            tuning.stress(seed, has_snapshots);
        }
        tuning
    }

    /// Seeds take turns with pipelining on, mixed and off. If mixed, a restart can change it.
    pub(crate) fn pipelines(&self, node: usize, boot: u64) -> bool {
        match self.seed % 3 {
            0 => true,
            1 => keyed(self.seed, [1, node as u64, boot, 0]).percent(70),
            _ => false,
        }
    }

    fn stress(&mut self, seed: u64, has_snapshots: bool) {
        let mut random = keyed(seed, [0; 4]);
        let (limits, ms) = (&mut self.limits, Duration::from_millis);
        limits.apply_queue_bytes = random.pick(&[200, 4 << 10, limits.apply_queue_bytes]);
        limits.apply_read_bytes = random.pick(&[500, 16 << 10]);
        // As in a node, this covers one read for each lagging voter and one for the observers.
        limits.cold_reads = random.pick(&[4, 16, limits.cold_reads]);
        limits.observer_round_responses = random.pick(&[1, limits.observer_round_responses]);
        limits.observer_round_bytes = random.pick(&[500, limits.observer_round_bytes]);
        limits.observer_response_bytes = random.pick(&[1 << 10, limits.observer_response_bytes]);
        limits.observer_cold_reads = random.pick(&[1, limits.observer_cold_reads]);
        limits.new_snapshot_grace = ms(random.pick(&[0, 200, 2000]));
        limits.served_snapshot_grace = ms(random.pick(&[0, 500, 5000]));
        limits.snapshot_waiters = random.pick(&[1, limits.snapshot_waiters]);
        limits.requested_snapshots = random.pick(&[1, limits.requested_snapshots]);
        self.apply_stalls = random.pick(&[0, 0, 3, 20]);
        self.pauses_applier = random.percent(50);
        self.observer_round = Duration::from_micros(random.pick(&[20, 500, 5000]));
        if has_snapshots {
            self.triggers.interval = random.pick(&[None, None, Some(ms(5000))]);
            self.retention.age = random.pick(&[None, None, Some(ms(3000))]);
            self.snapshot_request_gap = random.pick(&[None, Some(SECOND / 2), Some(4 * SECOND)]);
        }
        // Without it, the plan's own timeouts decide when a leader that lags hands over.
        self.limits.apply_lag = random.pick(&[Duration::ZERO, self.limits.apply_lag]);
    }
}
