//! UpdateFeatures, key 57 (KIP-584; v1 KIP-778).

use crate::codec::{UnknownTags, Wire};

/// Changes finalized feature levels.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 57, versions = 0..=2, flexible = 0..)]
pub struct UpdateFeaturesRequest {
    /// The request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// The features to be changed.
    pub feature_updates: Vec<FeatureUpdateKey>,
    /// Whether to validate the request without applying it.
    #[wire(since = 1)]
    pub validate_only: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A feature and its new level.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FeatureUpdateKey {
    /// The feature's name.
    pub feature: String,
    /// The requested level; 0 disables the feature.
    pub max_version_level: i16,
    /// Whether a downgrade is allowed.
    #[wire(until = 0)]
    pub allow_downgrade: bool,
    /// 1 upgrade, 2 safe downgrade, 3 unsafe downgrade.
    #[wire(since = 1, default = 1)]
    pub upgrade_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of a feature update. From version 2, one result covers all features.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 57, versions = 0..=2, flexible = 0..)]
pub struct UpdateFeaturesResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The result for each requested item.
    #[wire(until = 1, ignorable)]
    pub results: Vec<UpdatableFeatureResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one feature.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UpdatableFeatureResult {
    /// The feature's name.
    pub feature: String,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
