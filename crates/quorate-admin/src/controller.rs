//! Requests to the active controller, retried across failovers.

use quorate_core::message::ErrorCode;
use quorate_wire::message::{self, Request};

use crate::connection::WRITE_TIMEOUT;
use crate::watch::Watch;
use crate::{Admin, Connection, ErrorKind, Result};

/// The most consecutive responses that one node may fail to deliver. More suggest that the request
/// itself is the cause, for example because it or its response is too large.
const MAX_LOST_RESPONSES: usize = 3;

/// The response to a request that only the active controller serves.
pub trait ControllerResponse {
    /// Returns whether the node rejected the request with NOT_CONTROLLER.
    fn is_not_controller(&self) -> bool;
}

impl Admin {
    /// Sends a request to the active controller. Retries after connection errors and
    /// NOT_CONTROLLER; the caller checks all other error codes.
    ///
    /// Delivery is at least once, because an attempt that failed may still have been committed. A
    /// retried CreateTopics can therefore return TOPIC_ALREADY_EXISTS. The retries end early if a
    /// response cannot be decoded, or if one node fails to deliver it three times in a row.
    pub async fn send_to_controller<Q: Request<Response: ControllerResponse>>(
        &self,
        request: &Q,
    ) -> Result<Q::Response> {
        self.send_to_controller_with(request, ControllerResponse::is_not_controller).await
    }

    /// Like [`Admin::send_to_controller`], for any request. `retry` selects the responses to retry.
    pub async fn send_to_controller_with<Q: Request>(
        &self,
        request: &Q,
        retry: impl Fn(&Q::Response) -> bool,
    ) -> Result<Q::Response> {
        let mut watch = Watch::new(self);
        let mut cached = self.last_controller().clone();
        let mut was_sent = false;
        // One entry for each consecutive attempt that reached the same node and got no response.
        let mut lost = Vec::new();
        let error = loop {
            let endpoint = match &cached {
                Some(endpoint) => endpoint.clone(),
                None => match watch.poll().await {
                    Ok(quorum) => quorum.description.endpoint,
                    Err(error) => break error,
                },
            };
            let attempt = async {
                let mut connection =
                    Connection::open(&self.connector, &endpoint, WRITE_TIMEOUT).await?;
                was_sent = true;
                lost.retain(|other| *other == endpoint);
                lost.push(endpoint.clone());
                connection.send(request).await
            };
            let reason = match attempt.await {
                Ok(response) if !retry(&response) => {
                    *self.last_controller() = Some(endpoint);
                    return Ok(response);
                }
                Ok(_) => {
                    lost.clear();
                    ErrorKind::NoLeader.error(format!("{endpoint} is not the active controller"))
                }
                Err(error) if error.kind() == ErrorKind::Protocol => return Err(error),
                Err(error) if error.kind() == ErrorKind::Unreachable || cached.is_some() => error,
                Err(error) => return Err(error),
            };
            *self.last_controller() = None;
            if lost.len() == MAX_LOST_RESPONSES {
                break reason;
            }
            // A stale cache entry does not count as an attempt.
            if cached.take().is_none()
                && let Err(error) = watch.wait(reason).await
            {
                break error;
            }
        };
        if !was_sent {
            return Err(error);
        }
        Err(ErrorKind::OutcomeUnknown
            .error(format!("the outcome of {} is not known: {}", Q::NAME, error.message()))
            .next("check the quorum with `quorate quorum describe`, then retry"))
    }
}

macro_rules! top_level_error_code {
    ($($response:ident),*) => {$(
        impl ControllerResponse for message::$response {
            fn is_not_controller(&self) -> bool {
                self.error_code == ErrorCode::NOT_CONTROLLER.0
            }
        }
    )*};
}

top_level_error_code!(
    AllocateProducerIdsResponse,
    AlterPartitionReassignmentsResponse,
    AlterPartitionResponse,
    AssignReplicasToDirsResponse,
    BrokerHeartbeatResponse,
    BrokerRegistrationResponse,
    ControllerRegistrationResponse,
    ElectLeadersResponse,
    EnvelopeResponse,
    ListPartitionReassignmentsResponse,
    UnregisterBrokerResponse,
    UpdateFeaturesResponse
);

impl ControllerResponse for message::CreateTopicsResponse {
    fn is_not_controller(&self) -> bool {
        self.topics.iter().any(|topic| topic.error_code == ErrorCode::NOT_CONTROLLER.0)
    }
}

impl ControllerResponse for message::DeleteTopicsResponse {
    fn is_not_controller(&self) -> bool {
        self.responses.iter().any(|topic| topic.error_code == ErrorCode::NOT_CONTROLLER.0)
    }
}
