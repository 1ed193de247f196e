//! `--workload`: a load generator inside the leader, for tests and benchmarks.
//!
//! Each record is a NoOpRecord with its payload in an unknown tagged field, which Java nodes skip.
//! A payload starts with the record's id. With `keys=N` each record is a ConfigRecord instead,
//! named after one of N keys in turn, so the metadata image and its snapshots keep the last N.

pub(crate) mod drive;
mod measure;
mod outcomes;

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_wire::metadata::{ConfigRecord, MetadataRecord, NoOpRecord};
use quorate_wire::{EncodeError, UnknownTags};

/// The tagged field of NoOpRecord that holds the payload.
const PAYLOAD_TAG: u32 = 1000;

/// The resource of the ConfigRecords. No real broker has this name.
const RESOURCE_TYPE: i8 = 4;
const RESOURCE: &str = "quorate-workload";

/// A test workload, parsed from a specification such as `inflight=64,size=256,rate=1000`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Workload {
    /// Records that are appended and not yet committed.
    pub(crate) in_flight: usize,
    /// Bytes of each payload; an id takes [`RecordId::LEN`] of them in any case.
    pub(crate) size: usize,
    /// The maximum records per second; 0 for no limit.
    pub(crate) rate: u32,
    /// The number of config keys to cycle through, if the records are ConfigRecords.
    pub(crate) keys: Option<u32>,
    /// Set to print one report instead of a line per record.
    pub(crate) measure: Option<Measure>,
}

/// The settings of a measured workload.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Measure {
    /// The length of the measurement.
    pub(crate) window: Duration,
    /// The time spent appending before the measurement.
    pub(crate) warm_up: Duration,
    /// The maximum number of records in one append.
    pub(crate) batch: usize,
}

/// The default limit on the payload bytes of one append. The largest payload fits.
const BATCH_BYTES: usize = 1 << 20;

/// The longest value of a ConfigRecord, in bytes.
const MAX_VALUE: usize = 32_767;

/// The most records in flight.
const MAX_IN_FLIGHT: u32 = 100_000;

impl FromStr for Workload {
    type Err = String;

    fn from_str(text: &str) -> Result<Workload, String> {
        let mut in_flight = None;
        let (mut size, mut rate) = (RecordId::LEN, 0);
        let mut keys = None;
        let (mut window, mut warm_up, mut batch) = (None, None, None);
        for part in text.split(',') {
            let (key, value) = part.split_once('=').unwrap_or((part, ""));
            let number = |range: RangeInclusive<u32>| match value.parse::<u32>() {
                Ok(number) if range.contains(&number) => Ok(number),
                _ => Err(format!(
                    "{key}={value}: expected a number from {} to {}",
                    range.start(),
                    range.end()
                )),
            };
            let seconds = |range: RangeInclusive<f64>| match value.parse::<f64>() {
                Ok(number) if range.contains(&number) => Ok(Duration::from_secs_f64(number)),
                _ => Err(format!(
                    "{key}={value}: expected seconds from {} to {}",
                    range.start(),
                    range.end()
                )),
            };
            match key {
                "inflight" => in_flight = Some(count_of(number(1..=MAX_IN_FLIGHT)?)),
                "size" => size = count_of(number(0..=1 << 20)?),
                "rate" => rate = number(0..=10_000_000)?,
                "keys" => keys = Some(number(1..=1_000_000)?),
                "seconds" => window = Some(seconds(0.1..=3600.0)?),
                "warmup" => warm_up = Some(seconds(0.0..=3600.0)?),
                "batch" => batch = Some(count_of(number(1..=MAX_IN_FLIGHT)?)),
                _ => {
                    return Err(format!(
                        "{part}: expected inflight=N, size=BYTES, rate=PER-SECOND, keys=N and, to measure, seconds=S, \
                         warmup=S and batch=N, separated by commas"
                    ));
                }
            }
        }
        let measure = match window {
            Some(window) => Some(Measure {
                window,
                warm_up: warm_up.unwrap_or_default(),
                batch: batch.unwrap_or(BATCH_BYTES / size.max(RecordId::LEN)),
            }),
            None if warm_up.is_some() || batch.is_some() => {
                return Err("warmup and batch require seconds=S".to_owned());
            }
            None => None,
        };
        if measure.is_some() && keys.is_some() {
            return Err("keys cannot be combined with seconds=S".to_owned());
        }
        if keys.is_some() && size > MAX_VALUE {
            return Err(format!("size={size}: the limit with keys=N is {MAX_VALUE} bytes"));
        }
        // By default, only the rate limits a workload that has one.
        let is_open = measure.is_some() && rate > 0;
        let most = if is_open { count_of(MAX_IN_FLIGHT) } else { 1 };
        Ok(Workload { in_flight: in_flight.unwrap_or(most), size, rate, keys, measure })
    }
}

fn count_of(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// A unique record id: the node, its incarnation and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordId {
    node: i32,
    start: u32,
    sequence: u64,
}

impl RecordId {
    /// Characters of its text: eight hex digits each for node and start, sixteen for the sequence.
    pub(crate) const LEN: usize = 32;
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}{:08x}{:016x}", self.node, self.start, self.sequence)
    }
}

/// Generates records with unique ids.
#[derive(Debug)]
pub(crate) struct Records {
    next: RecordId,
    size: usize,
    keys: Option<u32>,
}

impl Records {
    /// `start` is a random number that tells this start of the node from others.
    pub(crate) fn new(node: i32, start: u32, size: usize, keys: Option<u32>) -> Records {
        let next = RecordId { node, start, sequence: 0 };
        Records { next, size: size.max(RecordId::LEN), keys }
    }

    /// The next record: its id, and the value of a data record.
    pub(crate) fn make(&mut self) -> Result<(RecordId, Bytes), EncodeError> {
        let id = self.next;
        self.next.sequence += 1;
        let mut payload = BytesMut::with_capacity(self.size);
        payload.put_slice(id.to_string().as_bytes());
        payload.put_bytes(b'.', self.size - RecordId::LEN);
        let record = match self.keys {
            None => {
                let mut unknown = UnknownTags::default();
                unknown.push(PAYLOAD_TAG, payload.freeze());
                MetadataRecord::NoOp(NoOpRecord { unknown })
            }
            Some(keys) => MetadataRecord::Config(ConfigRecord {
                resource_type: RESOURCE_TYPE,
                resource_name: RESOURCE.to_owned(),
                name: (id.sequence % u64::from(keys)).to_string(),
                value: Some(String::from_utf8_lossy(&payload).into_owned()),
                ..Default::default()
            }),
        };
        Ok((id, record.encode(0)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_read_and_checked() {
        let parse = str::parse::<Workload>;
        let told =
            |in_flight, size, rate| Workload { in_flight, size, rate, keys: None, measure: None };
        assert_eq!(parse("inflight=64,size=200,rate=1000"), Ok(told(64, 200, 1000)));
        assert_eq!(parse("rate=20"), Ok(told(1, 32, 20)));
        assert_eq!(parse("keys=7"), Ok(Workload { keys: Some(7), ..told(1, 32, 0) }));
        for bad in [
            "",
            "keys=0",
            "keys=7,seconds=1",
            "keys=7,size=32768",
            "inflight=0",
            "inflight",
            "size=x",
            "speed=1",
            "rate=-1",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_measured_workload_is_read_and_checked() {
        let parse = str::parse::<Workload>;
        let measure = |window, warm_up, batch| {
            let (window, warm_up) = (Duration::from_millis(window), Duration::from_millis(warm_up));
            Some(Measure { window, warm_up, batch })
        };
        let closed = parse("inflight=64,size=256,seconds=3,warmup=0.5,batch=8").expect("closed");
        assert_eq!((closed.in_flight, closed.measure), (64, measure(3000, 500, 8)));
        let one = parse("seconds=3").expect("one at a time");
        assert_eq!((one.in_flight, one.measure), (1, measure(3000, 0, 1 << 15)));
        let large = parse("seconds=3,size=1048576").expect("as large as can be");
        assert_eq!(large.measure, measure(3000, 0, 1));
        let open = parse("seconds=3,rate=20000").expect("open");
        assert_eq!((open.in_flight, open.rate), (100_000, 20_000));
        let bounded = parse("seconds=3,rate=20000,inflight=10").expect("open, with a bound");
        assert_eq!(bounded.in_flight, 10);
        for bad in ["warmup=1", "batch=2", "seconds=0", "seconds=NaN", "seconds=1e9", "seconds=-1"]
        {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_record_is_a_no_op_that_begins_with_its_id() {
        let mut records = Records::new(3, 0xab, 40, None);
        let (first, value) = records.make().expect("it encodes");
        assert_eq!(first.to_string(), "00000003000000ab0000000000000000");
        let (record, version) = MetadataRecord::decode(value).expect("it decodes");
        let MetadataRecord::NoOp(no_op) = record else { panic!("{record:?}") };
        let payload = no_op.unknown.get(PAYLOAD_TAG).expect("the payload");
        assert_eq!((version, payload.len()), (0, 40));
        assert!(payload.starts_with(first.to_string().as_bytes()));
        let (second, _) = records.make().expect("it encodes");
        assert_eq!(second.to_string(), "00000003000000ab0000000000000001");
    }

    #[test]
    fn with_keys_names_come_in_turn() {
        let largest = "keys=2,size=32767".parse::<Workload>().expect("as large as can be");
        assert!(Records::new(3, 0xab, largest.size, largest.keys).make().is_ok());
        let mut records = Records::new(3, 0xab, 40, Some(2));
        for name in ["0", "1", "0"] {
            let (id, value) = records.make().expect("it encodes");
            let (record, _) = MetadataRecord::decode(value).expect("it decodes");
            let MetadataRecord::Config(config) = record else { panic!("{record:?}") };
            let value = config.value.expect("a value");
            assert_eq!((config.name.as_str(), value.len()), (name, 40));
            assert!(value.starts_with(&id.to_string()), "{value}");
        }
    }
}
