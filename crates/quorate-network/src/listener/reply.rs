//! The way from the replica back to a connection: one response, or a stream of pushes before it.

use bytes::Bytes;
use quorate_core::message::{LogRange, Response};
use quorate_rpc::stream::Mark;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::frame::{Budget, OWN_BUFFER};

/// The pushes that can wait on one listener, each counted as at least [`OWN_BUFFER`]. The largest
/// windows of ten followers fit.
pub(super) const MAX_QUEUED_BYTES: usize = 256 << 20;

/// The destination of one response. Dropping it closes the connection.
#[derive(Debug)]
pub struct Reply(Destination);

#[derive(Debug)]
enum Destination {
    Once(oneshot::Sender<Answer>),
    Stream { queue: mpsc::UnboundedSender<Answer>, budget: Budget, is_push: bool },
    Acknowledgement,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) response: Response<LogRange>,
    pub(super) records: Vec<Bytes>,
    /// For a push, its share of the queue.
    pub(super) push: Option<OwnedSemaphorePermit>,
}

impl Reply {
    pub(super) const ACKNOWLEDGEMENT: Reply = Reply(Destination::Acknowledgement);

    pub(super) fn once() -> (Reply, oneshot::Receiver<Answer>) {
        let (sender, receiver) = oneshot::channel();
        (Reply(Destination::Once(sender)), receiver)
    }

    pub(super) fn stream(budget: Budget) -> (Reply, mpsc::UnboundedReceiver<Answer>) {
        let (queue, receiver) = mpsc::unbounded_channel();
        (Reply(Destination::Stream { queue, budget, is_push: false }), receiver)
    }

    /// Sends the response. For Fetch, `records` holds the whole batches of its range, in order.
    /// Does nothing if the client has disconnected.
    pub fn send(self, response: Response<LogRange>, records: Vec<Bytes>) {
        let mut answer = Answer { response, records, push: None };
        match self.0 {
            Destination::Once(sender) => drop(sender.send(answer)),
            Destination::Stream { queue, budget, is_push } => {
                if is_push {
                    let bytes = answer.records.iter().map(Bytes::len).sum();
                    // The follower notices a dropped push as a gap.
                    let Some(share) = budget.try_take(OWN_BUFFER.max(bytes)) else { return };
                    answer.push = Some(share);
                }
                drop(queue.send(answer));
            }
            Destination::Acknowledgement => {}
        }
    }

    /// Whether the client has disconnected.
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            Destination::Once(sender) => sender.is_closed(),
            Destination::Stream { queue, .. } => queue.is_closed(),
            Destination::Acknowledgement => true,
        }
    }

    /// The part that the request plays in a stream.
    pub fn mark(&self) -> Option<Mark> {
        match self.0 {
            Destination::Once(_) => None,
            Destination::Stream { .. } => Some(Mark::Offer),
            Destination::Acknowledgement => Some(Mark::Acknowledgement),
        }
    }

    /// The destination of one push, if the request offers a stream.
    pub fn for_push(&self) -> Option<Reply> {
        let Destination::Stream { queue, budget, .. } = &self.0 else { return None };
        let (queue, budget) = (queue.clone(), budget.clone());
        Some(Reply(Destination::Stream { queue, budget, is_push: true }))
    }
}
