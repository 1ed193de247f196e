//! The steps from Raft leader to active controller.
//!
//! A new leader aborts a transaction that its predecessor left open (KIP-868). If the log has no
//! `metadata.version`, it then appends the bootstrap records. It decides this after applying all
//! earlier epochs, so the records take effect once. Last, it withdraws the [`FalseClaims`] that it
//! has inherited. It becomes active when all these records are committed.
//!
//! A leader without a usable image fails requests, and resigns so that another voter can take over.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Instant, Offset};
use quorate_driver::service::Ticket;
use quorate_metadata::{BootstrapRecords, MetadataImage};
use quorate_wire::metadata::{AbortTransactionRecord, MetadataRecord};
use tracing::{error, info, warn};

use super::active::Active;
use crate::features::UnsupportedLevel;
use crate::health::Health;
use crate::moves::Helpers;
use crate::partitions::FalseClaims;
use crate::settings::ControllerConfig;
use crate::turn::error::{ApiError, unusable_error};
use crate::turn::{Turn, kafka3};

const MIN_HANDOVER_DELAY: Duration = Duration::from_secs(1);
const MAX_HANDOVER_DELAY: Duration = Duration::from_secs(300);

/// The time without a handover after which the delay starts at its minimum again.
const HANDOVER_MEMORY: Duration = Duration::from_secs(3600);

/// The part that this node plays in the current epoch.
pub(crate) enum Role {
    Standby,
    /// The leader waits for its activation records. `end` is known once they are in the log.
    Activating {
        last: Option<Ticket>,
        end: Option<Offset>,
    },
    Active(Box<Active>),
    /// The leader cannot act as the controller.
    Unusable {
        error: ApiError,
        resign_at: Instant,
    },
}

impl Role {
    /// Returns the active controller, or the error for a request that needs it.
    pub(crate) fn active(&mut self, turn: &Turn<'_, '_>) -> Result<&mut Active, ApiError> {
        match self {
            Role::Active(active) => Ok(active),
            // After NOT_CONTROLLER, clients would retry here at once and never see the reason.
            Role::Unusable { error, .. } => Err(error.clone()),
            Role::Standby | Role::Activating { .. } => {
                Err(ApiError::not_controller(turn.leader.filter(|id| *id != turn.config.node.0)))
            }
        }
    }

    /// Whether the role is `Activating` and its records end at or below `committed`.
    pub(crate) fn can_finish_activation(&self, committed: Offset) -> bool {
        matches!(self, Role::Activating { end: Some(end), .. } if *end <= committed)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Role::Active(active) => active.deadline(),
            Role::Unusable { resign_at, .. } => Some(*resign_at),
            Role::Standby | Role::Activating { .. } => None,
        }
    }

    pub(crate) fn on_tick(
        &mut self,
        turn: &mut Turn<'_, '_>,
        health: &Health,
        helpers: &mut Helpers,
    ) {
        match self {
            Role::Active(active) => active.on_tick(turn, health, helpers),
            Role::Unusable { resign_at, .. } if *resign_at <= turn.now() => turn.cx.resign(),
            _ => {}
        }
    }

    pub(crate) fn on_appended(&mut self, ticket: Ticket, offsets: Range<Offset>) {
        match self {
            Role::Active(active) => active.on_appended(ticket, offsets),
            Role::Activating { last, end } if *last == Some(ticket) => *end = Some(offsets.end),
            _ => {}
        }
    }
}

/// The activation state that outlives an epoch.
pub(crate) struct Activation {
    /// The records for a log without a `metadata.version`, or the reason why there are none.
    pub(crate) bootstrap: Result<BootstrapRecords, String>,
    /// The verdict on the last committed state that could be replayed.
    pub(crate) unsupported: Option<UnsupportedLevel>,
    pub(crate) false_claims: FalseClaims,
    has_disk_reader: bool,
    handover_delay: Duration,
    last_handover: Instant,
}

impl Activation {
    pub(crate) fn new(has_disk_reader: bool) -> Activation {
        Activation {
            bootstrap: Err("the metadata directory has none".to_owned()),
            unsupported: None,
            false_claims: FalseClaims::default(),
            has_disk_reader,
            handover_delay: Duration::ZERO,
            last_handover: Instant::default(),
        }
    }

    /// Appends the activation records of a new leader.
    pub(crate) fn start(&mut self, turn: &mut Turn<'_, '_>) -> Role {
        if let Some(level) = self.unsupported.clone() {
            return self.hand_over(turn.config, turn.now(), &level.reason);
        }
        let appended = self
            .append_records(turn)
            .map_err(|reason| format!("cannot bootstrap: {reason}"))
            .and_then(|last| Ok(self.append_corrections(turn)?.or(last)));
        match appended {
            Ok(last) => Role::Activating { last, end: last.is_none().then_some(Offset::ZERO) },
            Err(reason) => self.hand_over(turn.config, turn.now(), &reason),
        }
    }

    /// Returns the role of a leader whose activation records are committed.
    pub(crate) fn finish(&mut self, turn: &mut Turn<'_, '_>) -> Role {
        if let Some(level) = self.unsupported.clone() {
            return self.hand_over(turn.config, turn.now(), &level.reason);
        }
        if let Err(reason) = self.check_image(turn.image) {
            return self.hand_over(turn.config, turn.now(), &reason);
        }
        if kafka3::needs_zookeeper(turn.config, turn.latest()) {
            let reason = "the migration from ZooKeeper is unfinished, and only Kafka 3.9 controllers \
                          write to ZooKeeper; finish the migration with them";
            return self.hand_over(turn.config, turn.now(), reason);
        }
        let version = turn.metadata_version().name();
        info!(metadata.version = %version, "this node is the active controller");
        if turn.latest().has_unfinished_zk_migration() {
            warn!(
                "the migration from ZooKeeper is unfinished, and this controller does not \
                 write to ZooKeeper; finish the migration with Kafka 3.9 controllers"
            );
        }
        // The corrections are committed. `observe` does not see the ISRs that this leader writes.
        self.false_claims = FalseClaims::default();
        Role::Active(Box::new(Active::new(turn, self.has_disk_reader)))
    }

    /// Returns the reason why a leader that has replayed `image` would not become active.
    pub(crate) fn check(&self, image: &MetadataImage) -> Result<(), String> {
        self.batches(image, usize::MAX).map_err(|reason| format!("cannot bootstrap: {reason}"))?;
        match (image.failure(), image.metadata_version(), &self.bootstrap) {
            // The activation records set a supported version.
            (None, None, Ok(_)) => Ok(()),
            _ => self.check_image(image),
        }
    }

    /// Checks the image that results from the activation records.
    fn check_image(&self, image: &MetadataImage) -> Result<(), String> {
        Err(match (image.failure(), image.metadata_version(), &self.bootstrap) {
            (Some(failure), ..) => format!("cannot replay {failure}"),
            (_, None, Err(reason)) => {
                format!("the log has no metadata.version and needs bootstrap records: {reason}")
            }
            _ if image.latest().metadata_version().is_none() => {
                "the log has no metadata.version that this release supports".to_owned()
            }
            _ => return Ok(()),
        })
    }

    fn batches(
        &self,
        image: &MetadataImage,
        max_bytes: usize,
    ) -> Result<Vec<Vec<MetadataRecord>>, String> {
        Ok(match &self.bootstrap {
            _ if image.failure().is_some() => Vec::new(),
            Ok(records) => {
                records.activation_batches(image, max_bytes).map_err(|error| error.to_string())?
            }
            Err(_) if image.transaction_start().is_some() => {
                let reason = Some("Controller failover".to_owned());
                let abort = AbortTransactionRecord { reason, ..Default::default() };
                vec![vec![MetadataRecord::AbortTransaction(abort)]]
            }
            Err(_) => Vec::new(),
        })
    }

    fn append_records(&self, turn: &mut Turn<'_, '_>) -> Result<Option<Ticket>, String> {
        // Half of the limit leaves space for an AbortTransactionRecord in the first batch.
        let batches = self.batches(turn.image, turn.cx.max_append_bytes() / 2)?;
        let mut last = None;
        for batch in batches {
            last = turn.append_atomic(batch).map_err(|error| error.message.unwrap_or_default())?;
        }
        Ok(last)
    }

    fn append_corrections(&self, turn: &mut Turn<'_, '_>) -> Result<Option<Ticket>, String> {
        // Such a leader hands over when its activation ends, and must not change partitions.
        if self.check_image(turn.image).is_err()
            || kafka3::needs_zookeeper(turn.config, turn.latest())
        {
            return Ok(None);
        }
        let records = self.false_claims.corrections(turn.latest());
        if records.is_empty() {
            return Ok(None);
        }
        turn.append(records).map_err(|error| {
            let reason = error.message.unwrap_or_default();
            format!("cannot remove incomplete replicas from the leader candidates: {reason}")
        })
    }

    /// Schedules the resignation. The delay grows each time, because every voter may be in the same
    /// state, and the quorum still needs a stable leader for replication and voter changes.
    fn hand_over(&mut self, config: &ControllerConfig, now: Instant, reason: &str) -> Role {
        let delay = match now.since(self.last_handover) < HANDOVER_MEMORY {
            true => (self.handover_delay * 4).clamp(MIN_HANDOVER_DELAY, MAX_HANDOVER_DELAY),
            false => MIN_HANDOVER_DELAY,
        };
        (self.handover_delay, self.last_handover) = (delay, now);
        error!(?reason, ?delay, "this node leads but cannot act as the controller; it will resign");
        Role::Unusable { error: unusable_error(config, reason), resign_at: now + delay }
    }
}
