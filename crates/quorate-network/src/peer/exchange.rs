//! One request and its response, on an open connection. `fetch.rs` has the part for streams.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::{Request, Response, Unreachable};
use quorate_core::read::MAX_IN_FLIGHT;
use quorate_rpc::client::{Origin, decode_response, encode_request};
use quorate_rpc::{ApiKey, api_of};
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::{End, Link, Outgoing, Overlapping, Peer, Warning, forgotten, wait_for};
use crate::clock::now_ms;
use crate::connection::Failure;
use crate::peers::PeersConfig;

/// How long the answer to a request that nobody waits for any more may take before the connection is
/// given up. A Fetch may be held on purpose; everything else is answered at once, and a new connection
/// costs three round trips.
const FETCH_GRACE: Duration = Duration::from_millis(20);
const GRACE: Duration = Duration::from_millis(250);

/// A request on its connection.
#[derive(Clone, Copy)]
pub(super) struct Exchange<'a> {
    pub(super) outgoing: &'a Outgoing,
    pub(super) api: ApiKey,
    pub(super) version: i16,
    pub(super) correlation: i32,
    pub(super) deadline: Instant,
}

impl Peer {
    /// Sends the request, unless it is in flight already, and receives the next response.
    pub(super) async fn exchange(&mut self, outgoing: &Outgoing, deadline: Instant) -> End {
        let Some(mut link) = self.link.take() else { return End::Superseded };
        let (end, is_usable) = self.exchange_on(&mut link, outgoing, deadline).await;
        // A missing response is no fault of the peer's: the next request may connect at once.
        if !is_usable && !self.to.is_replica() {
            self.rotation.pass_over(link.address);
        }
        self.link = is_usable.then_some(link);
        end
    }

    /// Also returns false if a response that nobody waits for is still outstanding.
    async fn exchange_on(
        &mut self,
        link: &mut Link,
        outgoing: &Outgoing,
        deadline: Instant,
    ) -> (End, bool) {
        let sent = link.overlapping.pop_front();
        if sent.is_none() && self.newest.borrow().as_ref().is_some_and(|it| it.replaces(outgoing)) {
            return (End::Superseded, true);
        }
        let unsupported = (End::Answered(Err(Unreachable::UnsupportedVersion)), true);
        let api = api_of(&outgoing.request);
        let Some(version) = link.connection.versions.choose(api) else { return unsupported };
        let deadline = sent.as_ref().map_or(deadline, |it| it.deadline);
        let in_flight = sent.map(|it| it.correlation).or(link.stream);
        let correlation = in_flight.unwrap_or_else(|| link.connection.correlation());
        let exchange = Exchange { outgoing, api, version, correlation, deadline };
        let unsent = match in_flight.is_none().then(|| self.encode(&outgoing.request, exchange)) {
            Some(None) => return unsupported,
            unsent => unsent.flatten(),
        };
        let mut newest = self.newest.clone();
        let (frame, replaced) = {
            let mut talk = pin!(async {
                match api {
                    ApiKey::Fetch => self.fetch(link, exchange, unsent).await,
                    _ => self.call(link, exchange, unsent).await,
                }
            });
            tokio::select! {
                biased;
                frame = &mut talk => (frame, None),
                newer = wait_for(&mut newest, |it| it.replaces(outgoing)) => {
                    let until = Instant::now() + if api == ApiKey::Fetch { FETCH_GRACE } else { GRACE };
                    let late = timeout_at(until, &mut talk).await.ok().filter(|_| newer.is_some());
                    (late.unwrap_or_else(|| Err(forgotten())), newer.map(|_| until))
                }
            }
        };
        frame.iter().for_each(|frame| self.shared.traffic.on_received(frame));
        match (frame, replaced) {
            (Ok(frame), None) => (self.on_response(link, exchange, frame), true),
            (Err(failure), None) => (End::Failed(failure), true),
            (Ok(_), Some(until)) => {
                link.proven = true;
                (End::Superseded, matches!(timeout_at(until, link.drain()).await, Ok(Ok(()))))
            }
            (Err(_), Some(_)) => (End::Superseded, false),
        }
    }

    /// Receives the one response to a request, and meanwhile sends the requests that overlap it.
    async fn call(
        &mut self,
        link: &mut Link,
        exchange: Exchange<'_>,
        mut unsent: Option<Vec<Bytes>>,
    ) -> Result<Bytes, Failure> {
        let Exchange { outgoing: first, correlation, deadline, .. } = exchange;
        loop {
            self.write(link, exchange, unsent.take()).await?;
            let latest = link.overlapping.back().map_or(first.number, |it| it.outgoing.number);
            let is_next = |it: &Outgoing| it.number > latest && it.overlaps(first);
            // A SASL session is renewed only with nothing in flight.
            let has_capacity = exchange.api == ApiKey::BeginQuorumEpoch
                && link.overlapping.len() + 1 < MAX_IN_FLIGHT
                && !link.connection.must_renew();
            let outgoing = tokio::select! {
                biased;
                Some(next) = wait_for(&mut self.newest, is_next), if has_capacity => next,
                frame = timeout_at(deadline, link.connection.read(correlation)) => {
                    return frame.map_err(|_| self.timed_out(exchange))?;
                }
            };
            let correlation = link.connection.correlation();
            let deadline = Instant::now() + self.settings.config.request_timeout;
            unsent = self.encode(&outgoing.request, Exchange { correlation, ..exchange });
            link.overlapping.push_back(Overlapping { outgoing, correlation, deadline });
        }
    }

    /// Returns `None` if the peer's version cannot express the request.
    pub(super) fn encode(&self, request: &Request, exchange: Exchange<'_>) -> Option<Vec<Bytes>> {
        let PeersConfig { client_id, cluster_id, .. } = &self.settings.config;
        let (request, origin) = (self.transfer.limit(request), Origin { client_id, cluster_id });
        encode_request(&request, exchange.version, exchange.correlation, &origin).ok()
    }

    pub(super) async fn write(
        &self,
        link: &mut Link,
        exchange: Exchange<'_>,
        frame: Option<Vec<Bytes>>,
    ) -> Result<(), Failure> {
        let Some(frame) = frame else { return Ok(()) };
        let written = timeout_at(exchange.deadline, link.connection.write(&frame)).await;
        written.map_err(|_| self.timed_out(exchange))??;
        self.shared.traffic.on_sent(&frame);
        Ok(())
    }

    fn timed_out(&self, exchange: Exchange<'_>) -> Failure {
        Failure::timed_out(exchange.api.name(), self.settings.config.request_timeout)
    }

    fn on_response(&mut self, link: &mut Link, exchange: Exchange<'_>, frame: Bytes) -> End {
        let Exchange { outgoing, api, version, .. } = exchange;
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
}

impl Link {
    /// Discards the responses to the overlapping requests.
    async fn drain(&mut self) -> Result<(), Failure> {
        while let Some(sent) = self.overlapping.pop_front() {
            self.connection.read(sent.correlation).await?;
        }
        Ok(())
    }
}
