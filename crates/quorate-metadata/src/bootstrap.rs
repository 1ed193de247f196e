//! The records that a new cluster's log starts with.
//!
//! Formatting stores them in the log directory. A leader that finds no `metadata.version` in the
//! log appends them in a transaction (KIP-868). If it fails midway, the next leader aborts that
//! transaction and starts again.

use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;
use quorate_wire::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, ConfigRecord, FeatureLevelRecord,
    MetadataRecord, UserScramCredentialRecord,
};
use quorate_wire::{DecodeError, EncodeError};
use thiserror::Error;

use crate::features::{self, ELIGIBLE_LEADER_REPLICAS, ELR_SINCE, KRAFT_VERSION, METADATA_VERSION};
use crate::{BROKER_RESOURCE, MetadataImage, MetadataVersion, encode_record};

/// The most records that Kafka's controller puts in one batch.
const MAX_BATCH_RECORDS: usize = 10_000;

/// An upper bound of the bytes that a record needs in a batch, in addition to its value.
const RECORD_BYTES: usize = 32;

/// The reason why a cluster cannot start with the given features or records.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The feature is unknown.
    #[error("Unsupported feature: {name}. Supported features are: {}", supported_names())]
    UnsupportedFeature {
        /// The feature.
        name: String,
    },
    /// The feature has no such level.
    #[error("No feature:{name} with feature level {level}")]
    UnsupportedLevel {
        /// The feature.
        name: String,
        /// The requested level.
        level: i16,
        /// The highest supported level.
        highest: i16,
    },
    /// The feature needs a later `metadata.version`.
    #[error(
        "{name} could not be set to {level} because it depends on metadata.version level {required}"
    )]
    Dependency {
        /// The feature.
        name: String,
        /// The requested level.
        level: i16,
        /// The lowest sufficient level of `metadata.version`.
        required: i16,
    },
    /// A record cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A record cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// No record sets `metadata.version`.
    #[error("there is no metadata.version")]
    NoMetadataVersion,
    /// The level of `metadata.version` is unknown.
    #[error(
        "unsupported metadata.version {level} (known levels: {} to {})",
        MetadataVersion::levels().0,
        MetadataVersion::levels().1
    )]
    UnknownMetadataVersion {
        /// The level in the record.
        level: i16,
    },
}

fn supported_names() -> String {
    features::supported().map(|(name, _)| name).collect::<Vec<_>>().join(", ")
}

/// Lists a new cluster's feature levels: `metadata.version`, then the enabled features by name.
///
/// `overrides` replace the defaults of `version`. `kraft.version` is validated but not listed,
/// because control records carry it.
///
/// # Errors
/// If an override is unknown, out of range, or needs a later `metadata.version`.
pub fn feature_levels(
    version: MetadataVersion,
    overrides: &BTreeMap<String, i16>,
) -> Result<Vec<(String, i16)>, BootstrapError> {
    for (name, level) in overrides.clone() {
        let Some((_, highest)) = features::supported().find(|(known, _)| *known == name) else {
            return Err(BootstrapError::UnsupportedFeature { name });
        };
        if !(0..=highest).contains(&level) {
            return Err(BootstrapError::UnsupportedLevel { name, level, highest });
        }
    }
    if let Some(&level @ 1..) = overrides.get(ELIGIBLE_LEADER_REPLICAS)
        && !version.supports_elr()
    {
        let name = ELIGIBLE_LEADER_REPLICAS.to_owned();
        return Err(BootstrapError::Dependency { name, level, required: ELR_SINCE.level() });
    }
    Ok(enabled(version, overrides).map(|(name, level)| (name.to_owned(), level)).collect())
}

fn enabled(
    version: MetadataVersion,
    overrides: &BTreeMap<String, i16>,
) -> impl Iterator<Item = (&'static str, i16)> {
    let level = move |name| overrides.get(name).copied().unwrap_or(version.default_level(name));
    let others = features::supported().map(move |(name, _)| (name, level(name)));
    iter::once((METADATA_VERSION, version.level()))
        .chain(others.filter(|(name, level)| *name != KRAFT_VERSION && *level > 0))
}

/// Encodes the records that formatting stores: the feature levels, then the SCRAM credentials.
///
/// # Errors
/// If a name is too long to encode.
pub fn values(
    levels: &[(String, i16)],
    scram: &[UserScramCredentialRecord],
) -> Result<Vec<Bytes>, EncodeError> {
    let levels = levels.iter().map(|(name, level)| feature_record(name, *level));
    let scram = scram.iter().cloned().map(MetadataRecord::UserScramCredential);
    levels.chain(scram).map(|record| record.encode(0)).collect()
}

/// Encodes a FeatureLevelRecord.
///
/// # Errors
/// If the name is too long to encode.
pub fn feature_level(name: &str, level: i16) -> Result<Bytes, EncodeError> {
    feature_record(name, level).encode(0)
}

fn feature_record(name: &str, feature_level: i16) -> MetadataRecord {
    let name = name.to_owned();
    MetadataRecord::FeatureLevel(FeatureLevelRecord { name, feature_level, ..Default::default() })
}

/// The records that a leader appends to a log without a `metadata.version`.
#[derive(Clone, PartialEq)]
pub struct BootstrapRecords {
    version: MetadataVersion,
    records: Vec<MetadataRecord>,
}

impl BootstrapRecords {
    /// Decodes the records that formatting stored.
    ///
    /// If they enable eligible leader replicas, `min_insync_replicas` is added as the cluster
    /// default, which KIP-966 requires.
    ///
    /// # Errors
    /// If a record cannot be decoded, or `metadata.version` is missing or unknown.
    pub fn new(values: &[Bytes], min_insync_replicas: u32) -> Result<Self, BootstrapError> {
        let records = values.iter().map(|value| Ok(MetadataRecord::decode(value.clone())?.0));
        let records = records.collect::<Result<Vec<_>, DecodeError>>()?;
        let level =
            level_in(&records, METADATA_VERSION).ok_or(BootstrapError::NoMetadataVersion)?;
        let version = MetadataVersion::from_level(level)
            .ok_or(BootstrapError::UnknownMetadataVersion { level })?;
        Ok(BootstrapRecords { version, records }.with_min_isr(min_insync_replicas))
    }

    /// Sets only `metadata.version`, as Kafka does for a directory without bootstrap records.
    pub fn of(version: MetadataVersion) -> Self {
        let records = vec![feature_record(METADATA_VERSION, version.level())];
        BootstrapRecords { version, records }
    }

    /// Like [`BootstrapRecords::new`], for a directory formatted with a release's defaults.
    pub fn for_release(version: MetadataVersion, min_insync_replicas: u32) -> Self {
        let records = enabled(version, &BTreeMap::new())
            .map(|(name, level)| feature_record(name, level))
            .collect();
        BootstrapRecords { version, records }.with_min_isr(min_insync_replicas)
    }

    /// The `metadata.version` that the records set.
    pub fn metadata_version(&self) -> MetadataVersion {
        self.version
    }

    /// Lists the batches that a new leader appends first, once `image` has all earlier epochs.
    ///
    /// They abort an open transaction, and bootstrap a log that has no `metadata.version`. Before
    /// 3.6-IV1 there are no transactions, so the records form one batch of any size.
    ///
    /// # Errors
    /// If a record cannot be encoded at this `metadata.version`.
    pub fn activation_batches(
        &self,
        image: &MetadataImage,
        max_batch_bytes: usize,
    ) -> Result<Vec<Vec<MetadataRecord>>, EncodeError> {
        let mut records = Vec::new();
        if image.transaction_start().is_some() {
            let reason = Some("Controller failover".to_owned());
            let abort = AbortTransactionRecord { reason, ..Default::default() };
            records.push(MetadataRecord::AbortTransaction(abort));
        }
        if image.metadata_version().is_none() {
            if !self.version.supports_transactions() {
                records.extend_from_slice(&self.records);
                return Ok(vec![records]);
            }
            let name = Some("Bootstrap records".to_owned());
            let begin = BeginTransactionRecord { name, ..Default::default() };
            records.push(MetadataRecord::BeginTransaction(begin));
            records.extend_from_slice(&self.records);
            records.push(MetadataRecord::EndTransaction(Default::default()));
        }
        let mut batches: Vec<Vec<MetadataRecord>> = Vec::new();
        let mut bytes = 0;
        for record in records {
            let len = encode_record(&record, self.version)?.len() + RECORD_BYTES;
            bytes += len;
            match batches.last_mut() {
                Some(batch) if batch.len() < MAX_BATCH_RECORDS && bytes <= max_batch_bytes => {
                    batch.push(record);
                }
                _ => {
                    batches.push(vec![record]);
                    bytes = len;
                }
            }
        }
        Ok(batches)
    }

    fn with_min_isr(mut self, min_insync_replicas: u32) -> Self {
        if level_in(&self.records, ELIGIBLE_LEADER_REPLICAS).is_some_and(|level| level > 0) {
            self.records.push(MetadataRecord::Config(ConfigRecord {
                resource_type: BROKER_RESOURCE,
                name: "min.insync.replicas".to_owned(),
                value: Some(min_insync_replicas.to_string()),
                ..Default::default()
            }));
        }
        self
    }
}

/// Omits the records, which can hold SCRAM credentials.
impl std::fmt::Debug for BootstrapRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BootstrapRecords").field("version", &self.version).finish_non_exhaustive()
    }
}

fn level_in(records: &[MetadataRecord], feature: &str) -> Option<i16> {
    records.iter().rev().find_map(|record| match record {
        MetadataRecord::FeatureLevel(record) if record.name == feature => {
            Some(record.feature_level)
        }
        _ => None,
    })
}
