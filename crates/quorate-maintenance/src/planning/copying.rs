//! The rules for copying one replica between two directories of a broker. This is not a stable API.
//!
//! Kafka suspends a partition's retention and compaction during such a copy. Both directories
//! therefore gain all that is written to the partition until the copy has caught up.

use std::fmt;
use std::time::Duration;

use super::directories::Shift;
use crate::plans::{Disks, Fill};

/// The longest wait for space or for progress. Brokers delete an old copy after a minute.
const STALL: Duration = Duration::from_secs(120);
/// The seconds of writes that arrive while a copy starts and ends.
const OVERHEAD_SECONDS: u64 = 10;
/// A throttled copy advances in bursts, so its speed shows only after this time.
const MEASUREMENT: Duration = Duration::from_secs(30);
/// A cancellation frees space only at the next retention check, by default within five minutes. So
/// a copy is cancelled once a directory would fill within three of those.
const LOOKAHEAD_SECONDS: u64 = 900;

/// The reason why a replica stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The replica or its new directory no longer exists.
    Gone,
    /// The new directory has failed during the copy. The broker then leaves the partition's
    /// retention off, in every release of Kafka (KAFKA-15082).
    LostTarget,
    /// A plan of moves needs the free space.
    Plan,
    /// The new directory cannot take the replica as it is now.
    NoSpace,
    /// The writes during the copy would not fit.
    Growth {
        /// The bytes per second at which they would, if there is such a rate.
        sufficient_rate: Option<u64>,
    },
    /// The running copy would fill the old directory.
    FillsSource,
    /// The running copy would fill the new directory.
    FillsTarget,
    /// The running copy makes no progress.
    Stalled,
    /// The broker has accepted the copy, but does not begin it.
    NotStarted,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const GROWTH: &str = "Kafka suspends its retention during a copy, and the writes meanwhile \
                              would fill a directory";
        f.write_str(match self {
            Obstacle::Gone => "the replica or its new directory is gone",
            Obstacle::LostTarget => "its new directory has failed during the copy",
            Obstacle::Plan => "a plan of moves has started",
            Obstacle::NoSpace => "the directory has too little space",
            Obstacle::Growth { sufficient_rate: Some(rate) } => {
                return write!(f, "{GROWTH}; it needs --rate {}KiB", rate.div_ceil(1024));
            }
            Obstacle::Growth { sufficient_rate: None } => {
                return write!(
                    f,
                    "{GROWTH} at any --rate; first lower its retention, or free space"
                );
            }
            Obstacle::FillsSource => "its writes would fill the old directory before the copy ends",
            Obstacle::FillsTarget => "its copy would fill the directory",
            Obstacle::Stalled => "its copy does not catch up at this --rate",
            Obstacle::NotStarted => "the broker does not start the copy",
        })
    }
}

/// The command's next action for a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Name this directory to the broker.
    Start(usize),
    /// Let the copy run.
    Continue,
    /// Wait for the deletion of an earlier copy.
    Wait,
    /// Name this directory, which has the replica, and so cancel the copy.
    Cancel(usize, Obstacle),
    /// Give the move up.
    Skip(Obstacle),
    /// The replica is in its new directory.
    Done,
}

/// Checks that a copy at this rate fits into both directories.
pub(super) fn check_start(
    disks: &Disks,
    [from, to]: [usize; 2],
    size: u64,
    writes: u64,
    rate: u64,
) -> Result<(), Obstacle> {
    let Ok(spare) = u64::try_from(disks.space(to, Fill::Starting) - size.cast_signed()) else {
        return Err(Obstacle::NoSpace);
    };
    let in_target = if disks.may_share(from, to) { spare / 2 } else { spare };
    // The old directory counts in bytes. A percentage would refuse the disks that need relief.
    let room = in_target.min(disks.directories[from].free);
    let Some(room) = room.checked_sub(writes * OVERHEAD_SECONDS) else {
        return Err(Obstacle::Growth { sufficient_rate: None });
    };
    // The log grows by size * writes / (rate - writes). A quarter more allows for a slower copy.
    let rate_for = |room: u64| {
        let excess = (u128::from(size) * u128::from(writes) * 5 / 4).div_ceil(room.max(1).into());
        u64::try_from(excess).unwrap_or(u64::MAX).saturating_add(writes)
    };
    if rate >= rate_for(room) {
        return Ok(());
    }
    // The free space varies with retention, so the advice counts on only half of it.
    let advised = rate_for(room / 2).max(2 * writes);
    Err(Obstacle::Growth { sufficient_rate: (advised <= 1 << 40).then_some(advised) })
}

/// The progress of one move. All times count from the same start.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The fewest bytes that the copy has lacked.
    least_gap: u64,
    /// The time at which that was reached, or at which the move got its turn.
    advanced_at: Duration,
    /// The time and the gap at which the copy was first seen.
    first: Option<(Duration, u64)>,
    /// Whether the broker may have begun the copy.
    has_started: bool,
}

impl Progress {
    /// Begins to watch a move.
    pub fn new(now: Duration) -> Progress {
        Progress { least_gap: u64::MAX, advanced_at: now, first: None, has_started: false }
    }

    /// Begins the measurements again, because the broker is away.
    pub fn interrupt(&mut self, now: Duration) {
        *self = Progress { has_started: self.has_started, ..Progress::new(now) };
    }

    /// Derives the next step from the broker's state, which a restart may have reset.
    pub fn step(
        &mut self,
        now: Duration,
        disks: &Disks,
        shift: &Shift,
        rate: u64,
        has_plan: bool,
    ) -> Step {
        let to = disks.directories.iter().position(|directory| directory.path == shift.to);
        let Some(current) = disks.replica(&shift.name.0, shift.name.1) else {
            return Step::Skip(Obstacle::Gone);
        };
        let Some(to) = to else {
            return Step::Skip(if self.has_started {
                Obstacle::LostTarget
            } else {
                Obstacle::Gone
            });
        };
        let from = current.directory;
        if from == to {
            return Step::Done;
        }
        let writes = shift.writes.max(current.write_rate());
        let Some(future) = disks.futures.get(&shift.name) else {
            let has_waited = now > self.advanced_at + STALL;
            return match check_start(disks, [from, to], current.size, writes, rate) {
                _ if has_plan => Step::Skip(Obstacle::Plan),
                Ok(()) if has_waited => Step::Skip(Obstacle::NotStarted),
                Ok(()) => {
                    self.has_started = true;
                    Step::Start(to)
                }
                Err(obstacle) if has_waited => Step::Skip(obstacle),
                Err(_) => Step::Wait,
            };
        };
        self.has_started = true;
        let gap = current.size.saturating_sub(future.size);
        if gap < self.least_gap {
            self.least_gap = gap;
            self.advanced_at = now;
        }
        let growth = writes * self.seconds_left(now, gap, rate.saturating_sub(writes));
        let in_target = if disks.may_share(from, to) { 2 * growth } else { growth };
        if disks.space(to, Fill::Running) < in_target.cast_signed() {
            Step::Cancel(from, Obstacle::FillsTarget)
        } else if disks.directories[from].free < growth {
            Step::Cancel(from, Obstacle::FillsSource)
        } else if now > self.advanced_at + STALL {
            Step::Cancel(from, Obstacle::Stalled)
        } else {
            Step::Continue
        }
    }

    /// Estimates the rest of the copy, up to the lookahead. `speed` is the rate less the writes.
    fn seconds_left(&mut self, now: Duration, gap: u64, mut speed: u64) -> u64 {
        let (since, first_gap) = *self.first.get_or_insert((now, gap));
        let elapsed = now.saturating_sub(since);
        // A slow disk, or a broker's own throttle, makes a copy slower than the rate.
        if elapsed >= MEASUREMENT {
            speed = speed.min(first_gap.saturating_sub(gap) / elapsed.as_secs());
        }
        gap.div_ceil(speed.max(1)).min(LOOKAHEAD_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::message::{
        DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic,
    };

    use super::Obstacle::*;
    use super::Step::*;
    use super::*;

    /// A replica of 50,000 KiB is in the first directory. All figures are in KiB.
    fn disks(free: [i64; 2], copied: Option<i64>) -> Disks {
        let mut response = DescribeLogDirsResponse::default();
        for (number, size) in [Some(50_000), copied].into_iter().enumerate() {
            let mut topic = DescribeLogDirsTopic { name: "t".to_owned(), ..Default::default() };
            topic.partitions.extend(size.map(|size| DescribeLogDirsPartition {
                partition_size: size << 10,
                is_future_key: number == 1,
                ..Default::default()
            }));
            let directory = DescribeLogDirsResult {
                log_dir: number.to_string(),
                total_bytes: (200_000 + number as i64) << 10,
                usable_bytes: free[number] << 10,
                topics: vec![topic],
                ..Default::default()
            };
            response.results.push(directory);
        }
        Disks::new(response, None)
    }

    fn shift(writes: u64) -> Shift {
        Shift { name: ("t".to_owned(), 0), to: "1".to_owned(), size: 0, writes: writes << 10 }
    }

    #[test]
    fn a_copy_starts_and_runs_only_while_its_growth_fits_into_both_directories() {
        let needs = |rate| Skip(Growth { sufficient_rate: rate });
        // The free space, the copied bytes, the writes, the rate, and the steps at 0, 31 and 121 s.
        for (free, copied, writes, rate, expected) in [
            ([0, 100_000], None, 0, 600, [Start(1), Start(1), Skip(NotStarted)]),
            ([0, 55_000], None, 0, 600, [Wait, Wait, Skip(NoSpace)]),
            ([12_000, 100_000], None, 200, 600, [Wait, Wait, needs(Some(2700 << 10))]),
            ([12_000, 100_000], None, 200, 1449, [Wait, Wait, needs(Some(2700 << 10))]),
            ([12_000, 100_000], None, 200, 1450, [Start(1), Start(1), Skip(NotStarted)]),
            ([1999, 100_000], None, 200, 1 << 20, [Wait, Wait, needs(None)]),
            ([99_000, 80_000], None, 200, 600, [Wait, Wait, needs(Some(1450 << 10))]),
            ([0, 100_000], Some(0), 0, 600, [Continue, Continue, Cancel(0, Stalled)]),
            ([19_999, 400_000], Some(10_000), 200, 600, [Cancel(0, FillsSource); 3]),
            ([99_000, 60_000], Some(10_000), 200, 600, [Cancel(0, FillsTarget); 3]),
            (
                [20_000, 400_000],
                Some(10_000),
                200,
                600,
                [Continue, Cancel(0, FillsSource), Cancel(0, FillsSource)],
            ),
        ] {
            let mut progress = Progress::new(Duration::ZERO);
            let steps = [0, 31, 121].map(|seconds| {
                let now = Duration::from_secs(seconds);
                progress.step(now, &disks(free, copied), &shift(writes), rate << 10, false)
            });
            assert_eq!(steps, expected, "{free:?} {copied:?} {writes} {rate}");
        }
    }

    #[test]
    fn a_copy_that_keeps_its_speed_runs_to_its_end() {
        let mut progress = Progress::new(Duration::ZERO);
        for second in 0..125 {
            let state = disks([25_000 - 200 * second, 200_000], Some(400 * second));
            let now = Duration::from_secs(second.unsigned_abs());
            assert_eq!(progress.step(now, &state, &shift(200), 600 << 10, true), Continue);
        }
    }

    #[test]
    fn a_move_ends_when_it_is_done_or_can_no_longer_start() {
        let step = |to: &str, has_plan| {
            let shift = Shift { to: to.to_owned(), ..shift(0) };
            let state = disks([0, 100_000], None);
            Progress::new(Duration::ZERO).step(Duration::ZERO, &state, &shift, 1, has_plan)
        };
        assert_eq!([step("0", true), step("1", true)], [Done, Skip(Plan)]);
        assert_eq!(step("2", false), Skip(Gone));
    }

    #[test]
    fn the_loss_of_a_target_differs_once_the_copy_has_started() {
        let mut failed = disks([0, 100_000], None);
        failed.directories.pop();
        for copied in [None, Some(10)] {
            let now = Duration::ZERO;
            let mut progress = Progress::new(now);
            assert_eq!(progress.step(now, &failed, &shift(0), 1 << 20, false), Skip(Gone));
            progress.step(now, &disks([0, 100_000], copied), &shift(0), 1 << 20, false);
            progress.interrupt(now);
            assert_eq!(progress.step(now, &failed, &shift(0), 1 << 20, false), Skip(LostTarget));
        }
    }
}
