//! Feature levels (KIP-584): their report in ApiVersions, and UpdateFeatures.

use quorate_core::message::KRaftVersion;
use quorate_driver::service::Features;
use quorate_metadata::Summary;
use quorate_metadata::features::{KRAFT_VERSION, supported_ranges};
use quorate_wire::message::UpdateFeaturesRequest;

use crate::error::{ApiError, code};
use crate::quorum;
use crate::request::Responder;
use crate::turn::Turn;

/// Returns the supported and the committed feature levels.
pub(crate) fn published(committed: &Summary) -> Features {
    let mut features = Features::default();
    features.supported.extend(supported_ranges().map(|(name, range)| (name.to_owned(), range)));
    if committed.metadata_version().is_some() {
        let levels = committed.features().map(|(name, level)| (name.to_owned(), level));
        features.finalized.extend(levels);
        features.epoch = committed.features_offset().map(|offset| offset.0);
    }
    features
}

/// Handles UpdateFeatures. The Raft layer owns `kraft.version` (KIP-853). It checks the leadership
/// and the voters, but it does not know the brokers.
pub(crate) fn update(turn: &mut Turn<'_, '_>, responder: Responder<UpdateFeaturesRequest>) {
    match responder.request().feature_updates.as_slice() {
        [update] if update.feature == KRAFT_VERSION => {
            match check_brokers(turn, update.max_version_level) {
                Ok(()) => quorum::call(turn, responder),
                Err(error) => responder.respond(turn, Err(error)),
            }
        }
        _ => {
            let operation = "UpdateFeatures for anything but kraft.version alone";
            responder.reply.fail_unimplemented(turn, code::INVALID_REQUEST, operation);
        }
    }
}

/// Checks that every registered broker supports an upgrade of `kraft.version` to `level`.
fn check_brokers(turn: &Turn<'_, '_>, level: i16) -> Result<(), ApiError> {
    let (_, KRaftVersion(highest)) = KRaftVersion::SUPPORTED;
    if level <= turn.kraft_version() || level > highest {
        return Ok(());
    }
    for broker in turn.latest().brokers() {
        let feature = broker.record().features.iter().find(|entry| entry.name == KRAFT_VERSION);
        let range = feature.map(|entry| (entry.min_supported_version, entry.max_supported_version));
        let reason = match range {
            Some((min, max)) if (min..=max).contains(&level) => continue,
            None | Some((_, 0)) => "does not support this feature.".to_owned(),
            Some((min, max)) => format!("only supports versions {min}-{max}"),
        };
        let message = format!(
            "The update failed for all features since the following feature had an error: \
             Invalid update version {level} for feature {KRAFT_VERSION}. Broker {} {reason}",
            broker.id()
        );
        return Err(ApiError::new(code::INVALID_UPDATE_VERSION, message));
    }
    Ok(())
}
