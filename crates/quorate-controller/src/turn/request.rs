//! Decoding requests and sending their responses, directly or inside an Envelope.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, RateLimit};
use quorate_driver::service::{CallId, Context, ReplyId, ServiceRequest};
use quorate_wire::codec::Reader;
use quorate_wire::message::{ApiKey, Request};
use quorate_wire::{DecodeError, DecodeErrorKind, Message};
use tracing::{error, warn};

use super::audit::Requester;
use super::authorizer::{Access, StandardAuthorizer};
use super::error::{ApiError, code};
use super::monitor::Monitor;
use super::mutation_quota::{Buckets, MutationQuota};
use super::workload::Workload;
use crate::settings::ControllerConfig;
use crate::turn::Turn;
use crate::turn::counters::Counters;
use crate::turn::forwarded::{self, Forwarded};
use crate::turn::loggers::Loggers;
use crate::turn::rejections::Rejections;

/// A request type of the controller's listener.
pub(crate) trait Api: Request + Send + 'static {
    /// The memory limit for the array elements of a decoded request. Small elements take many
    /// times their encoded size.
    const MAX_DECODED_BYTES: usize = 16 << 20;

    /// Encodes the response that fails the whole request. `None` if the request is malformed.
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes>;
}

/// Decodes a request body within the memory limit of its API.
pub(crate) fn decode<R: Api>(request: &ServiceRequest) -> Result<R, DecodeError> {
    let mut reader = Reader::new(request.body().clone());
    reader.set_budget(R::MAX_DECODED_BYTES);
    R::read(R::ctx(request.version()), &mut reader)
}

/// The state of the request layer.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) authorizer: Option<Arc<StandardAuthorizer>>,
    pub(crate) buckets: Buckets,
    pub(crate) counters: Counters,
    pub(crate) rejections: Rejections,
    pub(crate) workload: Workload,
    /// Limits the warnings about internal topics that cannot be created, by name.
    pub(crate) internal_topic_warnings: RateLimit<&'static str>,
    pub(crate) loggers: Option<Box<dyn Loggers>>,
    pub(crate) monitor: Option<Monitor>,
    /// Requests that a handler of the active controller has not responded to yet.
    pub(crate) open: BTreeMap<ReplyId, Reply>,
    /// Postponed requests whose wait has ended in this event.
    pub(crate) resumed: Vec<Postponed>,
    /// Requests that wait for the Raft layer.
    pub(crate) raft_calls: BTreeMap<CallId, Reply>,
    /// Requests that were open when the leadership ended.
    abandoned: Vec<Reply>,
    malformed_warning: RateLimit,
}

impl Requests {
    pub(crate) fn new(config: &ControllerConfig) -> Requests {
        Requests { authorizer: StandardAuthorizer::new(config), ..Requests::default() }
    }

    /// Marks the open requests for [`Requests::fail_abandoned`], which needs an event to run in.
    pub(crate) fn abandon(&mut self) {
        self.abandoned.extend(std::mem::take(&mut self.open).into_values());
    }

    pub(crate) fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    pub(crate) fn fail_abandoned(&mut self, cx: &mut Context<'_>) {
        for reply in self.abandoned.drain(..) {
            reply.fail(cx, &ApiError::not_controller(None));
        }
    }
}

/// An undecoded request and the destination of its response.
#[derive(Clone)]
pub(crate) struct Reply {
    pub(crate) id: ReplyId,
    pub(crate) request: ServiceRequest,
    /// The format of the Envelope response, if a broker forwarded the request.
    pub(crate) envelope: Option<Forwarded>,
    /// [`Api::encode_error`] of the request's API.
    pub(crate) encode_error: fn(&ServiceRequest, &ApiError) -> Option<Bytes>,
    /// Whether its handler runs for the second time.
    pub(crate) was_postponed: bool,
}

/// A request that has written nothing, and is handled again from its start after other work. If the
/// leadership ends first, it fails with NOT_CONTROLLER.
pub(crate) struct Postponed {
    pub(crate) reply: Reply,
    pub(crate) requester: Option<Requester>,
}

impl Postponed {
    pub(crate) fn new(turn: &mut Turn<'_, '_>, reply: &Reply) -> Postponed {
        turn.requests.open.insert(reply.id, reply.clone());
        let reply = Reply { was_postponed: true, ..reply.clone() };
        Postponed { reply, requester: turn.requester.take() }
    }
}

impl Reply {
    /// Decodes the request. If that fails, it rejects the request and returns `None`.
    pub(crate) fn decode<R: Api>(self, turn: &mut Turn<'_, '_>) -> Option<Responder<R>> {
        match decode(&self.request) {
            Ok(request) => return Some(Responder { request, reply: self }),
            Err(DecodeError { kind: DecodeErrorKind::Memory, .. }) => {
                let error = ApiError::too_large(R::MAX_DECODED_BYTES, "bytes of decoded entries");
                self.fail(turn.cx, &error);
            }
            Err(error) => self.reject_malformed(turn, &error),
        }
        None
    }

    /// Closes the client's connection, and warns about it.
    pub(crate) fn reject_malformed(&self, turn: &mut Turn<'_, '_>, error: &dyn Display) {
        if turn.requests.malformed_warning.admit(turn.cx.now(), ()).is_some() {
            let client = self.request.context().address;
            warn!(api = self.request.api().name(), %client, %error, "rejected a malformed request");
        }
        self.send(turn.cx, self.wrap(None));
    }

    /// Applies the authorization rule of the API. After a denial, it fails the request and returns
    /// `None`.
    pub(crate) fn authorize(self, turn: &mut Turn<'_, '_>) -> Option<Reply> {
        let is_from_broker = self.envelope.is_some() || self.request.api() == ApiKey::Envelope;
        match Access::new(turn.requests.authorizer.as_ref(), &self.request).admit() {
            Ok(()) => return Some(self),
            // The ACLs are not loaded, so this node is not active. The broker can retry.
            Err(error) if is_from_broker && error.code == code::UNKNOWN_SERVER_ERROR => {
                self.fail(turn.cx, &ApiError::not_controller(None));
            }
            Err(error) => {
                if self.envelope.is_none() {
                    turn.requests.rejections.on_denied(turn.cx.now(), &self.request, &error);
                }
                self.fail(turn.cx, &error);
            }
        }
        None
    }

    /// Fails the whole request now.
    pub(crate) fn fail(&self, cx: &mut Context<'_>, error: &ApiError) {
        self.send(cx, self.error_frame(error));
    }

    /// Sends an encoded response header and body now.
    pub(crate) fn send_encoded(&self, cx: &mut Context<'_>, response: Bytes) {
        self.send(cx, self.wrap(Some(response)));
    }

    fn send(&self, cx: &mut Context<'_>, frame: Option<Bytes>) {
        match frame {
            Some(frame) => cx.reply(self.id, frame),
            None => cx.close(self.id),
        }
    }

    fn error_frame(&self, error: &ApiError) -> Option<Bytes> {
        match self.envelope {
            // The broker retries only if the Envelope itself has this code.
            Some(format) if error.code == code::NOT_CONTROLLER => {
                forwarded::response(format, Err(error.code))
            }
            _ => self.wrap((self.encode_error)(&self.request, error)),
        }
    }

    /// Adds the Envelope, if any. Without a response the client's connection is to be closed, which
    /// a broker does on UNSUPPORTED_VERSION.
    fn wrap(&self, response: Option<Bytes>) -> Option<Bytes> {
        match self.envelope {
            Some(format) => forwarded::response(format, response.ok_or(code::UNSUPPORTED_VERSION)),
            None => response,
        }
    }
}

/// A decoded request that must be responded to, in this event or a later one. If the leadership
/// ends first, the request fails with NOT_CONTROLLER.
#[must_use]
pub(crate) struct Responder<R> {
    request: R,
    pub(crate) reply: Reply,
}

impl<R: Api> Responder<R> {
    pub(crate) fn request(&self) -> &R {
        &self.request
    }

    pub(crate) fn version(&self) -> i16 {
        self.reply.request.version()
    }

    /// The client's permissions, for the APIs that are authorized per resource.
    pub(crate) fn access(&self, turn: &Turn<'_, '_>) -> Access {
        Access::new(turn.requests.authorizer.as_ref(), &self.reply.request)
    }

    /// The client's quota of created and deleted partitions.
    pub(crate) fn mutation_quota(&self, turn: &Turn<'_, '_>) -> MutationQuota {
        MutationQuota::new(turn, &self.reply.request)
    }

    pub(crate) fn arrival(&self) -> Instant {
        self.reply.request.context().arrival
    }

    /// Fails if the request was queued for its whole timeout. As in Kafka, the timeout does not
    /// cover the wait for the commit.
    pub(crate) fn check_timeout(
        &self,
        turn: &Turn<'_, '_>,
        timeout_ms: i32,
    ) -> Result<(), ApiError> {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        if turn.now().since(self.arrival()) < timeout {
            return Ok(());
        }
        turn.requests.counters.timed_out_operations.update(|count| count + 1);
        let message = format!("The request's timeout of {timeout_ms} ms expired before it ran.");
        Err(ApiError::new(code::REQUEST_TIMED_OUT, message))
    }

    /// Responds once every append so far is committed.
    pub(crate) fn respond(self, turn: &mut Turn<'_, '_>, result: Result<R::Response, ApiError>) {
        self.respond_as(turn, result);
    }

    /// Like [`Responder::respond`], with a message that has the encoding of the API's response.
    pub(crate) fn respond_as(
        self,
        turn: &mut Turn<'_, '_>,
        result: Result<impl Message, ApiError>,
    ) {
        match self.finish(turn, result) {
            (reply, Some(frame)) => turn.cx.reply_when_committed(reply.id, frame, move || {
                reply.error_frame(&ApiError::not_controller(None))
            }),
            (reply, None) => turn.cx.close(reply.id),
        }
    }

    /// Responds at once. The result must not depend on uncommitted records.
    pub(crate) fn respond_now(
        self,
        turn: &mut Turn<'_, '_>,
        result: Result<R::Response, ApiError>,
    ) {
        let (reply, frame) = self.finish(turn, result);
        reply.send(turn.cx, frame);
    }

    fn finish(
        self,
        turn: &mut Turn<'_, '_>,
        result: Result<impl Message, ApiError>,
    ) -> (Reply, Option<Bytes>) {
        let Responder { request, reply } = self;
        drop(request);
        turn.requests.open.remove(&reply.id);
        let encoded = result.and_then(|response| {
            reply.request.response_format().encode(&response).map_err(|error| {
                error!(api = R::API.name(), %error, "cannot encode a response");
                ApiError::new(code::UNKNOWN_SERVER_ERROR, error.to_string())
            })
        });
        let frame = match encoded {
            Ok(response) => reply.wrap(Some(response)),
            Err(error) => reply.error_frame(&error),
        };
        (reply, frame)
    }
}
