//! CreateSnapshot, which creates a snapshot on demand. Private to Quorate. The driver handles it,
//! not the Raft core.

use std::time::Duration;

use quorate_core::ids::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::message as wire;

use crate::describe_replica::{duration, millis, number};

/// A request to start a snapshot, or to poll one that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotWish {
    /// The maximum time to wait for the snapshot before responding.
    pub max_wait: Duration,
    /// The snapshot to poll, or `None` to start a new one.
    pub awaited: Option<OffsetAndEpoch>,
}

/// The response to a [`SnapshotWish`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotAnswer {
    /// The status of the request.
    pub outcome: SnapshotOutcome,
    /// The snapshot's id, if there is one.
    pub id: Option<OffsetAndEpoch>,
    /// The file size or, while writing, the size of the records written so far.
    pub bytes: u64,
    /// The number of data records written so far, if known.
    pub records: Option<u64>,
    /// The time spent on the snapshot.
    pub elapsed: Option<Duration>,
}

impl From<SnapshotOutcome> for SnapshotAnswer {
    fn from(outcome: SnapshotOutcome) -> SnapshotAnswer {
        SnapshotAnswer { outcome, id: None, bytes: 0, records: None, elapsed: None }
    }
}

/// The status of a snapshot request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The snapshot is complete and durable.
    Made,
    /// The snapshot is being written. Poll with its id.
    Writing,
    /// The request has not reached the state machine yet. Repeat it.
    Waiting,
    /// Another snapshot was already in progress. A node writes one at a time.
    UnderWay,
    /// No records were applied since the latest snapshot.
    NothingNew,
    /// The state machine cannot take a snapshot now, or does not support snapshots.
    NoneToGive,
    /// The node already retains the maximum number of requested snapshots.
    TooMany,
    /// Too many snapshot requests are pending.
    Busy,
    /// Writing the snapshot failed for the given reason.
    Failed(String),
    /// A snapshot from the leader replaced the log in the meantime.
    Overtaken,
    /// The polled snapshot is unknown to the node.
    Unknown,
    /// The node is shutting down.
    Stopping,
}

impl SnapshotOutcome {
    /// Without a reason, and its name on the wire.
    const NAMES: [(SnapshotOutcome, &'static str); 11] = [
        (SnapshotOutcome::Made, "made"),
        (SnapshotOutcome::Writing, "writing"),
        (SnapshotOutcome::Waiting, "waiting"),
        (SnapshotOutcome::UnderWay, "under-way"),
        (SnapshotOutcome::NothingNew, "nothing-new"),
        (SnapshotOutcome::NoneToGive, "none-to-give"),
        (SnapshotOutcome::TooMany, "too-many"),
        (SnapshotOutcome::Busy, "busy"),
        (SnapshotOutcome::Overtaken, "overtaken"),
        (SnapshotOutcome::Unknown, "unknown"),
        (SnapshotOutcome::Stopping, "stopping"),
    ];
    pub(crate) const FAILED: &'static str = "failed";

    /// The name used on the wire and in JSON output.
    pub fn name(&self) -> &'static str {
        let name = SnapshotOutcome::NAMES.iter().find(|(outcome, _)| outcome == self);
        name.map_or(SnapshotOutcome::FAILED, |(_, name)| name)
    }
}

pub(crate) fn wish_in(request: &wire::CreateSnapshotRequest) -> SnapshotWish {
    SnapshotWish {
        max_wait: duration(i64::from(request.max_wait_ms)).unwrap_or_default(),
        awaited: id_in(request.end_offset, request.epoch),
    }
}

/// Converts a snapshot request to its wire message.
pub fn wish_out(wish: &SnapshotWish) -> wire::CreateSnapshotRequest {
    let mut request = wire::CreateSnapshotRequest {
        max_wait_ms: i32::try_from(wish.max_wait.as_millis()).unwrap_or(i32::MAX),
        ..Default::default()
    };
    if let Some(id) = wish.awaited {
        (request.end_offset, request.epoch) = (id.offset.0, id.epoch.0);
    }
    request
}

pub(crate) fn answer_out(answer: &SnapshotAnswer) -> wire::CreateSnapshotResponse {
    let mut response = wire::CreateSnapshotResponse {
        outcome: answer.outcome.name().to_owned(),
        error_message: match &answer.outcome {
            // Nobody reads more.
            SnapshotOutcome::Failed(reason) => Some(reason.chars().take(1000).collect()),
            _ => None,
        },
        bytes: number(answer.bytes),
        records: answer.records.map_or(-1, number),
        elapsed_ms: answer.elapsed.map_or(-1, millis),
        ..Default::default()
    };
    if let Some(id) = answer.id {
        (response.end_offset, response.epoch) = (id.offset.0, id.epoch.0);
    }
    response
}

/// Converts a wire response. Returns `None` if the outcome is unknown or the size is negative.
pub fn answer_in(response: &wire::CreateSnapshotResponse) -> Option<SnapshotAnswer> {
    let named = SnapshotOutcome::NAMES.iter().find(|(_, name)| *name == response.outcome);
    let outcome = match named {
        Some((outcome, _)) => outcome.clone(),
        None if response.outcome == SnapshotOutcome::FAILED => {
            SnapshotOutcome::Failed(response.error_message.clone().unwrap_or_default())
        }
        None => return None,
    };
    Some(SnapshotAnswer {
        outcome,
        id: id_in(response.end_offset, response.epoch),
        bytes: u64::try_from(response.bytes).ok()?,
        records: u64::try_from(response.records).ok(),
        elapsed: duration(response.elapsed_ms),
    })
}

fn id_in(offset: i64, epoch: i32) -> Option<OffsetAndEpoch> {
    (offset >= 0 && epoch >= 0).then(|| OffsetAndEpoch::new(Offset(offset), Epoch(epoch)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wishes_and_answers_come_as_they_were_sent() {
        let id = OffsetAndEpoch::new(Offset(5_000_000_000), Epoch(7));
        for awaited in [None, Some(id)] {
            let wish = SnapshotWish { max_wait: Duration::from_millis(1500), awaited };
            assert_eq!(wish_in(&wish_out(&wish)), wish);
        }
        let endless = wish_out(&SnapshotWish { max_wait: Duration::MAX, awaited: None });
        assert_eq!(endless.max_wait_ms, i32::MAX);
        let negative = wire::CreateSnapshotRequest {
            max_wait_ms: -5,
            end_offset: i64::MIN,
            ..Default::default()
        };
        assert_eq!(wish_in(&negative), SnapshotWish { max_wait: Duration::ZERO, awaited: None });

        let outcomes = SnapshotOutcome::NAMES.iter().map(|(outcome, _)| outcome.clone());
        for outcome in outcomes.chain([SnapshotOutcome::Failed("the disk is full".to_owned())]) {
            let bare = SnapshotAnswer::from(outcome.clone());
            let full = SnapshotAnswer {
                id: Some(id),
                bytes: 1 << 40,
                records: Some(0),
                elapsed: Some(Duration::from_millis(3)),
                ..bare.clone()
            };
            for answer in [bare, full] {
                assert_eq!(answer_in(&answer_out(&answer)), Some(answer));
            }
        }
    }

    #[test]
    fn an_answer_that_makes_no_sense_is_none() {
        let made = answer_out(&SnapshotOutcome::Made.into());
        let other = wire::CreateSnapshotResponse { outcome: "done".to_owned(), ..made.clone() };
        assert_eq!(answer_in(&other), None);
        assert_eq!(answer_in(&wire::CreateSnapshotResponse { bytes: -1, ..made }), None);
    }
}
