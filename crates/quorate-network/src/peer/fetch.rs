//! The responses to a Fetch, which can be large, and can form a stream.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::Request;
use quorate_rpc::stream::{Mark, is_push, mark_request};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::exchange::Exchange;
use super::{Link, Peer, Warning};
use crate::connection::Failure;

impl Peer {
    /// Receives the next push or the final response, and meanwhile sends the acknowledgements.
    pub(super) async fn fetch(
        &mut self,
        link: &mut Link,
        exchange: Exchange<'_>,
        mut unsent: Option<Vec<Bytes>>,
    ) -> Result<Bytes, Failure> {
        let Exchange { outgoing, api, correlation, deadline, .. } = exchange;
        let is_offer = outgoing.offers_stream && link.connection.versions.has_streams();
        if let Some(frame) = unsent.as_mut().filter(|_| is_offer) {
            mark_request(frame, Mark::Offer);
        }
        let (timeout, mut began) = (self.settings.config.request_timeout, None);
        let frame = loop {
            self.write(link, exchange, unsent).await?;
            let mut on_progress = |received_bytes: usize, elapsed: Duration| {
                self.shared.progress.send_replace(Some(outgoing.id));
                if elapsed > timeout && self.warnings.admit(Warning::Slow).is_some() {
                    warn!(
                        peer = %self.to, endpoint = %outgoing.endpoint, received_bytes, ?elapsed,
                        "slow link: a Fetch response is taking longer than the request timeout",
                    );
                }
            };
            let connection = &mut link.connection;
            let receive = async {
                let timed_out = |_| Failure::timed_out(api.name(), timeout);
                timeout_at(deadline, connection.wait()).await.map_err(timed_out)??;
                let began = *began.get_or_insert_with(Instant::now);
                self.transfer
                    .receive(connection, correlation, began, deadline, &mut on_progress)
                    .await
            };
            tokio::select! {
                biased;
                Ok(()) = self.acknowledgements.changed(), if is_offer => {}
                frame = receive => break frame?,
            }
            unsent = self.acknowledgement(link, exchange);
        };
        link.stream = (is_offer && is_push(&frame)).then_some(correlation);
        Ok(frame)
    }

    /// Encodes the latest acknowledgement, if it belongs to this Fetch.
    fn acknowledgement(&mut self, link: &Link, exchange: Exchange<'_>) -> Option<Vec<Bytes>> {
        let latest = self.acknowledgements.borrow_and_update().clone();
        let (_, mut fetch) = latest.filter(|(id, _)| *id == exchange.outgoing.id)?;
        // This ends the stream, so that the SASL session can be renewed.
        if link.connection.must_renew() {
            fetch.max_wait_ms = 0;
        }
        let mut frame = self.encode(&Request::Fetch(fetch), exchange)?;
        mark_request(&mut frame, Mark::Acknowledgement);
        Some(frame)
    }
}
