//! A state machine that also handles requests, keeps timers and appends records.
//!
//! Implement [`Service`] to serve Kafka-protocol APIs on a node's listeners. The service runs on
//! the apply thread and acts through a [`Context`]. [`ServiceHost`] runs it without I/O, for the
//! node, the simulator and tests.
//!
//! A leading service does not wait for commits. It appends, updates its own uncommitted state and
//! calls [`Context::reply_when_committed`]. These rules make that safe:
//!
//! - The log holds a prefix of a service's appends in an epoch, in order. If one is rejected, the
//!   later ones are dropped and the node resigns.
//! - The records of one append are in one batch, so they are committed or lost together.
//! - [`StateMachine::apply`] receives every committed batch, including the service's own appends.
//!   A batch can hold several appends, and records appended through the node's handle.
//! - When leadership ends, [`StateMachine::leader_changed`] is called before any batch of a later
//!   epoch is applied. The service then discards its uncommitted state. Its appends can still be
//!   committed, and are then applied like any other batch.
//! - [`StateMachine::snapshot`] must return committed state only.

mod context;
mod host;
#[cfg(test)]
mod tests;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Instant, Offset};
pub use quorate_rpc::service::{
    ApiSpec, Authorizer, Features, Principal, RequestContext, ResponseFormat, ServiceRequest,
};

pub use self::context::{AppendError, Context};
pub use self::host::{HostConfig, ServiceAction, ServiceHost, ServiceInput};
use crate::StateMachine;

/// A [`StateMachine`] with requests, timers and appends. See the [module](self) for the rules.
pub trait Service: StateMachine {
    /// Lists the APIs to route to this service. Called once, before the node listens.
    ///
    /// A service can take over an administrative API of the Raft layer, such as UpdateFeatures,
    /// and pass requests on with [`Context::call_raft`].
    fn apis(&self) -> Vec<ApiSpec>;

    /// Returns the features to report until the first [`Context::publish_features`].
    fn features(&self) -> Features {
        Features::default()
    }

    /// Returns the authorizer of the Raft layer's APIs. Called once, before the node listens. The
    /// service authorizes its own APIs, and the requests that it passes to [`Context::call_raft`].
    fn authorizer(&self) -> Option<Arc<dyn Authorizer>> {
        None
    }

    /// Whether the service has met a record that it cannot replay. It is read after every task,
    /// and the node reports it as the alarm `metadata-error`.
    fn has_replay_failed(&self) -> bool {
        false
    }

    /// Whether the leading service is in the middle of work that takes several events, and that
    /// the next leader might not resume. It is read after every event.
    ///
    /// A shutdown or a leadership transfer waits until this is false and the work's appends are
    /// committed, for at most the replica's `shutdown_timeout`.
    fn has_unfinished_work(&self) -> bool {
        false
    }

    /// The work, as reported by [`Context::spend`], beyond which a round of events ends. Its tick
    /// and its request without priority then wait for a later round.
    fn round_budget(&self) -> usize {
        usize::MAX
    }

    /// Handles one event. Nothing else is applied or handled meanwhile, so split long work into
    /// steps and continue it on a [`ServiceEvent::Tick`].
    fn handle(&mut self, event: ServiceEvent, cx: &mut Context<'_>);

    /// Returns the time of the next [`ServiceEvent::Tick`]. It is read again after every call of
    /// another method. A time in the past, such as `Instant::default()`, asks for a tick at once.
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// An event for a [`Service`].
#[derive(Debug)]
#[non_exhaustive]
pub enum ServiceEvent {
    /// This node leads, and all records of earlier epochs are applied. It is the first event after
    /// a [`StateMachine::leader_changed`] with a token, unless the leadership has already ended.
    Activated,
    /// A request arrived. The service must reply to it or close it, once, now or later.
    Request {
        /// Identifies the request in the reply.
        id: ReplyId,
        /// The request.
        request: ServiceRequest,
    },
    /// An append of the current epoch is in the leader's log. Appends are reported in order.
    Appended {
        /// The result of [`Context::append`].
        ticket: Ticket,
        /// The offsets of the records.
        offsets: Range<Offset>,
    },
    /// A [`Context::call_raft`] or [`Context::call_leader`] ended. Every call ends once.
    Response {
        /// The result of that method.
        call: CallId,
        /// The response header and body, without the size prefix.
        response: Result<Bytes, CallError>,
    },
    /// The [deadline](Service::deadline) has passed. Queued priority requests are handled first,
    /// and ticks wait while there is no [append capacity](Context::append_capacity).
    Tick,
    /// Something outside the node that the service reads has changed. A leader change can drop it.
    Wake,
}

/// Identifies a request that awaits its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyId(u64);

impl ReplyId {
    /// Creates an id. The owner of the connections keeps the numbers unique.
    pub fn new(number: u64) -> ReplyId {
        ReplyId(number)
    }
}

/// Identifies an append. Later appends have greater tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u64);

/// Identifies a request that the service sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(u64);

/// The reason why a request that the service sent has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The leader or its endpoint is unknown.
    #[error("the leader is unknown")]
    NoLeader,
    /// The request is malformed, too large, or of an unsupported API or version.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// The connection failed or the request timed out. The request may have been handled.
    #[error("no response: {0}")]
    Unreachable(String),
}
