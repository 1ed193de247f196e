//! This node's own registration. It is done when the log has a record with the incarnation id of
//! this process, and starts again if that record is lost, replaced or removed.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Instant, NodeId, RateLimit};
use quorate_driver::service::{CallError, CallId};
use quorate_metadata::Metadata;
use quorate_wire::Uuid;
use quorate_wire::message::{ControllerRegistrationRequest, RegisteredFeature, RegisteredListener};
use tracing::warn;

use crate::features::supported;
use crate::turn::Turn;
use crate::turn::error::code;
use crate::turn::quorum::decode_response;

const VERSION: i16 = 0;
const PLAINTEXT: i16 = 0;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// Failures are expected during an election. They are logged once the backoff has grown to this.
const WARNING_BACKOFF: Duration = Duration::from_secs(3);

/// The time allowed for an accepted registration to be replicated to this node.
const REPLICATION_DELAY: Duration = Duration::from_secs(5);

/// Registers this node with the active controller.
#[derive(Default)]
pub(crate) struct Registrar {
    incarnation: Option<Uuid>,
    in_flight: Option<CallId>,
    next_attempt: Instant,
    /// Grows after successes too, so that two processes with one node id cannot flood the log.
    backoff: Duration,
    warning: RateLimit,
}

impl Registrar {
    /// The time of the next attempt, if one is needed.
    pub(crate) fn deadline(&self, node: NodeId, latest: &Metadata) -> Option<Instant> {
        let is_supported = latest.metadata_version()?.supports_controller_registration();
        let is_registered = latest
            .controller(node.0)
            .is_some_and(|record| Some(record.incarnation_id) == self.incarnation);
        (is_supported && !is_registered && self.in_flight.is_none()).then_some(self.next_attempt)
    }

    pub(crate) fn on_leader_changed(&mut self) {
        self.in_flight = None;
        self.next_attempt = Instant::default();
        self.backoff = Duration::ZERO;
    }

    /// Writes the record if this node is the active controller, and asks the leader otherwise.
    pub(crate) fn attempt(&mut self, is_active: bool, turn: &mut Turn<'_, '_>) {
        let request = self.request(turn);
        if is_active {
            let result = super::register(turn, &request).map(drop);
            return self
                .finish(turn.now(), result.map_err(|error| error.message.unwrap_or_default()));
        }
        match turn.cx.call_leader(VERSION, &request) {
            Ok(call) => self.in_flight = Some(call),
            Err(error) => self.finish(turn.now(), Err(error.to_string())),
        }
    }

    pub(crate) fn on_response(
        &mut self,
        now: Instant,
        call: CallId,
        response: Result<Bytes, CallError>,
    ) {
        if self.in_flight.take_if(|expected| *expected == call).is_some() {
            self.finish(now, check_response(response));
        }
    }

    fn finish(&mut self, now: Instant, result: Result<(), String>) {
        self.backoff = (self.backoff * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        match result {
            Ok(()) => self.next_attempt = now + self.backoff.max(REPLICATION_DELAY),
            Err(error) => {
                self.next_attempt = now + self.backoff;
                if self.backoff >= WARNING_BACKOFF && self.warning.admit(now, ()).is_some() {
                    warn!(?error, "cannot register with the active controller; retrying");
                }
            }
        }
    }

    fn request(&mut self, turn: &mut Turn<'_, '_>) -> ControllerRegistrationRequest {
        let listeners = turn.config().endpoints.iter().map(|(name, endpoint)| RegisteredListener {
            name: name.as_str().to_owned(),
            host: endpoint.host.to_string(),
            port: endpoint.port,
            security_protocol: *turn.config.security_protocols.get(name).unwrap_or(&PLAINTEXT),
            ..Default::default()
        });
        let features = supported(turn.config).map(|(name, range)| RegisteredFeature {
            name: name.to_owned(),
            min_supported_version: *range.start(),
            max_supported_version: *range.end(),
            ..Default::default()
        });
        ControllerRegistrationRequest {
            controller_id: turn.config.node.0,
            incarnation_id: *self.incarnation.get_or_insert_with(|| turn.random_uuid()),
            listeners: listeners.collect(),
            features: features.collect(),
            ..Default::default()
        }
    }
}

fn check_response(response: Result<Bytes, CallError>) -> Result<(), String> {
    let frame = response.map_err(|error| error.to_string())?;
    let response = decode_response::<ControllerRegistrationRequest>(VERSION, &frame)
        .ok_or("the response is malformed")?;
    match response.error_code {
        code::NONE => Ok(()),
        code => Err(format!("error code {code}: {}", response.error_message.unwrap_or_default())),
    }
}
