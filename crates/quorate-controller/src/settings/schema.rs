//! The validators and broker-level synonyms of Kafka 4.4's topic configs, which the generated
//! catalog cannot express. `testdata/topic-configs` holds the reference values.

use std::borrow::Cow;

use quorate_wire::codec::MAX_STRING_LEN;

use super::catalog;
use super::resource::ResourceType;
use super::values::Kind::{self, Bool, GzipLevel, Int, ListOf, Long, OneOf, Ratio, Replicas};
use super::values::parse_int;

/// The definition of a topic config.
pub(crate) struct Definition {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The broker-level keys that set its default, in order of precedence.
    pub(crate) synonyms: &'static [&'static str],
}

const fn define(name: &'static str, kind: Kind, synonyms: &'static [&'static str]) -> Definition {
    Definition { name, kind, synonyms }
}

const MAX: i32 = i32::MAX;
const CODECS: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

pub(crate) const MIN_INSYNC_REPLICAS: Definition =
    define("min.insync.replicas", Int(1, MAX), &["min.insync.replicas"]);

pub(crate) const UNCLEAN_LEADER_ELECTION: Definition =
    define("unclean.leader.election.enable", Bool, &["unclean.leader.election.enable"]);

/// All definitions, sorted by name.
#[rustfmt::skip]
pub(crate) const TOPIC_CONFIGS: &[Definition] = &[
    define("cleanup.policy", ListOf(&["compact", "delete"]), &["log.cleanup.policy"]),
    define("compression.gzip.level", GzipLevel, &["compression.gzip.level"]),
    define("compression.lz4.level", Int(1, 17), &["compression.lz4.level"]),
    define("compression.type", OneOf(CODECS), &["compression.type"]),
    define("compression.zstd.level", Int(-131_072, 22), &["compression.zstd.level"]),
    define("delete.retention.ms", Long(0), &["log.cleaner.delete.retention.ms"]),
    define("errors.deadletterqueue.group.enable", Bool, &[]),
    define("file.delete.delay.ms", Long(0), &["log.segment.delete.delay.ms"]),
    define("flush.messages", Long(1), &["log.flush.interval.messages"]),
    define("flush.ms", Long(0), &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"]),
    define("follower.replication.throttled.replicas", Replicas, &[]),
    define("index.interval.bytes", Int(0, MAX), &["log.index.interval.bytes"]),
    define("internal.segment.bytes", Int(i32::MIN, MAX), &[]),
    define("leader.replication.throttled.replicas", Replicas, &[]),
    define("local.retention.bytes", Long(-2), &["log.local.retention.bytes"]),
    define("local.retention.ms", Long(-2), &["log.local.retention.ms"]),
    define("max.compaction.lag.ms", Long(1), &["log.cleaner.max.compaction.lag.ms"]),
    define("max.decompressed.message.bytes", Int(1, MAX - 8), &["max.decompressed.message.bytes"]),
    define("max.message.bytes", Int(0, MAX), &["message.max.bytes"]),
    define("message.timestamp.after.max.ms", Long(0), &["log.message.timestamp.after.max.ms"]),
    define("message.timestamp.before.max.ms", Long(0), &["log.message.timestamp.before.max.ms"]),
    define("message.timestamp.type", OneOf(&["CreateTime", "LogAppendTime"]),
        &["log.message.timestamp.type"]),
    define("min.cleanable.dirty.ratio", Ratio, &["log.cleaner.min.cleanable.ratio"]),
    define("min.compaction.lag.ms", Long(0), &["log.cleaner.min.compaction.lag.ms"]),
    MIN_INSYNC_REPLICAS,
    define("preallocate", Bool, &["log.preallocate"]),
    define("remote.copy.lag.bytes", Long(-1), &["log.remote.copy.lag.bytes"]),
    define("remote.copy.lag.ms", Long(-1), &["log.remote.copy.lag.ms"]),
    define("remote.log.copy.disable", Bool, &[]),
    define("remote.log.delete.on.disable", Bool, &[]),
    define("remote.storage.enable", Bool, &[]),
    define("retention.bytes", Long(i64::MIN), &["log.retention.bytes"]),
    define("retention.ms", Long(-1),
        &["log.retention.ms", "log.retention.minutes", "log.retention.hours"]),
    define("segment.bytes", Int(1 << 20, MAX), &["log.segment.bytes"]),
    define("segment.index.bytes", Int(4, MAX), &["log.index.size.max.bytes"]),
    define("segment.jitter.ms", Long(0), &["log.roll.jitter.ms", "log.roll.jitter.hours"]),
    define("segment.ms", Long(1), &["log.roll.ms", "log.roll.hours"]),
    UNCLEAN_LEADER_ELECTION,
];

pub(crate) fn find(name: &str) -> Option<&'static Definition> {
    let index = TOPIC_CONFIGS.binary_search_by_key(&name, |definition| definition.name);
    index.ok().map(|index| &TOPIC_CONFIGS[index])
}

/// Lists the broker-level keys, each with the topic config whose default it sets.
pub(crate) fn synonyms() -> impl Iterator<Item = (&'static str, &'static Definition)> {
    let definitions = TOPIC_CONFIGS.iter();
    definitions.flat_map(|definition| definition.synonyms.iter().map(move |key| (*key, definition)))
}

impl Definition {
    /// Kafka's default, or an empty string if there is none.
    pub(crate) fn default(&self) -> &'static str {
        catalog::find(ResourceType::Topic, self.name).and_then(|it| it.default).unwrap_or_default()
    }

    /// Whether the config is reported only for topics that set it.
    pub(crate) fn is_internal(&self) -> bool {
        self.name.starts_with("internal.")
    }

    /// Returns the value of the first broker-level key that `get` has, in this config's unit.
    pub(crate) fn lookup<'a>(&self, get: impl Fn(&str) -> Option<&'a str>) -> Option<Cow<'a, str>> {
        let (key, value) = self.synonyms.iter().find_map(|key| Some((key, get(key)?)))?;
        let unit_ms = match key.rsplit('.').next() {
            Some("hours") => 3_600_000,
            Some("minutes") => 60_000,
            _ => return Some(value.into()),
        };
        // Any negative time means "unlimited".
        Some(parse_int(value)?.saturating_mul(unit_ms).max(-1).to_string().into())
    }

    /// Checks a default from the properties file. The ranges of broker-level keys differ from those
    /// of topic configs and between releases, so only the range that the controller needs applies.
    pub(crate) fn check_static(&self, value: &str) -> Result<(), String> {
        if value.len() > MAX_STRING_LEN {
            return Err(format!("expected at most {MAX_STRING_LEN} bytes"));
        }
        let kind = match self.kind {
            Int(..) | Long(_) if self.name != MIN_INSYNC_REPLICAS.name => Long(i64::MIN),
            kind => kind,
        };
        kind.check(self.name, value).map_err(|invalid| invalid.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_are_sorted_and_match_the_catalog() {
        let mut names =
            Vec::from_iter(catalog::entries(ResourceType::Topic).iter().map(|it| it.name));
        names.sort_unstable();
        assert_eq!(Vec::from_iter(TOPIC_CONFIGS.iter().map(|it| it.name)), names);
    }
}
