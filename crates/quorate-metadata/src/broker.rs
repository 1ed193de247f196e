//! A broker's registration, and changes to it.

use quorate_core::Offset;
use quorate_wire::Uuid;
use quorate_wire::metadata::{BrokerRegistrationChangeRecord, RegisterBrokerRecord};

use crate::error::ApplyErrorKind;

/// A registered broker.
#[derive(Clone, Debug)]
pub struct Broker {
    pub(crate) record: RegisterBrokerRecord,
    registration_offset: Offset,
}

impl Broker {
    pub(crate) fn new(mut record: RegisterBrokerRecord, registration_offset: Offset) -> Broker {
        sort(&mut record.log_dirs);
        Broker { record, registration_offset }
    }

    /// The highest level of `metadata.version` that the broker has registered.
    pub fn max_metadata_level(&self) -> Option<i16> {
        let mut features = self.record.features.iter();
        Some(
            features
                .rfind(|it| it.name == crate::features::METADATA_VERSION)?
                .max_supported_version,
        )
    }

    /// The broker id.
    pub fn id(&self) -> i32 {
        self.record.broker_id
    }

    /// The broker epoch.
    pub fn epoch(&self) -> i64 {
        self.record.broker_epoch
    }

    /// Whether the broker is fenced.
    pub fn is_fenced(&self) -> bool {
        self.record.fenced
    }

    /// Whether this incarnation has started a controlled shutdown.
    pub fn in_controlled_shutdown(&self) -> bool {
        self.record.in_controlled_shutdown
    }

    /// Whether the broker is neither fenced nor in controlled shutdown.
    pub fn is_active(&self) -> bool {
        !self.is_fenced() && !self.in_controlled_shutdown()
    }

    /// The rack, if the broker has one.
    pub fn rack(&self) -> Option<&str> {
        self.record.rack.as_deref()
    }

    /// The online log directories, in Java's order of ids, which is not the order of [`Uuid`].
    pub fn directories(&self) -> &[Uuid] {
        &self.record.log_dirs
    }

    /// The offset of the broker's last RegisterBrokerRecord.
    ///
    /// While that record is staged, this is a lower bound. If it came from a snapshot, this is the
    /// snapshot's last offset.
    pub fn registration_offset(&self) -> Offset {
        self.registration_offset
    }

    /// The registration with all later changes merged in.
    pub fn record(&self) -> &RegisterBrokerRecord {
        &self.record
    }
}

/// Merges a change into a registration.
pub(crate) fn merge(
    broker: &mut RegisterBrokerRecord,
    change: BrokerRegistrationChangeRecord,
) -> Result<(), ApplyErrorKind> {
    let invalid = |field, value: i8| {
        Err(ApplyErrorKind::Invalid {
            record: "BrokerRegistrationChangeRecord",
            field,
            value: value.into(),
        })
    };
    match change.fenced {
        0 => {}
        1 => broker.fenced = true,
        -1 => broker.fenced = false,
        other => return invalid("fenced", other),
    }
    match change.in_controlled_shutdown {
        0 => {}
        1 => broker.in_controlled_shutdown = true,
        other => return invalid("inControlledShutdown", other),
    }
    // An empty list is no list, whereas that of cordoned directories can be empty.
    if !change.log_dirs.is_empty() {
        broker.log_dirs = change.log_dirs;
        sort(&mut broker.log_dirs);
    }
    if change.cordoned_log_dirs.is_some() {
        broker.cordoned_log_dirs = change.cordoned_log_dirs;
    }
    Ok(())
}

/// In Java's order of ids: by their halves, as signed numbers.
fn sort(ids: &mut [Uuid]) {
    ids.sort_by_key(|Uuid(id)| {
        let half = |bytes: Option<&[u8; 8]>| bytes.map(|bytes| i64::from_be_bytes(*bytes));
        (half(id.first_chunk()), half(id.last_chunk()))
    });
}
