//! Requests and responses of the [extension APIs](quorate_rpc::extension).

use std::time::Duration;

use quorate_core::config::Config;
use quorate_core::io::CorrelationId;
use quorate_core::message::{ErrorCode, Unreachable};
use quorate_core::{Endpoint, Instant};
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};

use super::{Driver, Replies};
use crate::service::ReplyId;

/// The ids of these requests are apart from the replica's, which count from 1.
const FIRST_CALL: u64 = 1 << 62;

/// The settings and numbering of requests to other nodes.
pub(super) struct Calls {
    last_id: u64,
    pub(super) request_timeout: Duration,
    pub(super) retry_backoff: Duration,
}

impl Calls {
    pub(super) fn new(config: &Config) -> Calls {
        // A timer of zero would always be due.
        let shortest = Duration::from_millis(1);
        Calls {
            last_id: FIRST_CALL,
            request_timeout: config.request_timeout.max(shortest),
            retry_backoff: config.retry_backoff.max(shortest),
        }
    }
}

impl<R: Replies> Driver<R> {
    /// Passes in a request that arrived on a listener. Its response is one of the
    /// [`extension_responses`](super::Actions::extension_responses).
    pub fn on_extension_request(&mut self, now: Instant, id: ReplyId, request: ExtensionRequest) {
        match request {
            ExtensionRequest::ReadIndex => self.on_remote_read(now, id, None),
            ExtensionRequest::VoterReadIndex(sender) => self.on_remote_read(now, id, Some(sender)),
            ExtensionRequest::TransferLeader { to, timeout } => {
                self.on_remote_transfer(now, id, to, timeout);
            }
            ExtensionRequest::DescribeApply => self.on_describe_apply(now, id),
            ExtensionRequest::CheckFitness => self.on_check_fitness(now, id),
            _ => {
                let error = ErrorCode::UNSUPPORTED_VERSION;
                let response = ExtensionResponse::rejection(request.api(), error);
                self.actions.extension_responses.push((id, response));
            }
        }
    }

    /// Passes in the result of one of the [`extension_requests`](super::Actions::extension_requests).
    /// Late and repeated results are ignored.
    pub fn on_extension_response(
        &mut self,
        now: Instant,
        id: CorrelationId,
        response: Result<ExtensionResponse, Unreachable>,
    ) {
        self.on_read_index_response(now, id, &response);
        self.on_transfer_response(now, id, &response);
        if let Some(spares) = &mut self.spares {
            spares.on_checked(now, id, &response);
        }
        self.lag.on_response(id, response);
    }

    /// The endpoint of the leader that this replica follows.
    pub(super) fn followed_endpoint(&self) -> Option<&Endpoint> {
        self.replica.leader_endpoint().filter(|_| self.replica.leading_epoch().is_none())
    }

    /// Sends a request to the leader, if this replica follows one.
    pub(super) fn call_extension(
        &mut self,
        request: ExtensionRequest,
        timeout: Duration,
    ) -> Option<CorrelationId> {
        let endpoint = self.followed_endpoint()?.clone();
        Some(self.call_endpoint(endpoint, request, timeout))
    }

    pub(super) fn call_endpoint(
        &mut self,
        endpoint: Endpoint,
        request: ExtensionRequest,
        timeout: Duration,
    ) -> CorrelationId {
        self.calls.last_id += 1;
        let id = CorrelationId(self.calls.last_id);
        self.actions.extension_requests.push((endpoint, id, request, timeout));
        id
    }
}
