//! UpdateFeatures (KIP-584, KIP-778) for `kraft.version` (KIP-853). The controller handles all
//! other features.

use quorate_core::message::{Changed, ErrorCode, KRaftVersion, UpdateKRaftVersionRequest};
use quorate_wire::message as wire;

use crate::common::changed;
use crate::server::error_message;

const UPGRADE: i8 = 1;
const KRAFT_VERSION: &str = "kraft.version";
/// From here on features have no results of their own.
const TOP_LEVEL_SINCE: i16 = 2;

/// # Errors
/// The answer that refuses the request.
pub(crate) fn request_in(
    request: &wire::UpdateFeaturesRequest,
    version: i16,
) -> Result<UpdateKRaftVersionRequest, wire::UpdateFeaturesResponse> {
    match request.feature_updates.as_slice() {
        // An upgrade cannot be undone, so a downgrade request must never cause one.
        [update]
            if update.feature == KRAFT_VERSION
                && update.upgrade_type != UPGRADE
                && update.max_version_level > 0 =>
        {
            let message = "only an upgrade request can set kraft.version above 0";
            Err(response_out(
                &Changed::refused(ErrorCode::INVALID_UPDATE_VERSION, message),
                version,
            ))
        }
        [update] if update.feature == KRAFT_VERSION => Ok(UpdateKRaftVersionRequest {
            version: KRaftVersion(update.max_version_level),
            validate_only: request.validate_only,
        }),
        _ => {
            let message =
                "this node runs no controller, so a request can update only kraft.version";
            Err(response_out(&Changed::refused(ErrorCode::INVALID_REQUEST, message), version))
        }
    }
}

/// Builds a request to upgrade `kraft.version`. Kafka's controllers accept it too.
pub fn request_out(request: &UpdateKRaftVersionRequest) -> wire::UpdateFeaturesRequest {
    wire::UpdateFeaturesRequest {
        feature_updates: vec![wire::FeatureUpdateKey {
            feature: KRAFT_VERSION.to_owned(),
            max_version_level: request.version.0,
            ..Default::default()
        }],
        validate_only: request.validate_only,
        ..Default::default()
    }
}

pub(crate) fn refusal(error: ErrorCode, version: i16) -> wire::UpdateFeaturesResponse {
    response_out(&Changed::refused(error, error_message(error)), version)
}

pub(crate) fn response_out(outcome: &Changed, version: i16) -> wire::UpdateFeaturesResponse {
    let result = wire::UpdatableFeatureResult {
        feature: KRAFT_VERSION.to_owned(),
        error_code: outcome.error.0,
        error_message: outcome.message.clone(),
        ..Default::default()
    };
    wire::UpdateFeaturesResponse {
        error_code: outcome.error.0,
        error_message: outcome.message.clone(),
        results: if version < TOP_LEVEL_SINCE { vec![result] } else { Vec::new() },
        ..Default::default()
    }
}

/// Returns a response's outcome: its top-level error, or else the first per-feature error.
pub fn response_in(response: &wire::UpdateFeaturesResponse) -> Changed {
    let failed = response.results.iter().find(|result| result.error_code != 0);
    match failed {
        Some(result) if response.error_code == 0 => {
            changed(result.error_code, result.error_message.clone())
        }
        _ => changed(response.error_code, response.error_message.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upgrade_request_raises_the_level() {
        let upgrade = UpdateKRaftVersionRequest { version: KRaftVersion(1), validate_only: false };
        let mut request = request_out(&upgrade);
        let invalid = Some(ErrorCode::INVALID_UPDATE_VERSION.0);
        for (upgrade_type, error) in [(0, invalid), (1, None), (2, invalid), (3, invalid)] {
            request.feature_updates[0].upgrade_type = upgrade_type;
            assert_eq!(request_in(&request, 2).err().map(|response| response.error_code), error);
        }
    }
}
