//! The metadata that a new cluster begins with: `metadata.version`, the features that come with it, and users.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_metadata::bootstrap::{self, BootstrapError};
use quorate_metadata::features::{
    KRAFT_VERSION, LATEST_PRODUCTION, METADATA_VERSION, MetadataVersion, SCRAM_SINCE, V4_0_IV3,
};
use quorate_wire::EncodeError;
use quorate_wire::metadata::UserScramCredentialRecord;

use super::{Options, scram};
use crate::ErrorKind::Invalid;
use crate::{Error, Result};

/// How a directory is laid out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// Kafka 4.0 to 4.3: the initial records are in `bootstrap.checkpoint`, in every log directory.
    V4_0,
    /// Kafka 4.4: the initial records are in the 0-0 checkpoint of controllers.
    #[default]
    V4_4,
}

impl Layout {
    /// The release that the layout is named after: a node of it must be able to read the records.
    fn default_release(self) -> MetadataVersion {
        match self {
            Layout::V4_0 => V4_0_IV3,
            Layout::V4_4 => LATEST_PRODUCTION,
        }
    }
}

/// The features and users that a directory is formatted with.
#[derive(Clone, Debug, PartialEq)]
pub struct Bootstrap {
    /// The release.
    pub metadata_version: MetadataVersion,
    /// The records in their order: `metadata.version`, then the others that are on, names ascending. Never
    /// `kraft.version`, which is a control record.
    pub levels: Vec<(String, i16)>,
    /// The credentials of users, in the order of the arguments.
    pub scram: Vec<UserScramCredentialRecord>,
    /// The level of `kraft.version` that was asked for.
    pub kraft_version: Option<i16>,
}

impl Bootstrap {
    /// Checks what was asked for and fills in the defaults of the release.
    pub(super) fn new(options: &Options, allow_unstable: bool) -> Result<Bootstrap> {
        let mut asked: BTreeMap<String, i16> = BTreeMap::new();
        for feature in &options.features {
            let (name, level) = parse_feature(feature)?;
            if asked.insert(name.clone(), level).is_some() {
                return Err(Invalid
                    .error(format!("Feature {name} was specified more than once."))
                    .next("use --feature once for each name"));
            }
        }
        let metadata_version = release(options, asked.remove(METADATA_VERSION))?;
        if metadata_version > LATEST_PRODUCTION && !allow_unstable {
            return Err(Invalid
                .error(format!("{METADATA_VERSION} {} is not yet stable.", metadata_version.name()))
                .next(format!("the latest stable version is {}", LATEST_PRODUCTION.name())));
        }
        let kraft_version = asked.get(KRAFT_VERSION).copied();
        let levels = bootstrap::feature_levels(metadata_version, &asked).map_err(feature_error)?;
        let scram = options.scram.iter().map(|argument| scram::credential(argument));
        let scram = scram.collect::<Result<Vec<_>, _>>()?;
        if !scram.is_empty() && metadata_version < SCRAM_SINCE {
            return Err(Invalid
                .error(format!(
                    "SCRAM is only supported in {METADATA_VERSION} {} or later.",
                    SCRAM_SINCE.name()
                ))
                .next("use a later --release-version, or omit --add-scram"));
        }
        Ok(Bootstrap { metadata_version, levels, scram, kraft_version })
    }

    /// The values of the records, in their order.
    pub(super) fn values(&self) -> Result<Vec<Bytes>, EncodeError> {
        bootstrap::values(&self.levels, &self.scram)
    }
}

fn feature_error(error: BootstrapError) -> Error {
    let invalid = Invalid.error(&error);
    match error {
        BootstrapError::UnsupportedLevel { highest, .. } => {
            invalid.next(format!("use a level from 0 to {highest}"))
        }
        BootstrapError::Dependency { .. } => {
            invalid.next("use --release-version 4.0 or later, or omit the feature")
        }
        _ => invalid,
    }
}

fn parse_feature(feature: &str) -> Result<(String, i16)> {
    let bad = || {
        Invalid
            .error(format!("Can't parse feature=level string {feature}."))
            .next("for example --feature group.version=1")
    };
    let (name, level) = feature.split_once('=').ok_or_else(bad)?;
    Ok((name.trim().to_owned(), level.trim().parse().map_err(|_| bad())?))
}

fn release(options: &Options, level: Option<i16>) -> Result<MetadataVersion> {
    match (&options.release, level) {
        (Some(_), Some(level)) => Err(Invalid.error(format!(
            "Use --release-version instead of --feature {METADATA_VERSION}={level} to avoid ambiguity."
        ))),
        (Some(name), None) => MetadataVersion::parse(name).ok_or_else(|| {
            Invalid.error(format!(
                "Unknown metadata.version '{name}'. Supported metadata.version are: {}",
                MetadataVersion::names()
            ))
        }),
        (None, Some(level)) => MetadataVersion::from_level(level).ok_or_else(|| {
            let (first, last) = MetadataVersion::levels();
            Invalid.error(format!(
                "No MetadataVersion with feature level {level}. Valid feature levels are from {first} to {last}."
            ))
        }),
        (None, None) => Ok(options.layout.default_release()),
    }
}
