//! Detects that the leader's host is lost, from the silence of its kernel (ADR 24).
//!
//! A paused process sends no response, but its kernel still acknowledges TCP segments. So a voter
//! sends ApiVersions requests, the *probes*, on a connection of their own, and asks the local kernel
//! whether anything has come back.
//!
//! One connection is weak evidence. After a loss, TCP may send nothing for 200 ms and more, and a
//! firewall can forget a single flow. Silence is therefore confirmed with attempts to connect, which
//! are independent of each other. Those alone would not do either, because the kernel ignores them
//! once the accept queue of a paused process is full.
//!
//! **The loss of the leader's host, from end to end.** This module probes the leader that
//! `core/hints.rs` names, and `network/host/kernel.rs` reads what has come back. Silence is a hint,
//! like a refused connection, and starts a pre-vote.

mod kernel;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::message::Unreachable;
use quorate_core::{Endpoint, Epoch, NodeId};
use quorate_rpc::api_versions;
use quorate_rpc::extension::is_supported;
use quorate_wire::message::ApiKey;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info};

use self::kernel::{Kernel, TcpInfo};
use crate::connection::{Connection, Failure};
use crate::dial::DialSettings;
use crate::rotation::Rotation;

/// The time between two probes, besides the round trip. It exceeds the 40 ms by which Linux delays
/// an acknowledgement.
const INTERVAL: Duration = Duration::from_millis(100);
/// The number of further probes that confirm a silence, and the time between them. With 5 % loss in
/// each direction, each fails once in ten times.
const CONFIRMATIONS: u32 = 6;
const CONFIRMATION_GAP: Duration = Duration::from_millis(20);
/// The time between the reports of a silent host. Each lets the replica begin another round.
const REPORT_GAP: Duration = Duration::from_millis(50);
/// The connection is replaced after this many probes without a response. They fit into any socket
/// buffer, so that a paused leader never closes its receive window.
const MAX_UNANSWERED: usize = 64;
/// The pause before a new connection. It grows, because the leader may log each failed login.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// A result of the probes. Silence is reported repeatedly, and its end once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostReport {
    /// The epoch whose leader was probed.
    pub epoch: Epoch,
    /// Whether its host acknowledges nothing.
    pub is_silent: bool,
}

/// The replica's own connection to a peer. Of a name with several addresses, it tells which to probe.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    endpoint: Endpoint,
    local: SocketAddr,
    remote: SocketAddr,
}

impl Path {
    /// Returns `None` for a Java controller, whose request queue and metrics must see no probes.
    pub(crate) fn of(
        endpoint: &Endpoint,
        connection: &Connection,
        remote: SocketAddr,
    ) -> Option<Path> {
        if !is_supported(&connection.versions, ApiKey::ReadIndex) {
            return None;
        }
        Some(Path { endpoint: endpoint.clone(), local: connection.local_address().ok()?, remote })
    }
}

/// The probes of one epoch's leader. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct HostProbe {
    pub(crate) leader: (Epoch, NodeId),
    pub(crate) reports: mpsc::Receiver<HostReport>,
    task: JoinHandle<()>,
}

impl HostProbe {
    pub(crate) fn start(
        epoch: Epoch,
        leader: NodeId,
        settings: Arc<DialSettings>,
        path: watch::Receiver<Option<Path>>,
    ) -> HostProbe {
        let (sender, reports) = mpsc::channel(1);
        let task = tokio::spawn(Prober { epoch, settings, path, reports: sender }.run());
        HostProbe { leader: (epoch, leader), reports, task }
    }
}

impl Drop for HostProbe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The task, which keeps a session open to the leader's current address.
struct Prober {
    epoch: Epoch,
    settings: Arc<DialSettings>,
    path: watch::Receiver<Option<Path>>,
    reports: mpsc::Sender<HostReport>,
}

impl Prober {
    async fn run(self) {
        let mut paths = self.path.clone();
        let mut backoff = MIN_BACKOFF;
        loop {
            let known = paths.wait_for(Option::is_some).await.map(|path| path.clone());
            let Ok(Some(path)) = known else { return };
            let has_moved =
                |new: &Option<Path>| new.as_ref().is_none_or(|new| new.remote != path.remote);
            let began = Instant::now();
            let Err(failure) = tokio::select! {
                ended = self.probe(&path) => ended,
                is_open = async { paths.wait_for(has_moved).await.is_ok() } => {
                    if is_open { continue } else { return }
                }
            };
            if began.elapsed() > MAX_BACKOFF {
                backoff = MIN_BACKOFF;
            }
            // A session also ends with each leader, so only a lasting failure is logged, and once.
            let is_lasting = backoff < MAX_BACKOFF && backoff * 2 >= MAX_BACKOFF;
            if is_lasting {
                info!(
                    address = %path.remote, reason = %failure,
                    "cannot probe the leader's host; only the fetch timeout detects its loss",
                );
            } else {
                debug!(address = %path.remote, reason = %failure, "host probes interrupted");
            }
            sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    async fn probe(&self, path: &Path) -> Result<Infallible, Failure> {
        let kernel = Kernel::open().map_err(no_statistics)?;
        let dialer = self.settings.dialer(&path.endpoint, self.deadline());
        let (connection, _) = dialer.open_at(vec![path.remote], &mut Rotation::default()).await?;
        let local = connection.local_address().map_err(no_statistics)?;
        let path = Path { local, ..path.clone() };
        Session { prober: self, kernel, connection, path, unanswered: VecDeque::new() }.run().await
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.settings.config.request_timeout
    }

    async fn report(&self, is_silent: bool) {
        // The receiver is dropped only together with this task.
        let _ = self.reports.send(HostReport { epoch: self.epoch, is_silent }).await;
    }
}

fn no_statistics(error: io::Error) -> Failure {
    Failure::new(Unreachable::Reset, format!("cannot read the kernel's TCP statistics: {error}"))
}

/// The kernel's view of both connections to the leader. It stays true while this process is paused.
#[derive(Clone, Copy)]
struct Sample {
    probes: TcpInfo,
    /// The port of the replica's connection and the segments that it has received, if it is open.
    fetches: Option<(u16, u32)>,
}

impl Sample {
    fn is_silent_since(&self, earlier: &Sample) -> bool {
        // On a saturated link, the acknowledgements wait behind the leader's own records.
        let has_fetched = self.fetches.is_some() && self.fetches != earlier.fetches;
        // The host owes nothing for a probe that the local kernel has not sent.
        let is_owed = self.probes.unacknowledged > 0;
        is_owed && !has_fetched && self.probes.received == earlier.probes.received
    }
}

/// One connection for probes.
struct Session<'a> {
    prober: &'a Prober,
    kernel: Kernel,
    connection: Connection,
    path: Path,
    /// The correlation ids of the probes in flight, oldest first.
    unanswered: VecDeque<i32>,
}

impl Session<'_> {
    async fn run(mut self) -> Result<Infallible, Failure> {
        let mut before = self.sample()?;
        loop {
            self.send_and_wait(INTERVAL + before.probes.round_trip).await?;
            let mut after = self.sample()?;
            if after.is_silent_since(&before) {
                self.follow_silence(&before).await?;
                after = self.sample()?;
            }
            if self.connection.must_renew() {
                self.renew().await?;
                after = self.sample()?;
            }
            before = after;
        }
    }

    /// Confirms and reports a silence, and returns when it ends. This counts steps instead of time,
    /// so that a pause of this process or its machine does not count against the leader.
    async fn follow_silence(&mut self, before: &Sample) -> Result<(), Failure> {
        let mut attempts = JoinSet::new();
        for step in 1.. {
            // A single lost segment must not cost the leader a connection.
            if step > 1 {
                attempts.spawn(TcpStream::connect(self.path.remote));
            }
            let wait = match step {
                ..CONFIRMATIONS => CONFIRMATION_GAP,
                CONFIRMATIONS => CONFIRMATION_GAP + before.probes.round_trip,
                _ => REPORT_GAP,
            };
            self.send_and_wait(wait).await?;
            // After a pause, the attempts become ready together with the timer.
            tokio::task::yield_now().await;
            let mut ended = std::iter::from_fn(|| attempts.try_join_next());
            let has_connected = ended.any(|attempt| matches!(attempt, Ok(Ok(_))));
            if has_connected || !self.sample()?.is_silent_since(before) {
                if step > CONFIRMATIONS {
                    self.prober.report(false).await;
                }
                break;
            }
            if step >= CONFIRMATIONS {
                self.prober.report(true).await;
            }
        }
        Ok(())
    }

    fn sample(&self) -> Result<Sample, Failure> {
        let probes = self.kernel.read(self.path.local, self.path.remote).map_err(no_statistics)?;
        let fetches = self.prober.path.borrow().as_ref().and_then(|path| {
            let info = self.kernel.read(path.local, path.remote).ok()?;
            Some((path.local.port(), info.received))
        });
        Ok(Sample { probes, fetches })
    }

    async fn send_and_wait(&mut self, wait: Duration) -> Result<(), Failure> {
        if self.unanswered.len() >= MAX_UNANSWERED {
            return Err(Failure::new(Unreachable::TimedOut, "the probes get no responses"));
        }
        let id = self.connection.correlation();
        // Version 0 has the smallest response.
        let probe = api_versions::encode_request(0, id, &self.prober.settings.config.client_id)
            .map_err(|error| Failure::new(Unreachable::UnsupportedVersion, error))?;
        self.connection.write(&probe).await?;
        self.unanswered.push_back(id);
        let until = Instant::now() + wait;
        let read = async {
            self.discard_responses().await?;
            Err(self.connection.ended().await)
        };
        timeout_at(until, read).await.unwrap_or(Ok(()))
    }

    /// May be cancelled.
    async fn discard_responses(&mut self) -> Result<(), Failure> {
        while let Some(&id) = self.unanswered.front() {
            self.connection.read(id).await?;
            self.unanswered.pop_front();
        }
        Ok(())
    }

    /// Renews the SASL session, which needs a connection with nothing in flight.
    async fn renew(&mut self) -> Result<(), Failure> {
        let endpoint = self.path.endpoint.clone();
        let dialer = self.prober.settings.dialer(&endpoint, self.prober.deadline());
        dialer.in_time("ApiVersions", self.discard_responses()).await?;
        if dialer.renew(&mut self.connection).await {
            Ok(())
        } else {
            Err(Failure::denied("cannot renew the SASL session"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(unacknowledged: u32, received: u32, fetches: Option<(u16, u32)>) -> Sample {
        Sample { probes: TcpInfo { unacknowledged, received, round_trip: Duration::ZERO }, fetches }
    }

    #[test]
    fn silence_needs_a_sent_probe_and_nothing_received_on_either_connection() {
        let before = sample(0, 7, Some((4000, 9)));
        for (case, after, is_silent) in [
            ("nothing arrives", sample(1, 7, Some((4000, 9))), true),
            ("the replica has closed its connection", sample(1, 7, None), true),
            ("the probe is not sent", sample(0, 7, Some((4000, 9))), false),
            ("a duplicate acknowledgement", sample(2, 8, Some((4000, 9))), false),
            ("records arrive", sample(1, 7, Some((4000, 10))), false),
            ("the replica has connected again", sample(1, 7, Some((4001, 9))), false),
        ] {
            assert_eq!(after.is_silent_since(&before), is_silent, "{case}");
        }
    }
}
