//! The log directories of replicas (KIP-858), and whether a broker can use them.

use quorate_metadata::{Broker, Metadata, Partition};
use quorate_wire::Uuid;

/// The directory of a replica whose broker has yet to choose one (KIP-858).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid(1u128.to_be_bytes());

/// The directory of a replica on a broker that has not registered its directories.
pub const MIGRATING_DIRECTORY: Uuid = Uuid::ZERO;

/// The directory of a replica whose real one has failed.
pub const LOST: Uuid = Uuid(2u128.to_be_bytes());

/// Whether the controller has not been told in which directory a replica is.
#[inline]
pub fn is_unknown(directory: Uuid) -> bool {
    matches!(directory, MIGRATING_DIRECTORY | UNASSIGNED_DIRECTORY)
}

/// Whether a directory is online according to the directories of a broker's registration.
#[inline]
pub fn is_online(registered: &[Uuid], directory: Uuid) -> bool {
    directory != LOST
        && (is_unknown(directory) || registered.is_empty() || registered.contains(&directory))
}

/// Whether a replica cannot get in sync without an operator: its broker is not registered, or runs
/// without the replica's log directory.
pub fn is_replica_lost(metadata: &Metadata, partition: Partition<'_>, replica: i32) -> bool {
    metadata.broker(replica).is_none_or(|broker| {
        let directory = partition.directory_of(replica).unwrap_or_default();
        broker.is_active() && !is_online(broker.directories(), directory)
    })
}

/// Whether all log directories of a broker are closed to new replicas (KIP-1066).
pub fn is_cordoned(broker: &Broker) -> bool {
    let Some(mut cordoned) = broker.record().cordoned_log_dirs.clone() else { return false };
    cordoned.sort_unstable();
    let directories = broker.directories();
    !directories.is_empty() && directories.iter().all(|id| cordoned.binary_search(id).is_ok())
}
