//! One destination: its connection, its backoff, and the request in hand.

mod exchange;
mod fetch;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::ids::{Endpoint, NodeId};
use quorate_core::io::CorrelationId;
use quorate_core::message::FetchRequest;
use quorate_core::message::{Received, Request, Response, Unreachable};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use crate::SecurityProtocol;
use crate::connection::{Connection, Failure};
use crate::dial::{DialSettings, Dialer};
use crate::host::Path;
use crate::peers::{PeerEvent, Shared};
use crate::rotation::{Recipient, Rotation};
use crate::traffic::Open;
use crate::transfer::Transfer;
use crate::warn::Warnings;

/// How long a replica's connection stays in place after no other address of its name was usable.
const SWITCH_PAUSE: Duration = Duration::from_secs(1);

/// The warnings about a peer. Each has its own rate limit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Warning {
    Failing,
    Slow,
    Denied,
}

/// A request on its way to one destination.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    /// Tells it from all others, to any destination.
    pub(crate) number: u64,
    pub(crate) id: CorrelationId,
    pub(crate) endpoint: Endpoint,
    pub(crate) request: Request,
    pub(crate) offers_stream: bool,
}

impl Outgoing {
    /// Whether this is a further round of confirmation, which is sent behind `earlier`.
    fn overlaps(&self, earlier: &Outgoing) -> bool {
        matches!(self.request, Request::BeginQuorumEpoch(_))
            && (&self.endpoint, &self.request) == (&earlier.endpoint, &earlier.request)
    }

    fn replaces(&self, earlier: &Outgoing) -> bool {
        self.number > earlier.number && !self.overlaps(earlier)
    }
}

/// A request that was sent before the response to the previous one.
struct Overlapping {
    outgoing: Outgoing,
    correlation: i32,
    deadline: Instant,
}

/// The latest acknowledgement, with the id of its Fetch.
type Acknowledgements = watch::Receiver<Option<(CorrelationId, FetchRequest)>>;

/// The newest request to a destination; the older ones are forgotten.
pub(crate) type Newest = watch::Receiver<Option<Outgoing>>;

/// The task behind a destination.
pub(crate) struct Peer {
    to: NodeId,
    settings: Arc<DialSettings>,
    shared: Shared,
    newest: Newest,
    acknowledgements: Acknowledgements,
    /// The latest connection, for the probes of this peer's host.
    pub(crate) path: watch::Sender<Option<Path>>,
    /// Changes when those probes find that a silent host responds again.
    host_returns: watch::Receiver<()>,
    rotation: Rotation,
    may_switch_at: Instant,
    transfer: Transfer,
    /// The number of the last request that was begun.
    begun: u64,
    link: Option<Link>,
    /// The last connection that was proven is gone, and no new one has failed yet.
    may_reconnect: bool,
    trouble: Option<Trouble>,
    warnings: Warnings<Warning>,
    chance: u64,
}

struct Link {
    endpoint: Endpoint,
    connection: Connection,
    /// Whether a request was answered on it. A peer that accepts and hangs up is not well.
    proven: bool,
    address: SocketAddr,
    /// Whether the latest request for the leader found none here.
    missed_leader: bool,
    /// Whether the search for a leader has led here, and so perhaps to another node.
    is_from_search: bool,
    /// The correlation id of a Fetch whose latest response was a push.
    stream: Option<i32>,
    /// Oldest first. If the connection is lost, only the newest is sent again.
    overlapping: VecDeque<Overlapping>,
    _open: Open,
}

/// A row of failures to get an answer from an endpoint.
struct Trouble {
    endpoint: Endpoint,
    since: Instant,
    last: Unreachable,
    backoff: Duration,
    retry_at: Instant,
}

/// How a turn with a request ended.
enum End {
    /// An answer, or a failure after which the connection is still good.
    Answered(Result<Response<Received>, Unreachable>),
    /// There is no connection, or it is no good any more.
    Failed(Failure),
    /// A newer request has come.
    Superseded,
}

impl Peer {
    pub(crate) fn new(
        to: NodeId,
        settings: Arc<DialSettings>,
        shared: Shared,
        newest: Newest,
        acknowledgements: Acknowledgements,
        host_returns: watch::Receiver<()>,
    ) -> Peer {
        // Only to spread reconnects: a number that differs between processes and peers.
        let chance = (u64::from(std::process::id()) << 32) | u64::from(to.0.unsigned_abs()) | 1;
        Peer {
            to,
            rotation: Rotation::default(),
            may_switch_at: Instant::now(),
            transfer: Transfer::new(settings.config.request_timeout),
            settings,
            shared,
            newest,
            acknowledgements,
            path: watch::Sender::new(None),
            host_returns,
            begun: 0,
            link: None,
            may_reconnect: false,
            trouble: None,
            warnings: Warnings::default(),
            chance,
        }
    }

    /// Serves requests until the sender is gone.
    pub(crate) async fn run(mut self) {
        while let Some(outgoing) = self.next().await {
            let mut end = self.attempt(&outgoing).await;
            loop {
                let response = match end {
                    End::Answered(response) => response,
                    End::Failed(failure) => {
                        let kind = failure.kind;
                        self.lose_link(&outgoing.endpoint, &failure);
                        Err(kind)
                    }
                    End::Superseded => break,
                };
                let is_open = self.link.as_ref().is_some_and(|link| link.stream.is_some());
                let id = outgoing.id;
                let event = match response {
                    Ok(Response::Fetch(response)) if is_open => PeerEvent::Push { id, response },
                    response => PeerEvent::Response { id, to: self.to, response },
                };
                let is_push = matches!(event, PeerEvent::Push { .. });
                if self.shared.events.send(event).await.is_err() {
                    return;
                }
                if !is_push {
                    break;
                }
                let deadline = Instant::now() + self.settings.config.request_timeout;
                end = self.exchange(&outgoing, deadline).await;
            }
            // An abandoned stream would go on sending.
            self.link.take_if(|link| link.stream.is_some());
        }
    }

    /// Waits for a request; meanwhile notices that the peer ends an idle connection.
    async fn next(&mut self) -> Option<Outgoing> {
        if let Some(sent) = self.link.as_ref().and_then(|link| link.overlapping.front()) {
            self.begun = sent.outgoing.number;
            return Some(sent.outgoing.clone());
        }
        loop {
            let begun = self.begun;
            let newest = wait_for(&mut self.newest, |it| it.number > begun);
            let ended = match &mut self.link {
                None => {
                    let outgoing = newest.await?;
                    self.begun = outgoing.number;
                    return Some(outgoing);
                }
                Some(link) => tokio::select! {
                    // The end first: a request is better off with a new connection.
                    biased;
                    ended = timeout(self.settings.config.idle, link.connection.ended()) => {
                        ended.map_err(|_| link.endpoint.clone()).map(|f| (link.endpoint.clone(), f))
                    }
                    outgoing = newest => {
                        let outgoing = outgoing?;
                        self.begun = outgoing.number;
                        return Some(outgoing);
                    }
                },
            };
            match ended {
                Ok((endpoint, failure)) => {
                    self.lose_link(&endpoint, &failure);
                    self.shared.events.send(PeerEvent::Closed { to: self.to }).await.ok()?;
                }
                Err(endpoint) => {
                    debug!(peer = %self.to, %endpoint, "idle connection closed");
                    self.link = None;
                }
            }
        }
    }

    async fn attempt(&mut self, outgoing: &Outgoing) -> End {
        let began = Instant::now();
        let deadline = began + self.settings.config.request_timeout;
        let endpoint = &outgoing.endpoint;
        self.link.take_if(|link| link.endpoint != *endpoint);
        let recipient = Recipient::of(&outgoing.request);
        self.link.take_if(|link| {
            recipient == Recipient::Voter(self.to)
                && (link.missed_leader || link.is_from_search)
                && self.shared.found.get(self.to).is_some_and(|found| found != link.address)
        });
        self.trouble.take_if(|trouble| trouble.endpoint != *endpoint);
        let settings = self.settings.clone();
        let dialer = settings.dialer(endpoint, deadline);
        if let Some(link) = self.link.as_mut().filter(|link| link.overlapping.is_empty()) {
            let due = link.connection.renew_at;
            if !dialer.renew(&mut link.connection).await {
                self.shared.traffic.failed_renewals.add(1);
                self.link = None;
            } else if link.connection.renew_at != due {
                self.shared.traffic.renewals.add(1);
            }
        }
        while self.link.is_none() {
            let has_returned = self.host_returns.borrow_and_update().has_changed();
            if let Some(trouble) = &self.trouble
                && !has_returned
                && Instant::now() < trouble.retry_at
            {
                return End::Answered(Err(trouble.last));
            }
            let open = async {
                let mut addresses = dialer.resolve().await?;
                self.rotation.sort(&mut addresses);
                // The rotation also penalizes an attempt that a newer request has only interrupted.
                let found = self.shared.found.get(self.to).filter(|it| addresses.contains(it));
                addresses.sort_by_key(|address| Some(*address) != found);
                let opened = dialer.open_at(addresses, &mut self.rotation).await;
                if let Some(found) = found.filter(|it| !opened.as_ref().is_ok_and(|at| at.1 == *it))
                {
                    self.shared.found.forget(self.to, found);
                }
                opened
            };
            // A newer request to the same endpoint would need this very connection.
            let opened = tokio::select! {
                biased;
                opened = open => match opened {
                    Ok(opened) => opened,
                    Err(failure) => return End::Failed(failure),
                },
                end = moved(&mut self.newest, endpoint) => return end,
                // The kernel repeats a lost SYN only after a second. Meanwhile a leader that needs
                // this voter could not commit, and might resign.
                Ok(()) = self.host_returns.changed() => {
                    self.host_returns.mark_changed();
                    continue;
                }
            };
            self.use_connection(endpoint, opened);
        }
        if recipient == Recipient::Leader && self.link.as_ref().is_some_and(|it| it.missed_leader) {
            let has_switched = self.switch_address(dialer, outgoing, began).await;
            self.link.iter_mut().for_each(|it| it.is_from_search |= has_switched);
        }
        loop {
            let response = match (self.exchange(outgoing, deadline).await, &self.link) {
                (End::Answered(response), _) => response,
                (End::Failed(failure), Some(link)) if !link.proven => {
                    return End::Failed(dialer.diagnose(&link.connection, failure).await);
                }
                (end, _) => return end,
            };
            // A voter with an older release rejects pre-votes at all of its addresses.
            let is_old =
                self.to.is_replica() && matches!(response, Err(Unreachable::UnsupportedVersion));
            let is_missed = !is_old && recipient.is_missed(&response);
            self.note_recipient(recipient, is_missed);
            // The replica would conclude that the voter is at none of the name's addresses.
            let is_repeated = is_missed && recipient != Recipient::Leader;
            if !is_repeated || !self.switch_address(dialer, outgoing, began).await {
                return End::Answered(response);
            }
        }
    }

    fn use_connection(&mut self, endpoint: &Endpoint, opened: (Connection, SocketAddr)) {
        let is_secure = self.settings.connector.protocol != SecurityProtocol::Plaintext;
        self.shared.traffic.logins.add(is_secure.into());
        self.path.send_replace(Path::of(endpoint, &opened.0, opened.1));
        self.link = Some(Link {
            endpoint: endpoint.clone(),
            connection: opened.0,
            proven: false,
            address: opened.1,
            missed_leader: false,
            is_from_search: false,
            stream: None,
            overlapping: VecDeque::new(),
            _open: self.shared.traffic.open(),
        });
    }

    /// Remembers whether the current address has led to the recipient of a request.
    fn note_recipient(&mut self, recipient: Recipient, is_missed: bool) {
        let Some(link) = &mut self.link else { return };
        match recipient {
            Recipient::Unchecked => return,
            Recipient::Leader => link.missed_leader = is_missed,
            Recipient::Voter(id) if is_missed => self.shared.found.forget(id, link.address),
            Recipient::Voter(id) if id != self.to => self.shared.found.record(id, link.address),
            Recipient::Voter(_) => {}
        }
        if is_missed {
            self.rotation.pass_over(link.address);
        } else {
            self.rotation.keep(link.address);
        }
    }

    /// Resolves the name again, and connects to an address that this request has not tried. Returns
    /// false, and keeps the current connection, if there is none or a newer request arrives.
    async fn switch_address(
        &mut self,
        dialer: Dialer<'_>,
        outgoing: &Outgoing,
        began: Instant,
    ) -> bool {
        let now = Instant::now();
        let Some(link) = self.link.as_ref().filter(|_| now >= self.may_switch_at) else {
            return false;
        };
        // The other half of the time remains for the request.
        let deadline = now + dialer.deadline.saturating_duration_since(now) / 2;
        let dialer = Dialer { deadline, ..dialer };
        let open = async {
            let mut others = dialer.resolve().await?;
            others.retain(|other| *other != link.address && self.rotation.is_due(*other, began));
            self.rotation.sort(&mut others);
            dialer.open_at(others, &mut self.rotation).await
        };
        let opened = tokio::select! {
            biased;
            opened = open => opened,
            _ = wait_for(&mut self.newest, |it| it.replaces(outgoing)) => return false,
        };
        let endpoint = &outgoing.endpoint;
        match opened {
            Ok(opened) => {
                debug!(peer = %self.to, %endpoint, address = %opened.1, "trying another address");
                self.use_connection(endpoint, opened);
                true
            }
            Err(failure) => {
                if failure.is_denial() {
                    self.note_denial(endpoint, &failure);
                }
                if self.to.is_replica() {
                    self.may_switch_at = Instant::now() + SWITCH_PAUSE;
                }
                false
            }
        }
    }

    /// Notes that there is no connection any more. One on which requests were answered may be replaced
    /// at once; otherwise the endpoint gets a pause. A process that is killed may take one more connection before its
    /// listener is closed and that is reset: the next attempt will tell.
    fn lose_link(&mut self, endpoint: &Endpoint, failure: &Failure) {
        let link = self.link.take();
        let proven = link.as_ref().is_some_and(|link| link.proven);
        if let Some(link) = link.filter(|_| !proven || failure.kind != Unreachable::Reset) {
            self.rotation.pass_over(link.address);
            self.shared.found.forget(self.to, link.address);
        }
        debug!(peer = %self.to, %endpoint, reason = %failure, proven, "connection failed");
        if proven
            && failure.kind == Unreachable::TimedOut
            && self.warnings.admit(Warning::Slow).is_some()
        {
            warn!(peer = %self.to, %endpoint, reason = %failure, "request to peer timed out");
        }
        let is_reset = failure.kind == Unreachable::Reset;
        let may_reconnect = std::mem::replace(&mut self.may_reconnect, proven);
        if (proven && failure.kind != Unreachable::Malformed) || (may_reconnect && is_reset) {
            return;
        }
        self.shared.links.record(self.to, endpoint, Some(failure.clone()));
        let now = Instant::now();
        let config = &self.settings.config;
        let trouble = self.trouble.get_or_insert_with(|| Trouble {
            endpoint: endpoint.clone(),
            since: now,
            last: failure.kind,
            backoff: config.reconnect_backoff / 2,
            retry_at: now,
        });
        trouble.last = failure.kind;
        trouble.backoff = (trouble.backoff * 2).min(config.reconnect_backoff_max);
        self.chance ^= self.chance << 13;
        self.chance ^= self.chance >> 7;
        self.chance ^= self.chance << 17;
        let percent = 80 + u32::try_from(self.chance % 41).unwrap_or(0);
        trouble.retry_at = now + trouble.backoff * percent / 100;
        let unreachable_for = trouble.since.elapsed();
        if failure.is_denial() {
            self.note_denial(endpoint, failure);
        } else if self.warnings.admit(Warning::Failing).is_some() {
            warn!(
                peer = %self.to, %endpoint, reason = %failure, ?unreachable_for,
                "cannot reach peer",
            );
        }
    }

    fn note_denial(&mut self, endpoint: &Endpoint, failure: &Failure) {
        self.shared.traffic.failed_logins.add(1);
        self.shared.denials.record(self.to, format!("{endpoint}: {failure}"));
        if self.warnings.admit(Warning::Denied).is_some() {
            warn!(peer = %self.to, %endpoint, reason = %failure, "cannot authenticate with peer");
        }
    }
}

/// The newest request, once it matches; none when the sender is gone.
async fn wait_for(newest: &mut Newest, matches: impl Fn(&Outgoing) -> bool) -> Option<Outgoing> {
    newest.wait_for(|value| value.as_ref().is_some_and(&matches)).await.ok()?.clone()
}

/// Ends when the newest request is for another endpoint, or the sender is gone.
async fn moved(newest: &mut Newest, endpoint: &Endpoint) -> End {
    match wait_for(newest, |it| it.endpoint != *endpoint).await {
        Some(_) => End::Superseded,
        None => End::Failed(forgotten()),
    }
}

fn forgotten() -> Failure {
    Failure::new(Unreachable::Reset, "closed because there are too many peers")
}
