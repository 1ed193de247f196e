//! The follower's side of a stream: taking pushes, and acknowledging what is durable.

use crate::ids::{NodeId, Offset};
use crate::io::Message;
use crate::message::{ErrorCode, FetchOutcome, FetchResponse, Received};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

/// The acknowledgement state of a follower in an open stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Acknowledged {
    pub(crate) offset: Offset,
    /// The first push, or a heartbeat, has arrived since.
    pub(crate) is_due: bool,
}

impl Replica {
    /// Whether a Fetch to this destination may become a stream. Otherwise a push ends the Fetch.
    pub fn offers_stream(&self, to: NodeId) -> bool {
        matches!(&self.role, Role::Follower(role) if role.leader == to && role.download.is_none())
            && self.is_voter()
            && !self.has_guard(|_| true)
            && !self.is_shutting_down()
    }

    /// Whether a response in a stream does not continue the log. The leader chose it without
    /// knowing the log end, so only the response to a new Fetch can say what to do.
    pub(crate) fn is_gap(&self, response: &FetchResponse<Received>) -> bool {
        response.error == ErrorCode::NONE
            && !matches!(&response.outcome, FetchOutcome::Records(received)
                if received.batches.first().is_none_or(|batch| batch.base == self.log.end()))
    }

    /// Acknowledges new durable records. A heartbeat is acknowledged only while no write is
    /// pending, so that a stuck disk stops counting for check-quorum.
    pub(crate) fn send_acknowledgement(&mut self, cx: &mut Context<'_>) {
        let Role::Follower(role) = &self.role else { return };
        let (durable, is_idle) =
            (self.log.durable_end(), self.outbox.oldest_unfinished().is_none());
        let Some((id, last)) = self.outbox.stream(role.leader) else { return };
        if durable > last.offset || last.is_due && is_idle {
            *last = Acknowledged { offset: durable, is_due: false };
            if let Some(to) = self.leader_destination(role).filter(|to| self.offers_stream(to.id)) {
                // The open Fetch has already waited for the election state of this epoch.
                let request = self.fetch_request(self.log.durable_end_and_epoch());
                cx.output.messages.push(Message::Acknowledgement { to, id, request });
            }
        }
    }
}
