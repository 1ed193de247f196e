//! The metadata that a new cluster begins with: `metadata.version`, the features that come with it, and users.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_metadata::bootstrap::{self, BootstrapError};
use quorate_metadata::features::{
    KRAFT_VERSION, LATEST_PRODUCTION, METADATA_VERSION, MetadataVersion, SCRAM_SINCE, V4_0_IV3,
};
use quorate_server::text::HIDDEN;
use quorate_wire::EncodeError;
use quorate_wire::metadata::UserScramCredentialRecord;

use super::scram;
use crate::failure::Failure;

/// How a directory is laid out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Layout {
    /// Kafka 4.0 to 4.3: the initial records are in `bootstrap.checkpoint`, in every log directory.
    #[value(name = "4.0")]
    V4_0,
    /// Kafka 4.4: the initial records are in the 0-0 checkpoint of controllers.
    #[default]
    #[value(name = "4.4")]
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
pub(crate) struct Bootstrap {
    /// The release.
    pub(crate) metadata_version: MetadataVersion,
    /// The records in their order: `metadata.version`, then the others that are on, names ascending. Never
    /// `kraft.version`, which is a control record.
    pub(crate) levels: Vec<(String, i16)>,
    /// The credentials of users, in the order of the arguments.
    pub(crate) scram: Vec<UserScramCredentialRecord>,
    /// The level of `kraft.version` that was asked for.
    pub(crate) kraft_version: Option<i16>,
}

/// What `--layout`, `--release-version`, `--feature` and `--add-scram` say.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) release: Option<String>,
    pub(crate) features: Vec<String>,
    pub(crate) layout: Layout,
    pub(crate) scram: Vec<String>,
    pub(crate) allow_unstable: bool,
}

impl Bootstrap {
    /// Checks what was asked for and fills in the defaults of the release.
    pub(crate) fn new(wanted: &Wanted) -> Result<Bootstrap, Failure> {
        let mut asked: BTreeMap<String, i16> = BTreeMap::new();
        for feature in &wanted.features {
            let (name, level) = parse_feature(feature)?;
            if asked.insert(name.clone(), level).is_some() {
                return Err(Failure::new(format!("Feature {name} was specified more than once."))
                    .next("use --feature once for each name"));
            }
        }
        let metadata_version = release(wanted, asked.remove(METADATA_VERSION))?;
        if metadata_version > LATEST_PRODUCTION && !wanted.allow_unstable {
            return Err(Failure::new(format!(
                "{METADATA_VERSION} {} is not yet stable.",
                metadata_version.name()
            ))
            .next(format!("the latest stable version is {}", LATEST_PRODUCTION.name())));
        }
        let kraft_version = asked.get(KRAFT_VERSION).copied();
        let levels =
            bootstrap::feature_levels(metadata_version, &asked).map_err(feature_failure)?;
        let scram = wanted.scram.iter().map(|argument| scram::credential(argument));
        let scram = scram.collect::<Result<Vec<_>, _>>()?;
        if !scram.is_empty() && metadata_version < SCRAM_SINCE {
            return Err(Failure::new(format!(
                "SCRAM is only supported in {METADATA_VERSION} {} or later.",
                SCRAM_SINCE.name()
            ))
            .next("use a later --release-version, or omit --add-scram"));
        }
        Ok(Bootstrap { metadata_version, levels, scram, kraft_version })
    }

    /// The values of the records, in their order.
    pub(crate) fn values(&self) -> Result<Vec<Bytes>, EncodeError> {
        bootstrap::values(&self.levels, &self.scram)
    }

    /// The line that the storage tool prints, as Java shows these records.
    ///
    /// Differs from Kafka: it prints the keys of SCRAM credentials.
    pub(crate) fn line(&self) -> String {
        let levels = self.levels.iter().map(|(name, level)| {
            format!("FeatureLevelRecord(name='{name}', featureLevel={level})")
        });
        let scram = self.scram.iter().map(|record| {
            format!(
                "UserScramCredentialRecord(name='{}', mechanism={}, salt={HIDDEN}, \
                 storedKey={HIDDEN}, serverKey={HIDDEN}, iterations={})",
                record.name, record.mechanism, record.iterations
            )
        });
        let records = levels.chain(scram);
        let records: Vec<String> =
            records.map(|record| format!("ApiMessageAndVersion({record} at version 0)")).collect();
        format!(
            "Bootstrap metadata: BootstrapMetadata(records=[{}], metadataVersionLevel={}, source=format command)",
            records.join(", "),
            self.metadata_version.level()
        )
    }
}

fn feature_failure(error: BootstrapError) -> Failure {
    let failure = Failure::new(error.to_string());
    match error {
        BootstrapError::UnsupportedLevel { highest, .. } => {
            failure.next(format!("use a level from 0 to {highest}"))
        }
        BootstrapError::Dependency { .. } => {
            failure.next("use --release-version 4.0 or later, or omit the feature")
        }
        _ => failure,
    }
}

fn parse_feature(feature: &str) -> Result<(String, i16), Failure> {
    let bad = || {
        Failure::new(format!("Can't parse feature=level string {feature}."))
            .next("for example --feature group.version=1")
    };
    let (name, level) = feature.split_once('=').ok_or_else(bad)?;
    Ok((name.trim().to_owned(), level.trim().parse().map_err(|_| bad())?))
}

fn release(wanted: &Wanted, level: Option<i16>) -> Result<MetadataVersion, Failure> {
    match (&wanted.release, level) {
        (Some(_), Some(level)) => Err(Failure::new(format!(
            "Use --release-version instead of --feature {METADATA_VERSION}={level} to avoid ambiguity."
        ))),
        (Some(name), None) => MetadataVersion::parse(name).ok_or_else(|| {
            Failure::new(format!(
                "Unknown metadata.version '{name}'. Supported metadata.version are: {}",
                MetadataVersion::names()
            ))
        }),
        (None, Some(level)) => MetadataVersion::from_level(level).ok_or_else(|| {
            let (first, last) = MetadataVersion::levels();
            Failure::new(format!(
                "No MetadataVersion with feature level {level}. Valid feature levels are from {first} to {last}."
            ))
        }),
        (None, None) => Ok(wanted.layout.default_release()),
    }
}
