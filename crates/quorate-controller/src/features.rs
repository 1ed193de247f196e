//! Feature levels (KIP-584): their report in ApiVersions, and UpdateFeatures.
//!
//! The Raft layer owns `kraft.version` (KIP-853). It checks the voters, but does not know the
//! brokers. So the whole request is validated here first, then the Raft layer upgrades its feature,
//! and then the other levels are validated again and written in one batch.

mod validation;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_driver::service::{CallError, CallId, Features, ServiceRequest};
use quorate_maintenance::min_isr;
use quorate_maintenance::plans::config_record;
use quorate_metadata::Metadata;
use quorate_metadata::features::{
    ELIGIBLE_LEADER_REPLICAS, KRAFT_VERSION, METADATA_VERSION, supported_range, supported_ranges,
};
use quorate_metadata::{BROKER_RESOURCE, Summary};
use quorate_wire::frame::{SIZE_LEN, encode_request};
use quorate_wire::message::{
    FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use quorate_wire::metadata::{ConfigRecord, FeatureLevelRecord, MetadataRecord};
use tracing::warn;

use self::validation::{UPGRADE, failure, validate};
use crate::brokers::Brokers;
use crate::configs;
use crate::partitions::StaleElrs;
use crate::settings::ControllerConfig;
use crate::settings::schema::MIN_INSYNC_REPLICAS;
use crate::turn::Turn;
use crate::turn::audit::{Requester, audit, log_config};
use crate::turn::error::{ApiError, code};
use crate::turn::quorum::decode_response;
use crate::turn::request::Responder;

/// The version of the UpdateFeatures request to the Raft layer.
const RAFT_REQUEST_VERSION: i16 = 2;

/// The requests that wait for the Raft layer.
pub(crate) type PendingUpdates = BTreeMap<CallId, PendingUpdate>;
type PendingUpdate = (Responder<UpdateFeaturesRequest>, Option<Requester>);

/// Lists the levels that this node supports. Only `metadata.version` has an unstable level.
pub(crate) fn supported(
    config: &ControllerConfig,
) -> impl Iterator<Item = (&'static str, RangeInclusive<i16>)> {
    ranges(config.unstable_feature_versions)
}

fn ranges(with_unstable: bool) -> impl Iterator<Item = (&'static str, RangeInclusive<i16>)> {
    supported_ranges().map(move |(name, _)| (name, supported_range(name, with_unstable)))
}

/// A committed feature level above this node's range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsupportedLevel {
    /// Names the feature, its level and the supported range.
    pub reason: String,
    /// Whether `unstable.feature.versions.enable` would make the level supported.
    pub is_unstable: bool,
}

impl UnsupportedLevel {
    pub(crate) fn find(config: &ControllerConfig, committed: &Summary) -> Option<Self> {
        committed.features().find_map(|(name, level)| {
            let (min, max) = supported_range(name, config.unstable_feature_versions).into_inner();
            (level > max).then(|| UnsupportedLevel {
                reason: format!(
                    "the cluster has level {level} of feature {name:?}, but this node supports \
                     only levels {min} to {max}"
                ),
                is_unstable: supported_range(name, true).contains(&level),
            })
        })
    }
}

/// Returns the supported and the committed feature levels.
pub(crate) fn published(config: &ControllerConfig, committed: &Summary) -> Features {
    let mut features = Features::default();
    // As in Kafka, ApiVersions follows the setting for APIs, not the one for features.
    let listed = ranges(config.unstable_api_versions);
    features.supported.extend(listed.map(|(name, range)| (name.to_owned(), range)));
    if committed.metadata_version().is_some() {
        let levels = committed.features().map(|(name, level)| (name.to_owned(), level));
        features.finalized.extend(levels);
        features.epoch = committed.features_offset().map(|offset| offset.0);
    }
    features
}

/// Handles UpdateFeatures.
pub(crate) fn update(
    brokers: &mut Brokers,
    pending_updates: &mut PendingUpdates,
    turn: &mut Turn<'_, '_>,
    responder: Responder<UpdateFeaturesRequest>,
) {
    let updates = match validate(turn, responder.request()) {
        Ok(updates) => updates,
        Err(error) => return responder.respond(turn, Err(error)),
    };
    if !responder.request().validate_only
        && stale_elrs(turn.latest(), &updates).postpone(brokers, turn, &responder.reply)
    {
        return;
    }
    let kraft = updates.iter().find(|it| it.feature == KRAFT_VERSION && it.upgrade_type == UPGRADE);
    let result = match kraft.map(|update| raft_request(&responder, update)) {
        Some(Some(request)) => {
            if let Some(update) = kraft.filter(|_| !responder.request().validate_only) {
                audit!(turn, to = update.max_version_level, "request to set kraft.version");
            }
            let pending = (responder, turn.requester.take());
            pending_updates.insert(turn.cx.call_raft(request), pending);
            return;
        }
        Some(None) => Err(ApiError::bare(code::UNKNOWN_SERVER_ERROR)),
        None => write(turn, responder.request(), updates),
    };
    responder.respond(turn, result);
}

/// Continues a request after the Raft layer has handled its `kraft.version`.
pub(crate) fn on_raft_response(
    turn: &mut Turn<'_, '_>,
    (responder, requester): PendingUpdate,
    response: Result<Bytes, CallError>,
) {
    turn.requester = requester;
    let result = check_raft_response(response)
        .and_then(|()| validate(turn, responder.request()))
        .and_then(|updates| write(turn, responder.request(), updates));
    responder.respond(turn, result);
}

fn raft_request(
    responder: &Responder<UpdateFeaturesRequest>,
    update: &FeatureUpdateKey,
) -> Option<ServiceRequest> {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: KRAFT_VERSION.to_owned(),
            max_version_level: update.max_version_level,
            ..Default::default()
        }],
        validate_only: responder.request().validate_only,
        ..Default::default()
    };
    let frame = Bytes::from(encode_request(RAFT_REQUEST_VERSION, 0, "", &request).ok()?.concat());
    ServiceRequest::parse(frame.slice(SIZE_LEN..), responder.reply.request.context().clone()).ok()
}

fn check_raft_response(response: Result<Bytes, CallError>) -> Result<(), ApiError> {
    let frame = response.map_err(|_| ApiError::not_controller(None))?;
    let response = decode_response::<UpdateFeaturesRequest>(RAFT_REQUEST_VERSION, &frame)
        .ok_or(ApiError::bare(code::UNKNOWN_SERVER_ERROR))?;
    match response.error_code {
        code::NONE => Ok(()),
        code::NOT_LEADER_OR_FOLLOWER | code::BROKER_NOT_AVAILABLE => {
            Err(ApiError::not_controller(None))
        }
        code => Err(failure(code, &response.error_message.unwrap_or_default())),
    }
}

/// Writes valid updates. As in Kafka, an unchanged level gets a record too.
fn write(
    turn: &mut Turn<'_, '_>,
    request: &UpdateFeaturesRequest,
    mut updates: Vec<&FeatureUpdateKey>,
) -> Result<UpdateFeaturesResponse, ApiError> {
    updates.retain(|update| update.feature != KRAFT_VERSION);
    // The other features can depend on it.
    updates.sort_by_key(|update| update.feature != METADATA_VERSION);
    let min_isrs =
        if enables_elr(&updates) == Some(true) { uniform_min_isr(turn) } else { Vec::new() };
    let mut records = Vec::from_iter(min_isrs.iter().cloned().map(MetadataRecord::Config));
    let mut stale = stale_elrs(turn.latest(), &updates);
    records.append(&mut stale.topics);
    records.extend(updates.iter().map(|update| {
        MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: update.feature.clone(),
            feature_level: update.max_version_level,
            ..Default::default()
        })
    }));
    if request.validate_only {
        turn.check_atomic(&records)?;
    } else {
        let before = turn.latest().clone();
        turn.append_atomic_after(stale.partitions(&before), records)?;
        for record in &min_isrs {
            log_min_isr(turn, &before, record);
        }
        for FeatureUpdateKey { feature, max_version_level: to, .. } in updates {
            audit!(turn, feature, to, "setting a feature level");
        }
    }
    let results = request.feature_updates.iter().map(|update| UpdatableFeatureResult {
        feature: update.feature.clone(),
        error_message: Some("NONE".to_owned()),
        ..Default::default()
    });
    Ok(UpdateFeaturesResponse {
        error_message: None,
        results: results.collect(),
        ..Default::default()
    })
}

/// Whether eligible leader replicas are on afterwards, if the updates name that feature.
fn enables_elr(updates: &[&FeatureUpdateKey]) -> Option<bool> {
    let elr = updates.iter().find(|update| update.feature == ELIGIBLE_LEADER_REPLICAS);
    elr.map(|update| update.max_version_level > 0)
}

fn stale_elrs(latest: &Metadata, updates: &[&FeatureUpdateKey]) -> StaleElrs {
    if enables_elr(updates) == Some(!latest.elr_enabled()) {
        StaleElrs::of_feature_switch(latest)
    } else {
        StaleElrs::default()
    }
}

/// Returns the records that give all nodes the same default `min.insync.replicas`. The ELR is
/// correct only if the controller knows the value that each partition leader uses (KIP-966).
fn uniform_min_isr(turn: &Turn<'_, '_>) -> Vec<ConfigRecord> {
    let (latest, name) = (turn.latest(), MIN_INSYNC_REPLICAS.name);
    let is_set = |resource: &str| latest.config(BROKER_RESOURCE, resource, name).is_some();
    let record = |resource: &str, value| config_record(BROKER_RESOURCE, resource, name, value);
    let value = configs::static_min_insync_replicas(turn.config).to_string();
    let default = (!is_set("")).then(|| record("", Some(value)));
    let brokers =
        latest.config_resources(BROKER_RESOURCE).filter(|id| !id.is_empty() && is_set(id));
    default.into_iter().chain(brokers.map(|id| record(id, None))).collect()
}

/// No client has requested this change, and it can lower the minimum of most topics.
fn log_min_isr(turn: &Turn<'_, '_>, before: &Metadata, record: &ConfigRecord) {
    let ConfigRecord { resource_name: broker, name, value, .. } = record;
    log_config(turn, BROKER_RESOURCE, broker, name, value.as_deref());
    match value {
        Some(value) => warn!(
            value,
            "eligible leader replicas make this controller's min.insync.replicas the cluster \
             default, which overrides the brokers' files; raise it if they have a higher value"
        ),
        None => warn!(
            broker = ?broker,
            previous = before.config(BROKER_RESOURCE, broker, name).map(min_isr::parse),
            "eligible leader replicas remove a broker's own min.insync.replicas; the cluster \
             default applies now"
        ),
    }
}
