//! Requesting a snapshot from a running Quorate node.

use std::time::Duration;

use quorate_core::OffsetAndEpoch;
use quorate_core::wording::term;
use quorate_rpc::create_snapshot::{
    SnapshotAnswer, SnapshotOutcome, SnapshotWish, answer_in, wish_out,
};
use tokio::time::Instant;

use crate::connection::WRITE_TIMEOUT;
use crate::watch::pause;
use crate::{Connection, Connector, Endpoint, Error, ErrorKind, Result};

/// The time reserved for the last response to arrive before the timeout.
const ROUND_TRIP: Duration = Duration::from_millis(200);

/// A durable snapshot.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CreatedSnapshot {
    /// The snapshot's end offset and epoch.
    pub id: OffsetAndEpoch,
    /// False if the node had applied nothing since this snapshot, so it created no other.
    pub is_new: bool,
    /// The size of the file.
    pub bytes: u64,
    /// The number of records, if known.
    pub records: Option<u64>,
    /// The time taken to write the file, if known.
    pub elapsed: Option<Duration>,
}

/// Makes a node snapshot its applied state, and waits until the snapshot is durable.
///
/// About every `interval`, `progress` receives the node's response and the time waited so far.
///
/// # Errors
/// If the node rejects the request, [`Error::snapshot_response`] has the reason. After a timeout
/// the node continues to write the snapshot.
pub async fn create_snapshot(
    connector: &Connector,
    endpoint: &Endpoint,
    timeout: Duration,
    interval: Duration,
    mut progress: impl FnMut(&SnapshotAnswer, Duration),
) -> Result<CreatedSnapshot> {
    let started = Instant::now();
    let request_timeout = interval.saturating_add(WRITE_TIMEOUT).min(timeout);
    let mut connection =
        Connection::open(connector, endpoint, request_timeout).await.map_err(advise)?;
    if connection.is_broker() {
        return Err(Error::broker(endpoint));
    }
    let (mut awaited, mut has_waited) = (None, false);
    loop {
        let max_wait = interval.min(timeout.saturating_sub(started.elapsed() + ROUND_TRIP));
        let request = wish_out(&SnapshotWish { max_wait, awaited });
        let response = connection.send(&request).await.map_err(advise)?;
        let Some(response) = answer_in(&response) else {
            return Err(ErrorKind::Protocol
                .error(format!("{endpoint} returned the unknown outcome {:?}", response.outcome))
                .next("check whether the node runs a later version than this command"));
        };
        match (&response.outcome, response.id) {
            (SnapshotOutcome::Waiting, _) => {}
            (SnapshotOutcome::Writing, Some(id)) => awaited = Some(id),
            // The node may have started it for this client, between two requests.
            (SnapshotOutcome::UnderWay, Some(id)) if has_waited => awaited = Some(id),
            (outcome @ (SnapshotOutcome::Made | SnapshotOutcome::NothingNew), Some(id)) => {
                let is_new = *outcome == SnapshotOutcome::Made;
                let SnapshotAnswer { bytes, records, elapsed, .. } = response;
                return Ok(CreatedSnapshot { id, is_new, bytes, records, elapsed });
            }
            (outcome, _) => {
                let message = format!("{endpoint} created no snapshot: {}", outcome.name());
                return Err(ErrorKind::Rejected.error(message).with_snapshot_response(response));
            }
        }
        has_waited = true;
        progress(&response, started.elapsed());
        // Avoid a busy loop with a node that responds early.
        pause().await;
        if started.elapsed() >= timeout {
            return Err(ErrorKind::TimedOut
                .error(format!("no snapshot after {} s", timeout.as_secs()))
                .next("the node keeps working on it: check with `quorate quorum describe`"));
        }
    }
}

fn advise(error: Error) -> Error {
    let step = match error.kind() {
        ErrorKind::Unsupported => {
            "Kafka and older Quorate nodes only create snapshots on their own"
        }
        ErrorKind::Denied => {
            term("check the settings in --command-config", "check the connector's settings")
        }
        _ => term(
            "check --bootstrap-controller, and that a controller runs there; `quorate quorum \
             describe` shows its latest snapshot",
            "check the address, and that a node runs there",
        ),
    };
    error.next(step)
}
