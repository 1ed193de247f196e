//! Kafka's cluster metadata in memory: typed tables and indexes, built from the metadata log.
//!
//! A controller keeps one [`MetadataImage`], passes it every committed batch, and reads brokers,
//! topics and partitions from its [`Metadata`]. The crate makes no decisions, and has no I/O,
//! threads or clock. [`features`] and [`bootstrap`] describe how a new cluster starts.
//!
//! ```
//! use quorate_core::{Epoch, Offset, OffsetAndEpoch};
//! use quorate_metadata::{MetadataImage, bootstrap};
//! use quorate_wire::Uuid;
//! use quorate_wire::metadata::{MetadataRecord, TopicRecord};
//!
//! let end = |offset| OffsetAndEpoch::new(Offset(offset), Epoch(1));
//! let mut image = MetadataImage::default();
//! let version = bootstrap::feature_level("metadata.version", 25)?;
//! image.apply(end(4), [(Offset(3), &version[..])])?;
//!
//! // The leader stages a record, appends the returned value, and sees the change at once.
//! let topic = TopicRecord { name: "foo".into(), topic_id: Uuid([7; 16]), ..Default::default() };
//! let values = image.stage(Offset(4), [MetadataRecord::Topic(topic)])?;
//! assert!(image.latest().topic_by_name("foo").is_some());
//! assert_eq!(image.committed_summary().topic_count(), 0);
//!
//! // Once the record is committed, snapshots include it.
//! image.apply(end(5), [(Offset(4), &values[0][..])])?;
//! let snapshot = image.snapshot().expect("a metadata.version, and no open transaction");
//! assert_eq!(snapshot.id(), end(5));
//! assert_eq!(snapshot.collect::<Vec<_>>(), [version, values[0].clone()]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Order of calls
//!
//! - Every node calls [`apply`](MetadataImage::apply) for each committed batch, and
//!   [`load`](MetadataImage::load) for a snapshot that replaces its log.
//! - The leader calls [`stage`](MetadataImage::stage) before each append,
//!   [`unstage_last`](MetadataImage::unstage_last) if the append is refused, and
//!   [`rollback`](MetadataImage::rollback) when its leadership ends.
//! - [`snapshot`](MetadataImage::snapshot) returns the committed state without copying it. Another
//!   thread can write it while the image changes.
//!
//! # Records
//!
//! | Record | Effect |
//! |---|---|
//! | FeatureLevel | sets a feature; level 0 removes it; `kraft.version` is ignored |
//! | RegisterBroker, UnregisterBroker | sets or removes a broker |
//! | BrokerRegistrationChange, FenceBroker, UnfenceBroker | changes the broker with that epoch |
//! | RegisterController, UnregisterController | sets or removes a controller |
//! | Topic, Partition | creates a topic; sets a partition |
//! | PartitionChange | changes a partition and increments its epochs |
//! | ClearElr | clears the eligible leader replicas of one topic or of all topics |
//! | RemoveTopic | removes a topic, its partitions and its configurations, but not its ACLs |
//! | Config | sets a configuration; a null value removes it |
//! | ProducerIds | sets the next producer id |
//! | quotas, ACLs, SCRAM credentials, delegation tokens | stored encoded by key, or removed |
//! | BeginTransaction, EndTransaction, AbortTransaction | see below |
//! | ZkMigrationState | stored for a cluster that comes from ZooKeeper; Kafka 4 drops it |
//! | NoOp | none |
//!
//! The records of a transaction (KIP-868) take effect together when it ends. Until then they are
//! buffered, up to [`MAX_TRANSACTION_BYTES`].
//!
//! A snapshot holds the same set of records as Kafka's snapshot of the same log, at the versions
//! for the cluster's `metadata.version`. Unlike Kafka's, it keeps eligible leader replicas while
//! that feature is off. Stored records keep their unknown tagged fields.
//!
//! # Errors
//!
//! A record fails if it cannot be decoded, changes something that does not exist, or does not fit
//! the open transaction. It also fails if its type or version is unknown, or if it is a change with
//! unknown tagged fields, because a snapshot would lose that information.
//!
//! After a committed record fails, the image is empty. It rejects batches and takes no snapshots
//! until a snapshot is loaded. The log is not cleaned without snapshots, so nothing is lost.
//!
//! # Differences from Kafka
//!
//! - Kafka's controller exits when a record fails. The image returns an error to its caller.
//! - Since 4.2, Kafka omits configurations that it does not know from snapshots. The image keeps
//!   them, as 4.0 does.
//! - Within one group of batches, Kafka's metadata loader can keep aborted records, and the
//!   configurations of a topic that was created and deleted. The image drops both, as Kafka's
//!   controller does.
//! - Kafka abandons a snapshot if the `metadata.version` cannot express a record. The image writes
//!   that record at the lowest version that can.

mod acls;
pub mod bootstrap;
mod broker;
mod credentials;
mod error;
pub mod features;
mod image;
mod key;
mod metadata;
mod partition;
mod replay;
mod snapshot;
mod staged;
mod summary;
mod topic;
mod transaction;
mod tree;
pub mod values;
mod versions;

pub use acls::{Acl, AclPattern, Acls, parse_cidr_block};
pub use bootstrap::BootstrapRecords;
pub use broker::Broker;
pub use credentials::Credentials;
pub use error::{ApplyError, ApplyErrorKind};
pub use features::MetadataVersion;
pub use image::{MetadataImage, Stager};
pub use key::{BROKER_RESOURCE, SUSPENDED_LIMIT, TOPIC_RESOURCE};
pub use metadata::Metadata;
pub use partition::index::PartitionSet;
pub use partition::{NO_LEADER, Partition, PartitionId};
pub use snapshot::Snapshot;
pub use summary::Summary;
pub use topic::Topic;
pub use transaction::MAX_TRANSACTION_BYTES;
pub use versions::{RecordEncoder, encode_record};
