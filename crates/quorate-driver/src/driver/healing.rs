//! Healing of damage that is found while running, and the driver's part in a repair.
//!
//! The state machine has usually applied the damaged data, so a new snapshot replaces it. Failing
//! that, a leader hands over, and a follower reopens its directory, which puts it under repair.
//! Until then the replica votes as usual, because it still knows the true end of its log.
//!
//! An empty voter can also reopen its directory to [give up its id](Driver::give_up_borrowed_id).

use std::time::Duration;

use quorate_core::config::Recovered;
use quorate_core::io::{Input, Reply, WriteId};
use quorate_core::repair::Loss;
use quorate_core::{DirectoryId, Instant, Offset, StartError};
use quorate_storage::fs::FileSystem;
use quorate_storage::{LogReader, ScrubStep, StorageError, checkpoint};

use super::history::HistoryState;
use super::observers::Observers;
use super::{Driver, Replies, TARGET};
use crate::apply::{Notice, Requester};
use crate::damage::{Damage, Place, ScrubJob, Scrubbed, StorageHealth};
use crate::{Limits, Log};

/// The time between requests for a snapshot that covers the damage.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);

/// The number of such requests before a hand-over or a repair.
const SNAPSHOT_ATTEMPTS: u32 = 3;

/// The interval between log lines about an unfinished repair.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// An empty voter names the silent voters once the running ones have had time to respond.
const FIRST_EMPTY_REPORT: Duration = Duration::from_secs(3);

/// Reads for fetchers wait behind a scrub step, so it is kept short.
const MAX_SCRUB_STEP_BYTES: u64 = 1 << 20;

pub(super) struct HealthState {
    statistics: StorageHealth,
    healing: Option<Healing>,
    /// Whether the damage keeps the replica from truncating, and so from using any Fetch response.
    blocks_truncation: bool,
    /// The time of the next scrub step, unless one is in flight or the scrub is off.
    scrub_at: Option<Instant>,
    /// The time of the next log line, during a repair.
    report_at: Option<Instant>,
    /// The id that the directory takes if it turns out not to belong to a new cluster.
    spare_id: Option<DirectoryId>,
}

struct Healing {
    error: StorageError,
    /// All known damage is gone once the log starts above this offset.
    offset: Offset,
    attempts: u32,
    attempt_at: Instant,
    /// A node that is elected again backs off, since no other voter may be able to lead.
    hand_overs: u32,
    hand_over_at: Instant,
}

impl HealthState {
    pub(super) fn new(limits: Limits, loss: Option<Loss>, now: Instant) -> HealthState {
        HealthState {
            statistics: StorageHealth::default(),
            healing: None,
            blocks_truncation: false,
            // Recovery has just checked the directory.
            scrub_at: (limits.scrub_bytes_per_second > 0).then(|| now + limits.scrub_interval),
            // With an intact log, the repair normally ends as soon as the other voters respond.
            report_at: loss.map(|loss| match loss {
                Loss::Votes => now + REPORT_INTERVAL,
                Loss::Unknown => now + FIRST_EMPTY_REPORT,
                _ => now,
            }),
            spare_id: None,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let attempt_at = self.healing.as_ref().map(|healing| healing.attempt_at);
        [attempt_at, self.scrub_at, self.report_at].into_iter().flatten().min()
    }
}

impl<R: Replies> Driver<R> {
    /// The condition of the directory.
    pub fn storage_health(&self) -> StorageHealth {
        StorageHealth {
            damage: self.health.healing.as_ref().map(|healing| healing.error.to_string()),
            repair: self.replica.repair_status(),
            free_bytes: self.snapshots.free_bytes,
            ..self.health.statistics.clone()
        }
    }

    /// Reports unreadable data. The driver logs it once and starts to heal it.
    pub fn on_damage(&mut self, now: Instant, damage: Damage) {
        let Damage { place, error } = damage;
        let log = self.replica.log_start()..self.replica.log_end();
        let offset = match place {
            Place::Log(offset) | Place::Unapplied(offset) if log.contains(&offset) => offset,
            Place::Snapshot(id) if self.replica.snapshots().iter().any(|it| it.id == id) => {
                id.offset
            }
            // The data was deleted while it was being read.
            _ => return,
        };
        if matches!(place, Place::Unapplied(_)) && self.is_sole_voter() {
            // Neither the state machine nor another voter has a copy.
            return self.on_storage_failed(now, error);
        }
        if let Some(healing) = &mut self.health.healing {
            healing.offset = healing.offset.max(offset);
            return;
        }
        tracing::error!(
            target: TARGET, %error, %offset,
            "found damaged data; this node will replace it with a new snapshot or a copy from \
             another voter. Check the disk"
        );
        self.health.statistics.damage_found += 1;
        let (attempt_at, hand_over_at) = (now, now);
        self.health.healing =
            Some(Healing { error, offset, attempts: 0, attempt_at, hand_overs: 0, hand_over_at });
    }

    /// Takes the result of a scrub step, and schedules the next one.
    pub fn on_scrubbed(&mut self, now: Instant, result: Scrubbed) {
        let mut pause = Duration::from_secs(1);
        match result.0 {
            Ok(ScrubStep::Checked { bytes }) => {
                self.health.statistics.scrubbed_bytes += bytes;
                let rate = self.limits.scrub_bytes_per_second.max(1);
                pause = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
            }
            Ok(ScrubStep::PassComplete) => {
                self.health.statistics.scrub_passes += 1;
                pause = self.limits.scrub_interval;
            }
            Ok(ScrubStep::DamagedLog { offset, error }) => {
                self.on_damage(now, Damage { place: Place::Log(offset), error });
            }
            Ok(ScrubStep::DamagedSnapshot { id, error }) => {
                self.on_damage(now, Damage { place: Place::Snapshot(id), error });
            }
            Err(error) => {
                tracing::warn!(target: TARGET, %error, "the scrub cannot read; it will try again");
                pause = pause.max(self.limits.scrub_interval);
            }
        }
        self.health.scrub_at = Some(now + pause.max(Duration::from_millis(1)));
    }

    /// Lets an empty voter change its directory id to `spare_id` if it finds a leader before its
    /// wait has ended. Another disk may have the present id, and would vote without the records that
    /// this one acknowledges. The voter set must then be changed, as for any new disk.
    ///
    /// Call it before the first turn, and not for a damaged directory. It has no effect unless the
    /// replica still waits, or is being repaired because it has found a leader earlier.
    pub fn give_up_borrowed_id(&mut self, spare_id: DirectoryId) {
        let repair = self.replica.repair_status();
        if repair.is_some_and(|repair| repair.is_election_state_lost && !repair.is_log_intact) {
            self.health.spare_id = Some(spare_id);
        }
    }

    /// The id to write into `meta.properties` before the directory is reopened, if it must change.
    pub fn new_directory_id(&self) -> Option<DirectoryId> {
        let spare_id = self.health.spare_id?;
        let has_found_leader = !self.replica.repair_status()?.is_empty;
        has_found_leader.then_some(spare_id)
    }

    /// Whether to close the directory, open it again and call [`Driver::on_reopened`]. Ask at the
    /// end of a turn, and pass in nothing in between.
    pub fn must_reopen(&self) -> bool {
        self.wants_reopen() && self.replica.can_restart()
    }

    pub(super) fn wants_reopen(&self) -> bool {
        let healing = self.health.healing.as_ref();
        let needs_repair = healing.is_some_and(|healing| healing.attempts > SNAPSHOT_ATTEMPTS)
            && (self.replica.responding_leader().is_some() || self.health.blocks_truncation);
        (needs_repair || self.new_directory_id().is_some())
            && self.snapshots.requests.writing_since().is_none()
            && !self.is_stopping()
    }

    /// Restarts the replica on the reopened directory. Discard the old store's reports and all
    /// unfinished reads and snapshot jobs. The applier keeps its state, but needs the
    /// [new log](crate::apply::Applier::set_log).
    ///
    /// # Errors
    /// The configuration does not match the recovered state. The node must stop.
    pub fn on_reopened<F: FileSystem>(
        &mut self,
        now: Instant,
        recovered: Recovered,
        reader: LogReader<F>,
    ) -> Result<(), StartError> {
        let committed = recovered.snapshots.last().map_or(Offset::ZERO, |latest| latest.id.offset);
        let log = Log::new(recovered.log_end, self.limits.tail_bytes);
        let new_directory_id = self.new_directory_id();
        let loss = recovered.loss;
        let restart = Input::Restart { recovered: Box::new(recovered), new_directory_id };
        // The writes of this step are for the new log, so they are queued below.
        if let Reply::RestartFailed(error) = self.replica.step(now, restart, &mut self.output) {
            return Err(error);
        }
        (self.log, self.committed, self.durable) = (log, committed, WriteId::default());
        self.history = HistoryState::new(reader.clone());
        self.is_boundary_on_disk = boundary_check(reader);
        (self.reads_in_flight, self.observers) = (0, Observers::new(self.limits));
        self.notices.push(Notice::Reopened { committed });
        let statistics = std::mem::take(&mut self.health.statistics);
        self.health = HealthState { statistics, ..HealthState::new(self.limits, loss, now) };
        self.finish_step(now, None, 0, 0);
        self.load_last_batch(now);
        Ok(())
    }

    /// Whether a batch starts at an offset below the tail. Returns `None` if it is unreadable.
    pub(super) fn check_boundary_on_disk(&mut self, now: Instant, offset: Offset) -> Option<bool> {
        let result = (self.is_boundary_on_disk)(offset);
        if let Err(error) = &result
            && let Some(damage) = Damage::of(Place::Log(offset), error)
        {
            self.health.blocks_truncation = true;
            self.on_damage(now, damage);
        }
        result.ok()
    }

    /// Heals a damaged snapshot that retention has found, which would otherwise block it for good.
    pub(super) fn on_clean_failed(&mut self, now: Instant, error: &StorageError) {
        if let StorageError::Corrupt { path, .. } | StorageError::Io { path, .. } = error
            && let Some(name) = path.file_name().and_then(|name| name.to_str())
            && let Some(id) = checkpoint::parse_file_name(name)
            && let Some(damage) = Damage::of(Place::Snapshot(id), error)
        {
            return self.on_damage(now, damage);
        }
        tracing::warn!(
            target: crate::snapshot_worker::TARGET, %error,
            "the log is not cleaned: a snapshot cannot be read"
        );
    }

    pub(super) fn run_health_timers(&mut self, now: Instant) {
        self.heal(now);
        self.watch_repair(now);
        if self.health.scrub_at.take_if(|at| *at <= now).is_some() {
            let max_bytes = self.limits.scrub_bytes_per_second.min(MAX_SCRUB_STEP_BYTES);
            self.actions.scrub = Some(ScrubJob {
                log_start: self.replica.log_start(),
                snapshot: self.replica.snapshots().last().map(|latest| latest.id),
                max_bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
            });
        }
    }

    fn heal(&mut self, now: Instant) {
        let Some(mut healing) = self.health.healing.take() else { return };
        let latest = self.replica.snapshots().last().map(|latest| latest.id);
        if let Some(to) = latest.filter(|latest| latest.offset > healing.offset) {
            self.step(now, Input::MoveLogStart { to });
            self.health.blocks_truncation = false;
            tracing::info!(target: TARGET, snapshot = %to, "a snapshot replaced the damaged data");
            return;
        }
        if healing.attempt_at <= now {
            // Attempts slow down, since each can write a snapshot to a failing disk.
            let excess = healing.attempts.saturating_sub(SNAPSHOT_ATTEMPTS);
            healing.attempt_at = now + ATTEMPT_INTERVAL * (1 << excess.min(5));
            if self.snapshots.requests.writing_since().is_none() {
                healing.attempts = healing.attempts.saturating_add(1);
                let by = Requester::Local(self.snapshots.requests.last_local);
                self.notices.push(Notice::SnapshotRequested(by));
                self.hand_over_if_stuck(now, &mut healing);
            }
        }
        self.health.healing = Some(healing);
    }

    fn hand_over_if_stuck(&mut self, now: Instant, healing: &mut Healing) {
        // A sole voter resigns only if its damaged snapshot is at the log end. The first record of
        // its next epoch makes a newer snapshot possible.
        let can_help = !self.is_sole_voter() || healing.offset == self.replica.log_end();
        if healing.attempts <= SNAPSHOT_ATTEMPTS || now < healing.hand_over_at || !can_help {
            return;
        }
        let view = self.replica.describe(now);
        if view.role == "leader" {
            tracing::warn!(target: TARGET, "resigning: no snapshot covers the damaged data");
            healing.attempts = 0;
            healing.hand_overs = (healing.hand_overs + 1).min(9);
            healing.hand_over_at = now + Duration::from_secs(1 << healing.hand_overs);
            healing.attempt_at = now + ATTEMPT_INTERVAL;
            self.on_resign(now, view.epoch);
        }
    }

    fn watch_repair(&mut self, now: Instant) {
        let Some(report_at) = self.health.report_at else { return };
        match self.replica.repair_status() {
            None => {
                match self.replica.log_end() {
                    Offset::ZERO => tracing::info!(target: TARGET, "all voters have responded"),
                    log_end => tracing::info!(target: TARGET, %log_end, "the repair is complete"),
                }
                self.health.report_at = None;
                self.health.spare_id = None;
                self.actions.finishes_repair = true;
            }
            Some(status) if report_at <= now => {
                tracing::warn!(target: TARGET, "this node is {status}");
                self.health.report_at = Some(now + REPORT_INTERVAL);
            }
            Some(_) => {}
        }
    }

    fn is_sole_voter(&self) -> bool {
        !self.replica.is_under_repair() && self.replica.voters().ids().eq([self.replica.id()])
    }
}

pub(super) fn boundary_check<F: FileSystem>(
    reader: LogReader<F>,
) -> Box<dyn Fn(Offset) -> Result<bool, StorageError> + Send> {
    Box::new(move |offset| reader.is_boundary(offset))
}
