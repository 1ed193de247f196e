//! BrokerRegistration, which gives each incarnation a new epoch, and UnregisterBroker.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use quorate_metadata::Metadata;
use quorate_metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use quorate_wire::message::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, RegisteredListener,
    UnregisterBrokerRequest,
};
use quorate_wire::metadata::{MetadataRecord, RegisterBrokerRecord};
use quorate_wire::{UnknownTags, Uuid};
use tracing::{info, warn};

use super::Brokers;
use super::offsets::Mark;
use super::removal::FenceReason;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::{ApiError, code};
use crate::turn::request::Responder;

/// PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.
const SECURITY_PROTOCOLS: RangeInclusive<i16> = 0..=3;

pub(crate) fn register(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    responder: Responder<BrokerRegistrationRequest>,
) {
    let request = responder.request();
    let previous = turn.latest().broker(request.broker_id);
    let has_restarted = previous.is_some_and(|previous| {
        is_restart(previous.record(), request) && brokers.detector.has_ended(turn.now(), previous)
    });
    if let Err(error) = brokers.check_registration(turn, request, has_restarted) {
        // The response has no message field, so only the log can give the reason.
        if brokers.rejections.admit(turn.now(), error.code).is_some() {
            let reason = error.message.as_deref().unwrap_or_default();
            warn!(broker = request.broker_id, ?reason, "rejected a broker registration");
        }
        turn.requests.rejections.on_rejected(request.broker_id, &responder.reply.request, &error);
        return responder.respond(turn, Err(error));
    }
    turn.requests.rejections.on_registered(turn.cx.now(), request.broker_id);
    let previous = turn.latest().broker(request.broker_id);
    if has_restarted {
        brokers.end_session(request.broker_id);
        // The registration can still fail, and an unfenced broker must have a session.
        if previous.is_some_and(|it| !it.is_fenced()) {
            brokers.removals.fence(request.broker_id, FenceReason::Restarted);
        }
    }
    if previous.is_some_and(|it| it.record().incarnation_id == request.incarnation_id) {
        let result = brokers.append_registration(turn, request);
        return responder.respond(turn, result);
    }
    // An id without a registration can still be in ISRs, and in ELRs if Kafka unregistered it.
    let is_unclean = previous.is_none_or(|it| it.epoch() != request.previous_broker_epoch);
    if let Some(abandoned) = brokers.removals.register(responder, is_unclean) {
        abandoned.respond_now(turn, Err(ApiError::bare(code::REQUEST_TIMED_OUT)));
    }
}

/// Handles UnregisterBroker. The broker leaves its ISRs and ELRs, but stays in the replica lists.
pub(crate) fn unregister(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    responder: Responder<UnregisterBrokerRequest>,
) {
    let id = responder.request().broker_id;
    if turn.latest().broker(id).is_none() {
        let message = format!("Broker ID {id} is not currently registered");
        return responder
            .respond(turn, Err(ApiError::new(code::BROKER_ID_NOT_REGISTERED, message)));
    }
    audit!(turn, broker = id, "request to unregister a broker");
    brokers.removals.unregister(responder);
}

impl Brokers {
    /// Amends the current incarnation's registration, or replaces that of a removed incarnation.
    pub(super) fn append_registration(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, ApiError> {
        // Features and directory owners can change during a removal.
        self.check_registration(turn, request, false)?;
        let broker = request.broker_id;
        let mut record = new_record(turn, request);
        let event = match turn.latest().broker(broker).map(|broker| broker.record()) {
            None => "registered a new broker",
            Some(current) if current.incarnation_id == request.incarnation_id => {
                record.broker_epoch = current.broker_epoch;
                record.fenced = current.fenced;
                record.in_controlled_shutdown = current.in_controlled_shutdown;
                record.cordoned_log_dirs.clone_from(&current.cordoned_log_dirs);
                "updated the registration of a running broker"
            }
            Some(previous) if previous.broker_epoch == request.previous_broker_epoch => {
                "registered a broker after a clean shutdown"
            }
            Some(_) => "registered a broker after an unclean shutdown",
        };
        let epoch = record.broker_epoch;
        // Differs from Kafka, which appends the same record again. Under back-pressure, those
        // appends would delay the responses and cause further retries.
        if turn.latest().broker(broker).is_none_or(|current| *current.record() != record) {
            self.append(turn, vec![MetadataRecord::RegisterBroker(record)])?;
            self.offsets.set(Mark::Registered(broker));
            info!(broker, epoch, "{event}");
            // The config outlives an unregistration.
            self.update_demotion(turn, broker);
        }
        Ok(BrokerRegistrationResponse { broker_epoch: epoch, ..Default::default() })
    }

    /// Validates a request in Kafka's order. With `has_restarted`, the session does not count.
    fn check_registration(
        &self,
        turn: &Turn<'_, '_>,
        request: &BrokerRegistrationRequest,
        has_restarted: bool,
    ) -> Result<(), ApiError> {
        let (id, expected) = (request.broker_id, &turn.config().cluster_id);
        if request.cluster_id != *expected {
            let message = format!("expected cluster id {expected}, got {}", request.cluster_id);
            return Err(ApiError::new(code::INCONSISTENT_CLUSTER_ID, message));
        }
        let live =
            turn.latest().broker(id).filter(|_| self.sessions.contains(id) && !has_restarted);
        let pending = self.removals.registration(id).map(|pending| pending.incarnation_id);
        let holder = pending.or(live.map(|broker| broker.record().incarnation_id));
        if holder.is_some_and(|incarnation| incarnation != request.incarnation_id) {
            return Err(ApiError::new(
                code::DUPLICATE_BROKER_REGISTRATION,
                "another process has a session with this node.id; after a crash, the broker can \
                 register once broker.session.timeout.ms has passed",
            ));
        }
        if request.is_migrating_zk_broker {
            let message = "migration from ZooKeeper is not supported";
            return Err(ApiError::new(code::BROKER_ID_NOT_REGISTERED, message));
        }
        if turn.metadata_version().supports_directories() {
            check_directories(turn.latest(), request)?;
        }
        check_features(turn, request)?;
        check_identity(request)?;
        // The record is written last, after the previous incarnation has left its ISRs.
        turn.check_atomic(&[MetadataRecord::RegisterBroker(new_record(turn, request))])
    }
}

/// Whether a request comes from another process with the same listeners and directories.
fn is_restart(previous: &RegisterBrokerRecord, request: &BrokerRegistrationRequest) -> bool {
    fn addresses(listeners: &[RegisteredListener]) -> BTreeSet<(&str, &str, u16)> {
        listeners.iter().map(|it| (&*it.name, &*it.host, it.port)).collect()
    }
    previous.incarnation_id != request.incarnation_id
        && !previous.log_dirs.is_empty()
        && BTreeSet::from_iter(&previous.log_dirs) == BTreeSet::from_iter(&request.log_dirs)
        && addresses(&previous.end_points) == addresses(&request.listeners)
}

/// The record of a new incarnation.
fn new_record(turn: &Turn<'_, '_>, request: &BrokerRegistrationRequest) -> RegisterBrokerRecord {
    let mut record = RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch: turn.next_offset().0,
        end_points: request.listeners.clone(),
        features: request.features.clone(),
        rack: request.rack.clone(),
        fenced: true,
        ..Default::default()
    };
    // A tag of the request could mean something else in the record.
    record.end_points.iter_mut().for_each(|it| it.unknown = UnknownTags::default());
    record.features.iter_mut().for_each(|it| it.unknown = UnknownTags::default());
    if turn.metadata_version().supports_directories() {
        record.log_dirs.clone_from(&request.log_dirs);
    }
    record
}

fn check_directories(
    latest: &Metadata,
    request: &BrokerRegistrationRequest,
) -> Result<(), ApiError> {
    if request.log_dirs.is_empty() {
        return invalid("the request lists no log directory");
    }
    let mut seen = BTreeSet::new();
    for &id in &request.log_dirs {
        if is_reserved(id) || !seen.insert(id) {
            return invalid(format!("directory id {id} is reserved or listed twice"));
        }
        if let Some(owner) = latest.directory_owner(id).filter(|&it| it != request.broker_id) {
            return invalid(format!("directory id {id} belongs to broker {owner}"));
        }
    }
    Ok(())
}

/// Kafka reserves the ids with a zero high half and a low half below 100, compared as signed.
fn is_reserved(directory: Uuid) -> bool {
    u64::try_from(u128::from_be_bytes(directory.0)).is_ok_and(|low| !(100..1 << 63).contains(&low))
}

fn check_features(
    turn: &Turn<'_, '_>,
    request: &BrokerRegistrationRequest,
) -> Result<(), ApiError> {
    let level = |name: &str| match name {
        KRAFT_VERSION => turn.kraft_version(),
        _ => turn.latest().feature_level(name),
    };
    let check = |name: &str, min: i16, max: i16| {
        let level = level(name);
        if (min..=max).contains(&level) {
            return Ok(());
        }
        let message = format!("{name} is at level {level}, but the broker supports {min} to {max}");
        Err(ApiError::new(code::UNSUPPORTED_VERSION, message))
    };
    let mut listed = BTreeSet::new();
    for feature in &request.features {
        check(&feature.name, feature.min_supported_version, feature.max_supported_version)?;
        if !listed.insert(feature.name.as_str()) {
            return invalid(format!("feature {} is listed twice", feature.name));
        }
    }
    if !listed.contains(METADATA_VERSION) {
        return invalid("the request does not list metadata.version");
    }
    let finalized = turn.latest().features().map(|(name, _)| name).chain([KRAFT_VERSION]);
    finalized.filter(|name| !listed.contains(name)).try_for_each(|name| check(name, 0, 0))
}

/// Rejects ids and listeners that the readers of the log could not use.
fn check_identity(request: &BrokerRegistrationRequest) -> Result<(), ApiError> {
    if request.broker_id < 0 {
        return invalid("the broker id is negative");
    }
    let mut names = BTreeSet::new();
    for listener in &request.listeners {
        let (name, protocol) = (&listener.name, listener.security_protocol);
        if name.is_empty() || !names.insert(name) {
            return invalid(format!("listener name '{name}' is empty or listed twice"));
        }
        if !SECURITY_PROTOCOLS.contains(&protocol) {
            return invalid(format!("listener {name} has unknown security protocol {protocol}"));
        }
    }
    Ok(())
}

fn invalid(message: impl Into<String>) -> Result<(), ApiError> {
    Err(ApiError::new(code::INVALID_REGISTRATION, message))
}
