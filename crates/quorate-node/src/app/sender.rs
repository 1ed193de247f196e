//! The task that sends a node's writes to the leader. It runs on the driver's thread, which has to
//! wake up for a write anyway, and it ends with the node.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_app::{Reports, Writer, stamp};
use quorate_core::config::Config;
use quorate_core::{Epoch, ListenerName, NodeId};
use quorate_driver::service::Context;
use quorate_driver::{LeaderToken, Leadership, Outcome};
use quorate_network::{Client, Connector};
use quorate_wire::message::EnvelopeRequest;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::link::Link;
use super::pace::Pace;
use crate::raw::{Handle, Node};
use crate::runtime::clock::Clock;

const BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// After a smaller batch, the leader's next one may wait for it; see [`Pace`].
const PIPELINED_BYTES: usize = 64 << 10;
/// Limits that wait.
const MAX_LINGER: Duration = Duration::from_millis(3);
/// With this many bytes of forwarded writes in flight, further ones wait.
const MAX_FORWARDED_BYTES: usize = 1 << 20;
/// Half of the writer's slots. The other half is spread over a round trip, so that a burst cannot
/// make later writes wait for all of it.
const UNPACED_SLOTS: u32 = 16;
/// An upper bound of the size of a batch header and a stamp.
const STAMPED_BATCH_OVERHEAD: usize = 128;
/// The time for which a shutdown waits for unfinished writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A forwarded request that awaits its response.
struct InFlight {
    slot: u32,
    /// Its correlation id and version.
    id: (i32, i16),
    bytes: usize,
    sent: Instant,
}

pub(super) struct Sender<R> {
    pub(super) link: Arc<Link<R>>,
    pub(super) handle: Handle,
    pub(super) id: NodeId,
    listener: ListenerName,
    service_clock: Clock,
    max_batch_bytes: usize,
    pub(super) request_timeout: Duration,
    pub(super) fetch_timeout: Duration,
    pub(super) reports: Reports,
    pub(super) digest_interval: Duration,
    connector: Connector,
}

impl<R: Send + 'static> Sender<R> {
    pub(super) fn new(
        link: &Arc<Link<R>>,
        node: &Node,
        config: &Config,
        connector: &Connector,
        reports: Reports,
        digest_interval: Duration,
    ) -> Sender<R> {
        Sender {
            link: link.clone(),
            handle: node.handle().clone(),
            service_clock: node.clock,
            max_batch_bytes: config.max_batch_bytes,
            id: config.node,
            listener: config.default_listener.clone(),
            request_timeout: config.request_timeout,
            fetch_timeout: config.fetch_timeout,
            reports,
            digest_interval,
            connector: connector.clone(),
        }
    }

    pub(super) async fn run(self) {
        // One task each, so that a write polls nothing but `follow_leaders`.
        let this = Arc::new(self);
        tokio::spawn(this.clone().expire());
        tokio::spawn(this.clone().follow_voters());
        tokio::spawn(this.clone().follow_leaders());
        tokio::spawn(this.clone().report_to_leaders());
        this.link.stop.notified().await;
        this.link.refuse_writes();
        let drained = async {
            while this.link.writer().deadline().is_some() {
                sleep(BACKOFF).await;
            }
        };
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!("shutting down with unfinished writes");
        }
        this.handle.shut_down().await;
    }

    async fn expire(self: Arc<Self>) {
        let Link { clock, timeout, .. } = *self.link;
        loop {
            let now = clock.now();
            let deadline = self.link.update(|writer| {
                writer.expire(now);
                writer.deadline()
            });
            // No write that is submitted meanwhile can expire sooner.
            clock.sleep_until(deadline.unwrap_or(now + timeout).max(now + BACKOFF)).await;
        }
    }

    async fn follow_voters(self: Arc<Self>) {
        while let Some(description) = self.handle.describe().await {
            self.link.set_voters(&description.voters);
            self.link.control.notified().await;
        }
    }

    async fn follow_leaders(self: Arc<Self>) {
        let mut changes = self.handle.leadership();
        loop {
            let Leadership { epoch, leader, token } = changes.borrow_and_update().clone();
            self.link.status.change(|status| {
                (status.epoch, status.leader) = (epoch, leader.map(|id| id.0));
            });
            let send = async {
                match (token, leader) {
                    (Some(token), _) => self.append(token).await,
                    (None, Some(leader)) if leader != self.id => self.forward(epoch, leader).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                () = send => {}
            }
        }
    }

    async fn report_to_leaders(self: Arc<Self>) {
        let mut changes = self.handle.leadership();
        loop {
            let Leadership { epoch, leader, token } = changes.borrow_and_update().clone();
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                () = self.report(epoch, leader, token) => {}
            }
        }
    }

    async fn wait_for_work(&self, epoch: Epoch) {
        while !self.link.writer().has_work(epoch) {
            self.link.unsent.notified().await;
        }
    }

    async fn append(&self, token: LeaderToken) {
        // The log of a new cluster begins with its format, which decides how commands are decoded.
        drop(self.handle.applied().wait_for(|_| !self.reports.is_new_cluster()).await);
        let pace = Arc::new(Mutex::new(Pace::new(Instant::now())));
        loop {
            self.wait_for_work(token.epoch()).await;
            let Some((batch, mut records)) = self.link.writer().next_batch(token.epoch()) else {
                // Only a forwarded request can be left, and a leader has none in its own epoch.
                return std::future::pending().await;
            };
            if self.reports.is_stamping(token.epoch()) && !self.stamp(&token, &mut records).await {
                self.link.update(|writer| writer.on_not_appended(&batch));
                sleep(BACKOFF).await;
                continue;
            }
            let is_small = records.iter().map(bytes::Bytes::len).sum::<usize>() < PIPELINED_BYTES;
            let (outcome, link) = (self.handle.append(&token, records), self.link.clone());
            let (began, measured) = (Instant::now(), pace.clone());
            // The writer learns of every other outcome from the log.
            let ended = tokio::spawn(async move {
                if let Outcome::NotAppended(_) = outcome.await {
                    sleep(BACKOFF).await;
                    link.update(|writer| writer.on_not_appended(&batch));
                } else {
                    lock(&measured).record(began, Instant::now());
                }
            });
            if is_small && lock(&pace).should_wait() {
                drop(timeout(MAX_LINGER, ended).await);
            }
        }
    }

    /// Puts a stamp before the records. Returns `false` if it needs a batch of its own, which fails.
    async fn stamp(&self, token: &LeaderToken, records: &mut Vec<bytes::Bytes>) -> bool {
        let stamp = stamp(self.service_clock.now());
        let bytes: usize = records.iter().map(|it| it.len() + Context::RECORD_OVERHEAD).sum();
        if bytes + STAMPED_BATCH_OVERHEAD <= self.max_batch_bytes {
            records.insert(0, stamp);
            return true;
        }
        matches!(self.handle.append(token, vec![stamp]).await, Outcome::Committed { .. })
    }

    async fn forward(&self, epoch: Epoch, leader: NodeId) {
        let (mut backoff, mut timeout) = (BACKOFF, self.request_timeout);
        loop {
            self.wait_for_work(epoch).await;
            let mut has_succeeded = false;
            let Err(error) = self.send(epoch, leader, timeout, &mut has_succeeded).await;
            if has_succeeded {
                (backoff, timeout) = (BACKOFF, self.request_timeout);
            }
            if backoff < MAX_BACKOFF && backoff * 2 >= MAX_BACKOFF {
                tracing::warn!(%leader, ?error, "cannot forward writes to the leader");
            }
            // A large request on a slow link needs more time.
            timeout = timeout.max(self.link.timeout.min(timeout * 2));
            sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    /// Forwards writes on one connection until it fails. Connects before it takes writes, so that
    /// they do not become doubtful if the leader is down.
    async fn send(
        &self,
        epoch: Epoch,
        leader: NodeId,
        timeout: Duration,
        has_succeeded: &mut bool,
    ) -> Result<std::convert::Infallible, String> {
        let mut client = self.connect(leader, timeout).await?;
        let (mut in_flight, mut received) = (VecDeque::<InFlight>::new(), Instant::now());
        let (mut pace, mut is_accepted) = (Pace::new(received), false);
        loop {
            let busy = in_flight.iter().fold(0_u32, |busy, it| busy | 1 << it.slot);
            let bytes: usize = in_flight.iter().map(|it| it.bytes).sum();
            let has_room = is_accepted && bytes < MAX_FORWARDED_BYTES;
            let may_send = busy == 0 || has_room && !pace.should_wait() && !client.must_renew();
            let last = in_flight.back().filter(|_| busy.count_ones() >= UNPACED_SLOTS);
            let send_at = last.map(|last| last.sent + pace.average() / UNPACED_SLOTS);
            let response = async {
                let oldest = in_flight.front()?;
                let deadline = oldest.sent.max(received) + timeout;
                let response =
                    timeout_at(deadline, client.receive::<EnvelopeRequest>(oldest.id)).await;
                Some((oldest.slot, oldest.sent, response))
            };
            tokio::select! {
                biased;
                Some((slot, sent, response)) = response => {
                    let response = response.map_err(|_| format!("no response within {timeout:?}"))?;
                    let response = response.map_err(|error| error.to_string())?;
                    in_flight.pop_front();
                    received = Instant::now();
                    pace.record(sent, received);
                    is_accepted = self.link.update(|writer| writer.on_response(slot, &response));
                    *has_succeeded |= is_accepted;
                    if !is_accepted && in_flight.is_empty() {
                        sleep(BACKOFF).await;
                    }
                }
                (slot, request) = self.next_request(epoch, busy, send_at), if may_send => {
                    if busy == 0 {
                        client.renew().await.map_err(|error| error.to_string())?;
                    }
                    let id = client.send(&request).await.map_err(|error| error.to_string())?;
                    let (bytes, sent) = (request.request_data.len(), Instant::now());
                    in_flight.push_back(InFlight { slot, id, bytes, sent });
                }
            }
        }
    }

    async fn next_request(
        &self,
        epoch: Epoch,
        busy: u32,
        send_at: Option<Instant>,
    ) -> (u32, EnvelopeRequest) {
        if let Some(at) = send_at {
            sleep_until(at).await;
        }
        loop {
            if let Some(request) = self.link.writer().next_request(epoch, busy) {
                return request;
            }
            self.link.unsent.notified().await;
        }
    }

    pub(super) async fn connect(
        &self,
        leader: NodeId,
        timeout: Duration,
    ) -> Result<Client, String> {
        let description = self.handle.describe().await.ok_or("the node has stopped")?;
        // A leader that is removing itself is only in the committed set.
        let mut sets = std::iter::once(&description.voters).chain(&description.committed_voters);
        let endpoint = sets.find_map(|voters| voters.endpoint(leader, &self.listener));
        let endpoint = endpoint.ok_or("its address is not known yet")?;
        let client_id = format!("forward-client-{}", self.id);
        let client = Client::connect(&self.connector, endpoint, &client_id, timeout);
        client.await.map_err(|error| error.to_string())
    }
}

fn lock(pace: &Mutex<Pace>) -> MutexGuard<'_, Pace> {
    pace.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<R> Drop for Sender<R> {
    fn drop(&mut self) {
        self.link.update(Writer::stop);
    }
}
