//! The levels of `metadata.version`, the other features, and their defaults in each release.
//!
//! Levels and names are those of Kafka 4.4.0 (KIP-584, KIP-1022).

use std::ops::RangeInclusive;

/// The name and level of each `metadata.version`. The last one is unstable.
const RELEASES: [(&str, i16); 28] = [
    ("3.3-IV3", 7),
    ("3.4-IV0", 8),
    ("3.5-IV0", 9),
    ("3.5-IV1", 10),
    ("3.5-IV2", 11),
    ("3.6-IV0", 12),
    ("3.6-IV1", 13),
    ("3.6-IV2", 14),
    ("3.7-IV0", 15),
    ("3.7-IV1", 16),
    ("3.7-IV2", 17),
    ("3.7-IV3", 18),
    ("3.7-IV4", 19),
    ("3.8-IV0", 20),
    ("3.9-IV0", 21),
    ("4.0-IV0", 22),
    ("4.0-IV1", 23),
    ("4.0-IV2", 24),
    ("4.0-IV3", 25),
    ("4.1-IV0", 26),
    ("4.1-IV1", 27),
    ("4.2-IV0", 28),
    ("4.2-IV1", 29),
    ("4.3-IV0", 30),
    ("4.4-IV0", 31),
    ("4.4-IV1", 32),
    ("4.4-IV2", 33),
    ("4.5-IV0", 34),
];

/// The levels that changed the format of metadata records.
const FORMAT_CHANGES: [i16; 11] = [7, 8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

/// The lowest level that Kafka 4 supports.
pub const MINIMUM: MetadataVersion = MetadataVersion(7);

/// The latest stable level, and the default for formatting.
pub const LATEST_PRODUCTION: MetadataVersion = MetadataVersion(33);

/// The latest stable level of Kafka 4.0.
pub const V4_0_IV3: MetadataVersion = MetadataVersion(25);

/// The first level with SCRAM users in the metadata log (KIP-900).
pub const SCRAM_SINCE: MetadataVersion = MetadataVersion(11);

/// The first level with transactions in the metadata log (KIP-868).
pub const TRANSACTIONS_SINCE: MetadataVersion = MetadataVersion(13);

/// The first level with eligible leader replicas (KIP-966).
pub const ELR_SINCE: MetadataVersion = MetadataVersion(23);

/// A level of `metadata.version`, and a feature's default level from then on.
type Default = (i16, i16);

/// The name, highest level and defaults of each feature except `metadata.version`, by name.
const FEATURES: [(&str, i16, &[Default]); 6] = [
    (ELIGIBLE_LEADER_REPLICAS, 1, &[(26, 1)]),
    ("group.version", 1, &[(22, 1)]),
    ("kraft.version", 1, &[]),
    ("share.version", 2, &[(28, 1), (31, 2)]),
    ("streams.version", 1, &[(29, 1)]),
    ("transaction.version", 2, &[(24, 2)]),
];

/// The feature that selects record versions and controller behaviour.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature that enables eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
/// The feature of the Raft layer. Control records carry its level.
pub const KRAFT_VERSION: &str = "kraft.version";

/// A level of `metadata.version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MetadataVersion(pub(crate) i16);

impl MetadataVersion {
    /// Finds a release by name: `4.0-IV3`, or `4.0` or `4.0.1` for the last level of 4.0.
    pub fn parse(name: &str) -> Option<MetadataVersion> {
        let key = match name.match_indices('.').nth(1) {
            Some((end, _)) => &name[..end],
            None => name,
        };
        let family = |full: &str| full.split_once("-IV").is_some_and(|(family, _)| family == key);
        let of_name = RELEASES.iter().rev().find(|(full, _)| *full == key || family(full));
        of_name.map(|(_, level)| MetadataVersion(*level))
    }

    /// Returns the version with this level, if it is known.
    pub fn from_level(level: i16) -> Option<MetadataVersion> {
        RELEASES.iter().any(|(_, known)| *known == level).then_some(MetadataVersion(level))
    }

    /// The level.
    pub fn level(self) -> i16 {
        self.0
    }

    /// The name, such as `4.4-IV2`.
    pub fn name(self) -> &'static str {
        RELEASES.iter().find(|(_, level)| *level == self.0).map_or("unknown", |(name, _)| name)
    }

    /// Lists the names of the stable levels, separated by commas.
    pub fn names() -> String {
        let known = RELEASES.iter().filter(|(_, level)| *level <= LATEST_PRODUCTION.0);
        known.map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }

    /// The lowest and the highest known level.
    pub fn levels() -> (i16, i16) {
        (RELEASES[0].1, RELEASES[RELEASES.len() - 1].1)
    }

    /// A feature's default level for a new cluster at this version. 0 means disabled.
    pub fn default_level(self, feature: &str) -> i16 {
        let defaults = FEATURES.iter().find(|(name, ..)| *name == feature).map(|entry| entry.2);
        let reached = defaults.unwrap_or(&[]).iter().rev().find(|(from, _)| *from <= self.0);
        reached.map_or(0, |(_, level)| *level)
    }

    /// The lowest level with the same record formats, to which a cluster can be downgraded.
    pub fn lowest_downgrade(self) -> MetadataVersion {
        let is_known = MetadataVersion::from_level(self.0).is_some();
        let last_change = FORMAT_CHANGES.into_iter().rfind(|level| is_known && *level <= self.0);
        last_change.map_or(self, MetadataVersion)
    }

    /// Whether a broker registration has the ZooKeeper migration flag (KIP-866).
    pub(crate) fn supports_migration_flag(self) -> bool {
        self.0 >= 8
    }

    /// Whether the log can hold SCRAM credentials (KIP-900).
    pub fn supports_scram(self) -> bool {
        self >= SCRAM_SINCE
    }

    /// Whether the log can hold delegation tokens (3.6-IV2).
    pub fn supports_delegation_tokens(self) -> bool {
        self.0 >= 14
    }

    /// Whether the host of an ACL can be a CIDR block (4.4-IV1).
    pub fn supports_cidr_acls(self) -> bool {
        self.0 >= 32
    }

    /// Whether shrinking an ISR increments the leader epoch, as it did before KAFKA-15021.
    pub fn bumps_leader_epoch_on_isr_shrink(self) -> bool {
        self.0 < 12
    }

    /// Whether the log can hold transactions (KIP-868).
    pub fn supports_transactions(self) -> bool {
        self >= TRANSACTIONS_SINCE
    }

    /// Whether controllers register (KIP-919).
    pub fn supports_controller_registration(self) -> bool {
        self.0 >= 15
    }

    /// Whether brokers and replicas have log directories (KIP-858).
    pub fn supports_directories(self) -> bool {
        self.0 >= 17
    }

    /// Whether eligible leader replicas can be enabled (KIP-966).
    pub fn supports_elr(self) -> bool {
        self >= ELR_SINCE
    }

    /// Whether log directories can be cordoned (KIP-1066).
    pub fn supports_cordoned_directories(self) -> bool {
        self.0 >= 30
    }

    /// Whether controllers can be unregistered.
    pub fn supports_controller_unregistration(self) -> bool {
        self.0 >= 33
    }
}

/// Lists the levels that a controller supports, for `metadata.version` and then by feature name.
pub fn supported_ranges() -> impl Iterator<Item = (&'static str, RangeInclusive<i16>)> {
    let others = supported().map(|(name, highest)| (name, 0..=highest));
    std::iter::once((METADATA_VERSION, MINIMUM.0..=LATEST_PRODUCTION.0)).chain(others)
}

/// Returns the levels of a feature that a controller supports. An unknown feature has only level 0.
pub fn supported_range(name: &str, with_unstable: bool) -> RangeInclusive<i16> {
    match name {
        METADATA_VERSION if with_unstable => MINIMUM.0..=MetadataVersion::levels().1,
        _ => supported_ranges().find(|(known, _)| *known == name).map_or(0..=0, |(_, range)| range),
    }
}

/// Lists the features except `metadata.version` by name, each with its highest level.
pub fn supported() -> impl Iterator<Item = (&'static str, i16)> {
    FEATURES.iter().map(|(name, highest, _)| (*name, *highest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(release: &str) -> Vec<(&'static str, i16)> {
        let version = MetadataVersion::parse(release).expect(release);
        let all = supported().map(|(name, _)| (name, version.default_level(name)));
        all.filter(|(_, level)| *level > 0).collect()
    }

    #[test]
    fn a_release_is_found_by_family_patch_and_full_name() {
        for (name, level) in [
            ("3.3", 7),
            ("3.9", 21),
            ("4.0", 25),
            ("4.0.1", 25),
            ("4.0-IV1", 23),
            ("4.4", 33),
            ("4.5-IV0", 34),
        ] {
            assert_eq!(
                MetadataVersion::parse(name).map(MetadataVersion::level),
                Some(level),
                "{name}"
            );
        }
        for name in ["3.2", "4", "7", "", "4.0-IV9", "4.0-IV", "9.9"] {
            assert_eq!(MetadataVersion::parse(name), None, "{name}");
        }
        assert_eq!(LATEST_PRODUCTION.name(), "4.4-IV2");
        assert!(MetadataVersion::names().ends_with("4.4-IV2"));
    }

    #[test]
    fn each_release_turns_on_its_features() {
        assert_eq!(defaults("3.9"), []);
        assert_eq!(defaults("4.0"), [("group.version", 1), ("transaction.version", 2)]);
        let (elr, group, transaction) = (
            ("eligible.leader.replicas.version", 1),
            ("group.version", 1),
            ("transaction.version", 2),
        );
        assert_eq!(defaults("4.1"), [elr, group, transaction]);
        let streams = ("streams.version", 1);
        assert_eq!(defaults("4.3"), [elr, group, ("share.version", 1), streams, transaction]);
        assert_eq!(defaults("4.4"), [elr, group, ("share.version", 2), streams, transaction]);
    }
}
