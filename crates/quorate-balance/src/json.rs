//! The layout file, and the plan in the format of kafka-reassign-partitions.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Number, Value};

use crate::error::{Error, require};
use crate::layout::{Broker, Layout, Move, Partition, Plan, printable};

/// The largest input of [`Layout::from_json`].
pub const MAX_LAYOUT_BYTES: u64 = 256 << 20;
/// The longest string of Kafka's protocol.
const MAX_RACK_BYTES: usize = i16::MAX as usize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", expecting = "a layout object")]
struct File {
    #[serde(rename = "version", deserialize_with = "version")]
    _version: (),
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
    #[serde(default, deserialize_with = "factors")]
    replication_factors: BTreeMap<String, usize>,
    #[serde(default)]
    repair_only: bool,
}

impl Layout {
    /// Parses and validates a layout file, which may start with a byte order mark.
    pub fn from_json(json: &[u8]) -> Result<Layout, Error> {
        require!(
            json.len() as u64 <= MAX_LAYOUT_BYTES,
            "the file exceeds {MAX_LAYOUT_BYTES} bytes; remove whitespace, or plan a part at a time"
        );
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let File { brokers, partitions, replication_factors, repair_only, .. } =
            serde_json::from_slice(json).map_err(|error| {
                Error::Invalid(format!("{}; correct the JSON", printable(&error.to_string())))
            })?;
        for Broker { id, rack, .. } in &brokers {
            let bytes = rack.as_ref().map_or(0, String::len);
            require!(
                bytes <= MAX_RACK_BYTES,
                "the rack of broker {id} has {bytes} bytes (limit {MAX_RACK_BYTES}); use its broker.rack"
            );
        }
        let layout =
            Layout { brokers, partitions, replication_factors, repair_only, traffic: false };
        layout.validate()?;
        Ok(layout)
    }
}

impl Plan {
    /// Returns the input of `kafka-reassign-partitions --execute`, without a final newline.
    /// `layout` must be the one that was planned.
    pub fn to_kafka_json(&self, layout: &Layout) -> String {
        let entry = |Move { index, replicas }: &Move| {
            let Partition { topic, partition, .. } = &layout.partitions[*index];
            let (topic, replicas) = (Value::from(&**topic), Value::from(&replicas[..]));
            format!(r#"{{"topic":{topic},"partition":{partition},"replicas":{replicas}}}"#)
        };
        let entries: Vec<String> = self.moves.iter().map(entry).collect();
        format!(r#"{{"version":1,"partitions":[{}]}}"#, entries.join(","))
    }
}

/// A partition of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a partition object")]
pub(crate) struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default)]
    size: Bytes,
    #[serde(default, rename = "writeRate")]
    write_rate: Bytes,
    /// kafka-reassign-partitions writes it.
    #[serde(default, rename = "log_dirs")]
    _log_dirs: IgnoredAny,
}

impl From<Entry> for Partition {
    fn from(Entry { topic, partition, replicas, size, write_rate, .. }: Entry) -> Partition {
        let (topic, size, write_rate) = (topic.into(), size.0, write_rate.0);
        Partition { topic, partition, replicas, size, write_rate, lost: Vec::new(), pinned: false }
    }
}

/// A whole number in any notation, such as `1e12`.
#[derive(Default, Deserialize)]
#[serde(try_from = "Number")]
struct Bytes(u64);

impl TryFrom<Number> for Bytes {
    type Error = String;

    fn try_from(number: Number) -> Result<Bytes, String> {
        let whole = number.as_f64().and_then(|it| it.to_string().parse().ok());
        number.as_u64().or(whole).map(Bytes).ok_or_else(|| {
            format!(
                "invalid value `{number}`, expected a writeRate, size or capacity in whole bytes"
            )
        })
    }
}

pub(crate) fn capacity<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    Ok(Option::<Bytes>::deserialize(input)?.map(|it| it.0))
}

fn version<'de, D: Deserializer<'de>>(input: D) -> Result<(), D::Error> {
    match i64::deserialize(input)? {
        1 => Ok(()),
        other => Err(de::Error::custom(format!("unsupported version {other}, expected 1"))),
    }
}

/// Refuses a repeated topic, where a plain map would keep the last factor.
fn factors<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<String, usize>, D::Error> {
    struct Factors;
    impl<'de> Visitor<'de> for Factors {
        type Value = BTreeMap<String, usize>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object of replication factors by topic")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut factors = BTreeMap::new();
            while let Some((topic, factor)) = map.next_entry::<String, usize>()? {
                if factors.insert(topic.clone(), factor).is_some() {
                    return Err(de::Error::custom(format!("topic {topic} is listed twice")));
                }
            }
            Ok(factors)
        }
    }
    input.deserialize_map(Factors)
}
