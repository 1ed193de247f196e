//! One destination: its connection, its backoff, and the request in hand.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::{Endpoint, NodeId};
use quorate_core::io::CorrelationId;
use quorate_core::message::{Received, Request, Response, Unreachable};
use quorate_rpc::client::{Origin, decode_response, encode_request};
use quorate_rpc::stream::{Mark, is_push, mark_request};
use quorate_rpc::{ApiKey, api_of};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info, warn};

use crate::SecurityProtocol;
use crate::clock::now_ms;
use crate::connection::{Connection, Failure};
use crate::dial::{DialSettings, Dialer};
use crate::peers::{PeerEvent, PeersConfig, Shared};
use crate::rotation::{Recipient, Rotation};
use crate::traffic::Open;
use crate::transfer::Transfer;
use crate::warn::Warnings;

/// How long the answer to a request that nobody waits for any more may take before the connection is
/// given up. A Fetch may be held on purpose; everything else is answered at once, and a new connection
/// costs three round trips.
const FETCH_GRACE: Duration = Duration::from_millis(20);
const GRACE: Duration = Duration::from_millis(250);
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

/// The latest acknowledgement, with the id of its Fetch.
type Acknowledgements = watch::Receiver<Option<(CorrelationId, Request)>>;

/// The newest request to a destination; the older ones are forgotten.
pub(crate) type Newest = watch::Receiver<Option<Outgoing>>;

/// The task behind a destination.
pub(crate) struct Peer {
    to: NodeId,
    settings: Arc<DialSettings>,
    shared: Shared,
    newest: Newest,
    acknowledgements: Acknowledgements,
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

/// What came of waiting for an answer.
enum Talked {
    InTime(Result<Bytes, Failure>),
    /// A newer request came, or none will; the answer may have come a little later.
    Superseded {
        forgotten: bool,
        late: bool,
    },
}

impl Peer {
    pub(crate) fn new(
        to: NodeId,
        settings: Arc<DialSettings>,
        shared: Shared,
        newest: Newest,
        acknowledgements: Acknowledgements,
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
                let is_push = self.link.as_ref().is_some_and(|link| link.stream.is_some());
                let id = if is_push { outgoing.id.in_stream() } else { outgoing.id };
                let event = PeerEvent::Response { id, to: self.to, response };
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
        loop {
            let begun = self.begun;
            let newest = newer_than(&mut self.newest, begun);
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
        if let Some(link) = &mut self.link {
            let due = link.connection.renew_at;
            if !dialer.renew(&mut link.connection).await {
                self.shared.traffic.failed_renewals.add(1);
                self.link = None;
            } else if link.connection.renew_at != due {
                self.shared.traffic.renewals.add(1);
            }
        }
        if self.link.is_none() {
            if let Some(trouble) = &self.trouble
                && Instant::now() < trouble.retry_at
            {
                return End::Answered(Err(trouble.last));
            }
            let open = async {
                let mut addresses = dialer.resolve().await?;
                self.rotation.sort(&mut addresses);
                let found = self.shared.found.get(self.to);
                addresses.sort_by_key(|address| {
                    Some(*address) != found || !self.rotation.is_due(*address, began)
                });
                dialer.open_at(addresses, &mut self.rotation).await
            };
            // A newer request to the same endpoint would need this very connection.
            let opened = tokio::select! {
                biased;
                opened = open => match opened {
                    Ok(opened) => opened,
                    Err(failure) => return End::Failed(failure),
                },
                end = moved(&mut self.newest, endpoint) => return end,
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
        self.link = Some(Link {
            endpoint: endpoint.clone(),
            connection: opened.0,
            proven: false,
            address: opened.1,
            missed_leader: false,
            is_from_search: false,
            stream: None,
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
            _ = newer_than(&mut self.newest, outgoing.number) => return false,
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

    /// Sends the request, unless it is an open stream, and receives the next response.
    async fn exchange(&mut self, outgoing: &Outgoing, deadline: Instant) -> End {
        let Some(link) = &mut self.link else { return End::Superseded };
        if self.newest.borrow().as_ref().is_some_and(|newest| newest.number > outgoing.number) {
            return End::Superseded;
        }
        let api = api_of(&outgoing.request);
        let Some(version) = link.connection.versions.choose(api) else {
            return End::Answered(Err(Unreachable::UnsupportedVersion));
        };
        let PeersConfig { client_id, cluster_id, .. } = &self.settings.config;
        let origin = Origin { client_id, cluster_id };
        let is_offer = outgoing.offers_stream
            && api == ApiKey::Fetch
            && link.connection.versions.has_streams();
        let correlation = link.stream.unwrap_or_else(|| link.connection.correlation());
        let encode = |request: &Request, mark: Option<Mark>| {
            let mut slices = encode_request(request, version, correlation, &origin).ok()?;
            mark.inspect(|mark| mark_request(&mut slices, *mark));
            Some(slices)
        };
        let mut unsent = None;
        if link.stream.is_none() {
            unsent =
                encode(&self.transfer.limit(&outgoing.request), is_offer.then_some(Mark::Offer));
            if unsent.is_none() {
                return End::Answered(Err(Unreachable::UnsupportedVersion));
            }
        }
        let request_timeout = self.settings.config.request_timeout;
        let timed_out = |_| Failure::timed_out(api.name(), request_timeout);
        let mut on_progress = |received_bytes: usize, elapsed: Duration| {
            self.shared.progress.send_replace(Some(outgoing.id));
            if elapsed > request_timeout && self.warnings.admit(Warning::Slow).is_some() {
                warn!(
                    peer = %self.to, endpoint = %outgoing.endpoint, received_bytes, ?elapsed,
                    "slow link: a Fetch response is taking longer than the request timeout",
                );
            }
        };
        let talked = {
            let mut talk = pin!(async {
                let connection = &mut link.connection;
                let mut began = None;
                let frame = loop {
                    if let Some(slices) = unsent.take() {
                        timeout_at(deadline, connection.write(&slices))
                            .await
                            .map_err(timed_out)??;
                        self.shared.traffic.on_sent(&slices);
                    }
                    let receive = async {
                        if api != ApiKey::Fetch {
                            return timeout_at(deadline, connection.read(correlation))
                                .await
                                .map_err(timed_out)?;
                        }
                        timeout_at(deadline, connection.wait()).await.map_err(timed_out)??;
                        let began = *began.get_or_insert_with(Instant::now);
                        self.transfer
                            .receive(connection, correlation, began, deadline, &mut on_progress)
                            .await
                    };
                    tokio::select! {
                        biased;
                        Ok(()) = self.acknowledgements.changed(), if is_offer => {}
                        frame = receive => break frame,
                    }
                    let latest = self.acknowledgements.borrow_and_update().clone();
                    if let Some((_, Request::Fetch(mut fetch))) =
                        latest.filter(|(id, _)| *id == outgoing.id)
                    {
                        // This ends the stream, so that the SASL session can be renewed.
                        if connection.must_renew() {
                            fetch.max_wait_ms = 0;
                        }
                        let request = Request::Fetch(fetch);
                        unsent =
                            encode(&self.transfer.limit(&request), Some(Mark::Acknowledgement));
                    }
                };
                frame.inspect(|frame| {
                    self.shared.traffic.on_received(frame);
                    link.stream = (is_offer && is_push(frame)).then_some(correlation);
                })
            });
            tokio::select! {
                biased;
                response = &mut talk => Talked::InTime(response),
                newer = newer_than(&mut self.newest, outgoing.number) => {
                    let grace = if api == ApiKey::Fetch { FETCH_GRACE } else { GRACE };
                    let late = timeout(grace, &mut talk).await;
                    Talked::Superseded { forgotten: newer.is_none(), late: matches!(late, Ok(Ok(_))) }
                }
            }
        };
        let frame = match talked {
            Talked::InTime(Ok(frame)) => frame,
            Talked::InTime(Err(failure)) => return End::Failed(failure),
            Talked::Superseded { forgotten: true, .. } => return End::Failed(forgotten()),
            Talked::Superseded { late, .. } => {
                link.proven |= late;
                // An answer that is missing is no fault of the peer's: the next request may connect at
                // once.
                if let Some(link) = self.link.take_if(|_| !late)
                    && !self.to.is_replica()
                {
                    self.rotation.pass_over(link.address);
                }
                return End::Superseded;
            }
        };
        let response = decode_response(api, version, frame, now_ms());
        if let Err(Unreachable::Malformed) = response {
            let reason = format!("malformed {} response (version {version})", api.name());
            return End::Failed(Failure::new(Unreachable::Malformed, reason));
        }
        link.proven = true;
        let rejection = match response {
            Err(Unreachable::TopLevel(error)) | Ok(Response::TopLevel(error)) => {
                Some(Failure::new(Unreachable::TopLevel(error), error))
            }
            _ => None,
        };
        self.shared.links.record(self.to, &outgoing.endpoint, rejection);
        if let Some(trouble) = self.trouble.take() {
            self.shared.denials.clear(self.to);
            let after = trouble.since.elapsed();
            info!(peer = %self.to, endpoint = %outgoing.endpoint, ?after, "peer is reachable again");
        }
        if let Err(Unreachable::TopLevel(error)) = response
            && self.warnings.admit(Warning::Failing).is_some()
        {
            let endpoint = &outgoing.endpoint;
            warn!(peer = %self.to, %endpoint, api = api.name(), %error, "peer rejected a request");
        }
        End::Answered(response)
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

/// The newest request, once it is newer than this one; none when the sender is gone.
async fn newer_than(newest: &mut Newest, number: u64) -> Option<Outgoing> {
    let is_newer = |value: &Option<Outgoing>| value.as_ref().is_some_and(|o| o.number > number);
    newest.wait_for(is_newer).await.ok()?.clone()
}

/// Ends when the newest request is for another endpoint, or the sender is gone.
async fn moved(newest: &mut Newest, endpoint: &Endpoint) -> End {
    let has_moved =
        |value: &Option<Outgoing>| value.as_ref().is_some_and(|o| o.endpoint != *endpoint);
    match newest.wait_for(has_moved).await {
        Ok(_) => End::Superseded,
        Err(_) => End::Failed(forgotten()),
    }
}

fn forgotten() -> Failure {
    Failure::new(Unreachable::Reset, "closed because there are too many peers")
}
