//! What Kafka 4.0 removed, and the applications of a Kafka 3.9 cluster still use.

use bytes::{BufMut as _, Bytes};
use quorate_metadata::Metadata;
use quorate_metadata::bootstrap::BootstrapRecords;
use quorate_wire::Message as _;
use quorate_wire::message::{ApiKey, CreateTopicsResponse};

use crate::settings::ControllerConfig;
use crate::settings::values::Kind;

/// The highest `metadata.version` of Kafka 3.9, which is 23 with its unstable levels.
const LEVELS: std::ops::RangeInclusive<i16> = 1..=23;

/// The releases that `message.format.version` can name, each with the number of its `-IV` forms.
#[rustfmt::skip]
const FORMATS: [(&str, u8); 29] = [
    ("0.8.0", 0), ("0.8.1", 0), ("0.8.2", 0), ("0.9.0", 0), ("0.10.0", 2), ("0.10.1", 3),
    ("0.10.2", 1), ("0.11.0", 3), ("1.0", 1), ("1.1", 1), ("2.0", 2), ("2.1", 3), ("2.2", 2),
    ("2.3", 2), ("2.4", 2), ("2.5", 1), ("2.6", 1), ("2.7", 3), ("2.8", 2), ("3.0", 2), ("3.1", 1),
    ("3.2", 1), ("3.3", 4), ("3.4", 1), ("3.5", 3), ("3.6", 3), ("3.7", 5), ("3.8", 1), ("3.9", 1),
];

/// Whether there are brokers, and all are older than Kafka 4.0. `metadata.version` does not tell:
/// a newer broker can run at an old level.
pub fn has_only_kafka_3(metadata: &Metadata) -> bool {
    metadata.brokers().next().is_some()
        && metadata
            .brokers()
            .all(|it| it.max_metadata_level().is_some_and(|it| LEVELS.contains(&it)))
}

/// Whether the active controller must still serve ZooKeeper or its brokers (KIP-866).
pub(crate) fn needs_zookeeper(config: &ControllerConfig, metadata: &Metadata) -> bool {
    metadata.has_unfinished_zk_migration()
        && (has_only_kafka_3(metadata) || metadata.brokers().next().is_none())
        && (config.expects_zookeeper
            || metadata.brokers().any(|it| it.record().is_migrating_zk_broker))
}

/// Refuses to begin a log that awaits ZooKeeper's metadata. Kafka could no longer migrate into it.
pub(crate) fn check_bootstrap(
    config: &ControllerConfig,
    records: BootstrapRecords,
) -> Result<BootstrapRecords, String> {
    if config.expects_zookeeper && LEVELS.contains(&records.metadata_version().level()) {
        return Err(
            "zookeeper.metadata.migration.enable is set, and only Kafka 3.9 controllers can \
                    begin a migration from ZooKeeper"
                .to_owned(),
        );
    }
    Ok(records)
}

/// Checks a topic config by the rules of Kafka 3.9, if those are more lenient.
pub(crate) fn check_config(name: &str, value: &str) -> Option<Result<(), String>> {
    let kind = match name {
        "segment.bytes" => Kind::Int(14, i32::MAX),
        "message.downconversion.enable" => Kind::Bool,
        "message.timestamp.difference.max.ms" => Kind::Long(0),
        "message.format.version" => {
            return Some(check_format(name, value.trim_matches(|c| c <= ' ')));
        }
        _ => return None,
    };
    Some(kind.check(name, value).map_err(|invalid| invalid.message(name)))
}

fn check_format(name: &str, value: &str) -> Result<(), String> {
    // Kafka ignores a patch version.
    let parts = if value.starts_with("0.") { 3 } else { 2 };
    let key = Vec::from_iter(value.split('.').take(parts)).join(".");
    let is_known = FORMATS.iter().any(|(release, count)| {
        key == *release || (0..*count).any(|it| key == format!("{release}-IV{it}"))
    });
    (is_known && !value.ends_with('.')).then_some(()).ok_or_else(|| {
        format!(
            "Invalid value {value} for configuration {name}: Version {value} is not a valid version"
        )
    })
}

/// A request version that KIP-896 removed. Some clients send these without negotiating.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum OldVersion {
    /// It lacks `ValidateOnly`, the throttle time and the error messages.
    CreateTopics0,
    /// CreateTopics 1 and DeleteTopics 0 lack only the throttle time.
    WithoutThrottle,
}

impl OldVersion {
    /// Rewrites a request of such a version to the oldest that the codec has.
    pub(crate) fn upgrade(frame: &[u8]) -> Option<(OldVersion, Bytes)> {
        let [0, key, 0, version, rest @ ..] = frame else { return None };
        let (old, version, suffix): (_, _, &[u8]) =
            match (ApiKey::from_code((*key).into())?, version) {
                (ApiKey::CreateTopics, 0) => (OldVersion::CreateTopics0, 2, &[0]),
                (ApiKey::CreateTopics, 1) => (OldVersion::WithoutThrottle, 2, &[]),
                (ApiKey::DeleteTopics, 0) => (OldVersion::WithoutThrottle, 1, &[]),
                _ => return None,
            };
        Some((old, [&[0, *key, 0, version], rest, suffix].concat().into()))
    }

    /// Rewrites the response, which begins with the correlation id and the throttle time.
    pub(crate) fn downgrade(self, frame: &Bytes) -> Option<Bytes> {
        let mut old = frame.get(..4)?.to_vec();
        if self == OldVersion::WithoutThrottle {
            old.put(frame.get(8..)?);
            return Some(old.into());
        }
        let topics = CreateTopicsResponse::decode_exact(2, frame.slice(4..)).ok()?.topics;
        old.put_i32(topics.len().try_into().ok()?);
        for topic in topics {
            old.put_i16(topic.name.len().try_into().ok()?);
            old.put(topic.name.as_bytes());
            old.put_i16(topic.error_code);
        }
        Some(old.into())
    }
}
