//! The output of a [`Driver`](super::Driver).

use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{CorrelationId, Destination, Input, Output, Snapshot, WriteId};
use quorate_core::message::{FetchRequest, LogRange, Request, Response};
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Endpoint, Instant, Offset};
use quorate_rpc::create_snapshot::SnapshotAnswer;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_rpc::stream::Mark;
use quorate_storage::{Committed, StoreWrite};

use super::{LeaderCall, NotTaken, ReadError};
use crate::Outcome;
use crate::cold::ColdRead;
use crate::damage::ScrubJob;
use crate::service::{Features, ReplyId};
use crate::snapshot_worker::SnapshotJob;

/// The tokens that identify waiting clients: channels in a node, plain values in the simulator.
/// The driver returns a token with its result, or drops it if the client has disconnected.
pub trait Replies {
    /// Awaits the response to a Raft request.
    type Request;
    /// Awaits the outcome of an append.
    type Append;
    /// Awaits a snapshot that the embedding program requested.
    type Snapshot;
    /// Awaits the response to a CreateSnapshot request.
    type CreateSnapshot;

    /// Whether the sender of a Raft request has disconnected.
    fn is_request_closed(reply: &Self::Request) -> bool;
    /// Whether the embedding program has stopped waiting.
    fn is_snapshot_closed(reply: &Self::Snapshot) -> bool;
    /// Whether the sender of a CreateSnapshot request has disconnected.
    fn is_create_snapshot_closed(reply: &Self::CreateSnapshot) -> bool;

    /// The part that a Fetch plays in a stream.
    fn mark(_: &Self::Request) -> Option<Mark> {
        None
    }
    /// The token for one push, if the request offers a stream.
    fn for_push(_: &Self::Request) -> Option<Self::Request> {
        None
    }
}

/// Work for the owner of a driver, who drains each list in order. No item waits for another.
pub struct Actions<R: Replies> {
    /// Writes for the store.
    pub writes: Vec<(WriteId, StoreWrite)>,
    /// Whether to end the directory's repair state. Reset it when that is under way.
    pub finishes_repair: bool,
    /// The committed offset to store. Take it when that is under way.
    pub committed: Option<Committed>,
    /// A scrub step for the [`ColdReader`](crate::cold::ColdReader).
    pub scrub: Option<ScrubJob>,
    /// Jobs for the [`SnapshotWorker`](crate::snapshot_worker::SnapshotWorker).
    pub snapshot_jobs: Vec<SnapshotJob>,
    /// Reads for the [`ColdReader`](crate::cold::ColdReader).
    pub reads: Vec<ColdRead<R::Request>>,
    /// Acknowledgements in streams, with the ids of their Fetches. Send them before `requests`.
    pub acknowledgements: Vec<(Destination, CorrelationId, FetchRequest)>,
    /// Requests to peers.
    pub requests: Vec<(Destination, CorrelationId, Request)>,
    /// Responses, with their batches or snapshot chunk. The owner completes the
    /// [diagnostics](super::Driver::diagnostics) of a DescribeReplica response, and adds them.
    pub responses: Vec<(R::Request, Response<LogRange>, Vec<Bytes>)>,
    /// Outcomes of appends.
    pub outcomes: Vec<(R::Append, Outcome)>,
    /// Results of the embedding program's snapshot requests.
    pub snapshot_results: Vec<(R::Snapshot, Result<Snapshot, NotTaken>)>,
    /// Responses to CreateSnapshot requests.
    pub snapshot_responses: Vec<(R::CreateSnapshot, SnapshotAnswer)>,
    /// Responses of the service, without the size prefix. `None` closes the connection.
    pub service_responses: Vec<(ReplyId, Option<Bytes>)>,
    /// Requests from the service to the leader.
    pub leader_calls: Vec<LeaderCall>,
    /// New features for ApiVersions responses.
    pub features: Option<Features>,
    /// Results of the embedding program's linearizable reads.
    pub read_results: Vec<(ReplyId, Result<Offset, ReadError>)>,
    /// Results of the embedding program's leadership transfers.
    pub transfer_results: Vec<(ReplyId, Result<Transferred, TransferError>)>,
    /// Requests to other nodes, with their timeouts. Each replaces the previous one of its API,
    /// except that several ReadIndex requests can be in flight.
    pub extension_requests: Vec<(Endpoint, CorrelationId, ExtensionRequest, Duration)>,
    /// Responses to the requests of extension APIs.
    pub extension_responses: Vec<(ReplyId, ExtensionResponse)>,
    /// The replica's steps, if [recorded](super::DriverConfig::records_steps).
    pub steps: Vec<Step>,
}

impl<R: Replies> Default for Actions<R> {
    fn default() -> Actions<R> {
        Actions {
            writes: Vec::new(),
            finishes_repair: false,
            committed: None,
            scrub: None,
            snapshot_jobs: Vec::new(),
            reads: Vec::new(),
            acknowledgements: Vec::new(),
            requests: Vec::new(),
            responses: Vec::new(),
            outcomes: Vec::new(),
            snapshot_results: Vec::new(),
            snapshot_responses: Vec::new(),
            service_responses: Vec::new(),
            leader_calls: Vec::new(),
            features: None,
            read_results: Vec::new(),
            transfer_results: Vec::new(),
            extension_requests: Vec::new(),
            extension_responses: Vec::new(),
            steps: Vec::new(),
        }
    }
}

/// A copy of one step of the replica, for checkers and traces.
#[derive(Debug)]
pub struct Step {
    /// The time of the step.
    pub now: Instant,
    /// The input, or `None` for the replica's start.
    pub input: Option<Input>,
    /// The output of this step alone.
    pub output: Output,
    /// The writes of the output, encoded.
    pub writes: Vec<(WriteId, StoreWrite)>,
}
