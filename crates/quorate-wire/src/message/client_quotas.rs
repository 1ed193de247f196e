//! DescribeClientQuotas and AlterClientQuotas, keys 48 and 49 (KIP-546).

use crate::codec::{UnknownTags, Wire};

/// Lists the client quotas that match a filter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 48, versions = 0..=1, flexible = 1..)]
pub struct DescribeClientQuotasRequest {
    /// The filter components that an entity must match.
    pub components: Vec<QuotaComponent>,
    /// Whether to exclude entities that have additional components.
    pub strict: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One component of a quota filter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaComponent {
    /// The type: `user`, `client-id` or `ip`.
    pub entity_type: String,
    /// 0 exact name, 1 default, 2 any.
    pub match_type: i8,
    /// The name for an exact match.
    #[wire(default = Some(String::new()), name = "match")]
    pub matched: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The quotas of the entities that match.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 48, versions = 0..=1, flexible = 1..)]
pub struct DescribeClientQuotasResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The entities.
    #[wire(default = Some(Vec::new()))]
    pub entries: Option<Vec<DescribedQuotas>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An entity and its quotas.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedQuotas {
    /// The parts of the entity.
    pub entity: Vec<QuotaEntity>,
    /// The entity's quotas.
    pub values: Vec<QuotaValue>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A part of the entity that a quota is for.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaEntity {
    /// The type: `user`, `client-id` or `ip`.
    pub entity_type: String,
    /// The name; null for the default.
    #[wire(default = Some(String::new()))]
    pub entity_name: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A quota.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaValue {
    /// The quota key.
    pub key: String,
    /// The value.
    pub value: f64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Changes quotas.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 49, versions = 0..=1, flexible = 1..)]
pub struct AlterClientQuotasRequest {
    /// The entities.
    pub entries: Vec<QuotaAlteration>,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An entity and the changes of its quotas.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaAlteration {
    /// The parts of the entity.
    pub entity: Vec<QuotaEntity>,
    /// The changes.
    pub ops: Vec<QuotaOperation>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A change of one quota.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaOperation {
    /// The quota key.
    pub key: String,
    /// The value.
    pub value: f64,
    /// Whether to remove the quota.
    pub remove: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each entity.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 49, versions = 0..=1, flexible = 1..)]
pub struct AlterClientQuotasResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The entities.
    pub entries: Vec<QuotaAlterationResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one entity.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct QuotaAlterationResult {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The parts of the entity.
    pub entity: Vec<QuotaEntity>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
