//! The image against logs: hand-made ones here, those of real clusters in `golden`.

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_metadata::{ApplyError, ApplyErrorKind, MetadataImage};
use quorate_wire::Uuid;
use quorate_wire::metadata::*;

#[path = "image/bootstrap.rs"]
mod bootstrap;
#[path = "image/brokers.rs"]
mod brokers;
#[path = "image/deletion.rs"]
mod deletion;
#[path = "image/golden.rs"]
mod golden;
#[path = "image/hostile.rs"]
mod hostile;
#[path = "image/java.rs"]
mod java;
#[path = "image/loads.rs"]
mod loads;
#[path = "image/memory.rs"]
mod memory;
#[path = "image/queries.rs"]
mod queries;
#[path = "image/staging.rs"]
mod staging;
#[path = "image/topics.rs"]
mod topics;
#[path = "image/transactions.rs"]
mod transactions;
#[path = "image/values.rs"]
mod values;

/// Where ELR exists and every record is at its newest version.
const NEWEST: i16 = 33;

/// An image, and the log that it is fed with.
struct Log {
    image: MetadataImage,
    next: i64,
}

impl Log {
    fn new() -> Log {
        Log { image: MetadataImage::default(), next: 0 }
    }

    /// A log that begins with this `metadata.version`.
    fn at(level: i16) -> Log {
        let mut log = Log::new();
        log.append([feature("metadata.version", level)]);
        log
    }

    /// Applies a batch that the image has to take.
    fn append(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        self.try_append(records).expect("these records can be applied");
    }

    fn try_append(
        &mut self,
        records: impl IntoIterator<Item = MetadataRecord>,
    ) -> Result<(), ApplyError> {
        let values: Vec<Bytes> = records.into_iter().map(encoded).collect();
        self.append_values(&values)
    }

    fn append_values(&mut self, values: &[Bytes]) -> Result<(), ApplyError> {
        let base = Offset(self.next);
        let records = values.iter().enumerate().map(|(at, value)| (base.plus(at), value.as_ref()));
        self.next = base.plus(values.len()).0;
        self.image.apply(self.end(), records)
    }

    /// What is wrong with the record, to which the image has to object.
    fn refused(&mut self, record: MetadataRecord) -> ApplyErrorKind {
        let offset = Offset(self.next);
        let error = self.try_append([record]).expect_err("this record cannot be applied");
        assert_eq!(error.offset, offset);
        error.kind
    }

    fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(Offset(self.next), Epoch(1))
    }

    /// The records of a snapshot, as bytes.
    fn values(&self) -> Vec<Bytes> {
        let snapshot = self.image.snapshot().expect("a snapshot can be taken");
        assert_eq!(snapshot.id(), self.end());
        assert_eq!(snapshot.len(), self.image.record_count());
        let values: Vec<Bytes> = snapshot.collect();
        assert_eq!(values.len(), self.image.record_count());
        values
    }

    /// The records of a snapshot with their versions.
    fn versioned(&self) -> Vec<(MetadataRecord, i16)> {
        let values = self.values().into_iter();
        values.map(|value| MetadataRecord::decode(value).expect("it decodes")).collect()
    }

    /// The records of a snapshot but the first, that of `metadata.version`.
    fn kept(&self) -> Vec<MetadataRecord> {
        self.versioned().into_iter().skip(1).map(|(record, _)| record).collect()
    }
}

/// At the newest version of its type.
fn encoded(record: MetadataRecord) -> Bytes {
    let version = match &record {
        MetadataRecord::RegisterBroker(_) => 4,
        MetadataRecord::BrokerRegistrationChange(_) => 3,
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => 2,
        _ => 0,
    };
    record.encode(version).expect("the newest version takes every field")
}

fn feature(name: &str, level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: name.into(),
        feature_level: level,
        ..Default::default()
    })
}

fn config(resource_type: i8, resource: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: resource.into(),
        name: name.into(),
        value: value.map(String::from),
        ..Default::default()
    })
}

fn topic(name: &str, id: u8) -> MetadataRecord {
    MetadataRecord::Topic(TopicRecord {
        name: name.into(),
        topic_id: uuid(id),
        ..Default::default()
    })
}

fn uuid(byte: u8) -> Uuid {
    Uuid([byte; 16])
}

fn no_op() -> MetadataRecord {
    MetadataRecord::NoOp(Default::default())
}
