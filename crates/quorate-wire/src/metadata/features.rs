//! Features: types 12 (KIP-584) and 21 (KIP-866).

use crate::codec::{UnknownTags, Wire};

/// Sets the finalized level of a feature, such as `metadata.version`.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 12, versions = 0..=0, flexible = 0..)]
pub struct FeatureLevelRecord {
    /// The feature.
    pub name: String,
    /// The level; 0 disables the feature.
    pub feature_level: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Sets the ZooKeeper migration state. Only older clusters have this record.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 21, versions = 0..=0, flexible = 0..)]
pub struct ZkMigrationStateRecord {
    /// The migration state code.
    pub zk_migration_state: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
