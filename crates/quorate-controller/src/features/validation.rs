//! The checks of UpdateFeatures, in Kafka's order and with its messages (KIP-778, KIP-1022).

use std::ops::RangeInclusive;

use quorate_metadata::MetadataVersion;
use quorate_metadata::features::{
    ELIGIBLE_LEADER_REPLICAS, ELR_SINCE, KRAFT_VERSION, METADATA_VERSION, MINIMUM,
};
use quorate_wire::message::{FeatureUpdateKey, RegisteredFeature, UpdateFeaturesRequest};

use super::supported;
use crate::settings::hash_order;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};

pub(super) const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The error of a request in which one feature has failed.
pub(super) fn failure(code: i16, reason: &str) -> ApiError {
    let text = "The update failed for all features since the following feature had an error";
    ApiError::new(code, format!("{text}: {reason}"))
}

/// Returns the last update of each feature, if all of those are valid.
pub(super) fn validate<'a>(
    turn: &Turn<'_, '_>,
    request: &'a UpdateFeaturesRequest,
) -> Result<Vec<&'a FeatureUpdateKey>, ApiError> {
    let named = request.feature_updates.iter().map(|update| (update.feature.as_str(), update));
    let named = hash_order::collect(named, hash_order::DEFAULT_CAPACITY);
    let updates: Vec<_> = named.into_iter().map(|(_, update)| update).collect();
    let current = turn.metadata_version();
    let requested = updates.iter().find(|update| update.feature == METADATA_VERSION);
    let proposed = requested.map_or(current.level(), |update| update.max_version_level);
    for update in &updates {
        let (name, level) = (&update.feature, update.max_version_level);
        check_level(turn, update)
            .and_then(|()| check_dependencies(name, level, proposed))
            .map_err(|text| format!("Invalid update version {level} for feature {name}. {text}"))
            .and_then(|()| check_metadata_downgrade(current, update))
            .map_err(|reason| failure(code::INVALID_UPDATE_VERSION, &reason))?;
    }
    Ok(updates)
}

fn check_level(turn: &Turn<'_, '_>, update: &FeatureUpdateKey) -> Result<(), String> {
    let (name, level) = (update.feature.as_str(), update.max_version_level);
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
        return Err("The controller does not support the given upgrade type.".to_owned());
    }
    if level < 0 {
        return Err("A feature version cannot be less than 0.".to_owned());
    }
    let local = supported(turn.config).find(|(known, _)| *known == name).map(|(_, range)| range);
    check_range("Local controller", turn.config.node.0, local.clone(), level)?;
    check_other_nodes(turn, name, level)?;
    let current = match name {
        KRAFT_VERSION => turn.kraft_version(),
        _ => turn.latest().feature_level(name),
    };
    let is_upgrade = update.upgrade_type == UPGRADE;
    let reason = if level < current && is_upgrade {
        "Can't downgrade the version of this feature without setting the upgrade type to either \
         safe or unsafe downgrade."
    } else if level > current && !is_upgrade {
        "Can't downgrade to a newer version."
    } else if level < current && name == KRAFT_VERSION {
        "Can't downgrade the version of this feature."
    } else {
        return local.map(drop).ok_or_else(|| format!("Feature {name} not found."));
    };
    Err(reason.to_owned())
}

/// A Java node exits when it replays a level that it does not support.
fn check_other_nodes(turn: &Turn<'_, '_>, name: &str, level: i16) -> Result<(), String> {
    let (latest, local) = (turn.latest(), turn.config.node.0);
    let range = |features: &[RegisteredFeature]| {
        let feature = features.iter().rfind(|feature| feature.name == name);
        feature.map(|it| it.min_supported_version..=it.max_supported_version)
    };
    for broker in latest.brokers() {
        check_range("Broker", broker.id(), range(&broker.record().features), level)?;
    }
    if !turn.metadata_version().supports_controller_registration() {
        return Ok(());
    }
    for controller in latest.controllers().filter(|it| it.controller_id != local) {
        check_range("Controller", controller.controller_id, range(&controller.features), level)?;
    }
    // Voters report their `kraft.version` range to the Raft layer.
    if name == KRAFT_VERSION {
        return Ok(());
    }
    // Differs from Kafka, which checks only a static voter set. A voter of a dynamic one could be
    // unregistered, and then stop at a level that it does not support (KAFKA-20865).
    let voters =
        if turn.kraft_version() > 0 { turn.cx.voters() } else { &turn.config.static_voters };
    let mut voters = voters.iter().map(|id| id.0);
    match voters.find(|&id| id != local && latest.controller(id).is_none()) {
        Some(id) => {
            Err(format!("controller {id} has not registered, and may not support this feature"))
        }
        None => Ok(()),
    }
}

fn check_range(
    role: &str,
    id: i32,
    range: Option<RangeInclusive<i16>>,
    level: i16,
) -> Result<(), String> {
    let levels = match range.map_or((0, 0), RangeInclusive::into_inner) {
        (min, max) if (min..=max).contains(&level) => return Ok(()),
        (_, 0) => return Err(format!("{role} {id} does not support this feature.")),
        (min, max) if min == max => min.to_string(),
        (min, i16::MAX) => format!("{min}+"),
        (min, max) => format!("{min}-{max}"),
    };
    Err(format!("{role} {id} only supports versions {levels}"))
}

/// `metadata_version` is the level that the cluster has after the request.
fn check_dependencies(name: &str, level: i16, metadata_version: i16) -> Result<(), String> {
    let dependency = match (name, level) {
        (METADATA_VERSION | KRAFT_VERSION, _) | (_, 0) => return Ok(()),
        _ if metadata_version < MINIMUM.level() => {
            format!("{METADATA_VERSION}={} ({})", MINIMUM.level(), MINIMUM.name())
        }
        (ELIGIBLE_LEADER_REPLICAS, _) if metadata_version < ELR_SINCE.level() => {
            format!("{METADATA_VERSION} level {}", ELR_SINCE.level())
        }
        _ => return Ok(()),
    };
    Err(format!("{name} could not be set to {level} because it depends on {dependency}"))
}

fn check_metadata_downgrade(
    current: MetadataVersion,
    update: &FeatureUpdateKey,
) -> Result<(), String> {
    let (from, to) = (current.level(), update.max_version_level);
    if update.feature != METADATA_VERSION || to >= current.lowest_downgrade().level() {
        return Ok(());
    }
    let reason = if update.upgrade_type == UNSAFE_DOWNGRADE {
        "Unsafe metadata downgrade is not supported in this version."
    } else {
        "Refusing to perform the requested downgrade because it might delete metadata information."
    };
    Err(format!("Unsupported metadata.version downgrade from {from} to {to}. {reason}"))
}
