//! A service of leases, and the check that the replicated clock ends none early.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_app::{App, Context, Result, Snapshot, SnapshotReader};
use quorate_core::Offset;

use super::Apps;
use crate::checkers::ensure;
use crate::clock::{MS, Micros, SECOND};
use crate::plan::{Action, Plan, Target};
use crate::random::Random;
use crate::scenarios::Scenario;
use crate::workload::Workload;

pub(super) const NAME: &str = "replicated-clock";

/// The scenario for [`workload`].
pub const SCENARIO: Scenario = Scenario {
    name: "leases",
    row: None,
    about: "wall clocks jump by hours and leaders change: no lease ends early, and each ends",
    plan,
    expect: |_, _| Ok(()),
};

/// Clients take leases of up to 4 seconds. A run ends only once all have expired.
pub fn workload() -> impl Workload {
    let apps = Apps::new(Leases::default, |number| (number % 8, 1 + number / 8 % 4000));
    Apps { awaits_deadlines: true, ..apps }
}

fn plan(random: &mut Random) -> Plan {
    let mut plan = super::plan(random);
    // The checker has to allow for these, which would hide smaller errors.
    plan.schedule.retain(|(_, action)| !matches!(action, Action::JumpClock { .. }));
    let mut at = SECOND;
    while at < plan.quiet_at {
        let who = Target::Node(random.index(plan.nodes()));
        let by_ms = 3_600_000 * random.pick(&[-24, -1, 1, 24]);
        let pause = Action::Pause { who: Target::Leader, lasts: random.within(MS, 3 * SECOND) };
        plan.at(at, if random.percent(80) { Action::SetWall { who, by_ms } } else { pause });
        at += random.below(3 * SECOND);
    }
    plan
}

/// The end of each lease.
#[derive(Default)]
struct Leases(BTreeMap<u64, Duration>);

impl App for Leases {
    /// A lease, and its length in milliseconds.
    type Command = (u64, u64);
    /// The end of the new or existing lease.
    type Reply = Duration;

    fn apply(&mut self, at: &Context, (lease, ms): (u64, u64)) -> Result<Duration> {
        let end = *self.0.entry(lease).or_insert(at.time + Duration::from_millis(ms));
        if end > at.time { Ok(end) } else { Err("a command sees an expired lease".into()) }
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.0.clone()))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.records().collect::<Result<_>>()?;
        Ok(())
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.0.values().min().copied()
    }

    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        let expired = self.0.extract_if(.., |_, end| *end <= at.time).count();
        if expired > 0 { Ok(()) } else { Err("no deadline has passed".into()) }
    }
}

/// Checks that the time is equal on all replicas and never goes back. From any command to any later
/// call, it must advance by no more than the real time since that command was first sent.
pub(super) struct ClockChecker {
    /// The highest rate of a monotonic clock, in microseconds per second.
    rate: u64,
    /// The jumps of the monotonic clocks, and rounding.
    slack: Micros,
    sent: BTreeMap<u64, Micros>,
    times: BTreeMap<Offset, Duration>,
    /// The lowest lead of a command's time over its first sending, and that command's offset.
    lowest: Option<(i128, Offset)>,
}

impl ClockChecker {
    pub(super) fn new(plan: &Plan) -> ClockChecker {
        let jumps = plan.schedule.iter().map(|(_, action)| match action {
            Action::JumpClock { by, .. } => *by,
            _ => 0,
        });
        let rate = plan.clock_rates.iter().copied().max().unwrap_or(SECOND);
        let (sent, times) = Default::default();
        ClockChecker { rate, slack: jumps.sum::<Micros>() + 10, sent, times, lowest: None }
    }

    pub(super) fn on_sent(&mut self, command: u64, now: Micros) {
        self.sent.entry(command).or_insert(now);
    }

    pub(super) fn on_call(
        &mut self,
        at: &Context,
        command: Option<u64>,
        now: Micros,
    ) -> Result<(), String> {
        let Context { offset, time, .. } = *at;
        if let Some(first) = self.times.insert(offset, time) {
            return ensure(first == time, || {
                format!("{offset} has the times {first:?} and {time:?}")
            });
        }
        let before = self.times.range(..offset).next_back();
        ensure(before.is_none_or(|(_, it)| *it <= time), || {
            format!("the time goes back at {offset}")
        })?;
        let lead =
            |real: Micros| time.as_micros().cast_signed() - i128::from(real * self.rate / SECOND);
        if let Some((lowest, since)) = self.lowest {
            let early = lead(now) - lowest;
            ensure(early <= i128::from(self.slack), || {
                format!(
                    "at offset {offset}, a lease from offset {since} would end {early} us early"
                )
            })?;
        }
        let own = command.and_then(|id| self.sent.get(&id)).map(|sent| (lead(*sent), offset));
        self.lowest = self.lowest.into_iter().chain(own).min();
        Ok(())
    }
}
