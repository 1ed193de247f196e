//! The connection limit. It leaves file descriptors for the log, which fails without them.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// Five connections for each of 1,000 brokers, and 1,000 more for controllers and tools.
///
/// Differs from Kafka: it has no limit by default.
const DEFAULT: u64 = 6000;
/// The most descriptors reserved for segments, snapshots and outbound connections.
const MAX_RESERVED: u64 = 1024;

/// Raises the limit on open files, and returns how many inbound connections to allow.
pub(crate) fn limit(max_connections: Option<u32>) -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the current limit applies.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let requested = max_connections.map_or(DEFAULT, u64::from);
    let limit = requested.min(open_files - (open_files / 4).min(MAX_RESERVED));
    // Kafka's default means "as many as possible".
    if limit < requested && max_connections != Some(crate::config::INT_MAX) {
        warn!(
            requested,
            limit,
            open_files,
            "max.connections is reduced to fit the limit on open files; raise that limit \
             (ulimit -n, or LimitNOFILE in systemd) or lower max.connections"
        );
    }
    usize::try_from(limit).unwrap_or(usize::MAX)
}
