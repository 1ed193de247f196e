//! The channels and connections of linearizable reads and leadership transfers.

use std::collections::HashMap;
use std::time::Duration;

use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Instant, NodeId, Offset};
use quorate_driver::driver::{Actions, Driver, ReadError, ReadKind};
use quorate_driver::service::ReplyId;
use quorate_network::{ExtensionCalls, ExtensionResult, ServiceRoute};
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use tokio::sync::{mpsc, oneshot, watch};

use super::driver::Channels;

/// The number of calls that wait for the driver. Further callers wait for capacity.
const MAX_WAITING_CALLS: usize = 4096;

type ReadReply = oneshot::Sender<Result<Offset, ReadError>>;
type TransferReply = oneshot::Sender<Result<Transferred, TransferError>>;

/// A call of the handle. These have their own channel, so that a read never waits behind appends.
pub(crate) enum Call {
    Read(ReadKind, ReadReply),
    Transfer { to: NodeId, timeout: Duration, reply: TransferReply },
}

#[expect(clippy::large_enum_variant, reason = "a Box would cost each read an allocation")]
pub(crate) enum LinkInput {
    Call(Call),
    Request(ExtensionRequest, oneshot::Sender<ExtensionResponse>),
    Result(ExtensionResult),
    /// The applier has advanced.
    Applied,
}

/// The ends of the link's channels that the handle and the apply thread write to.
pub(crate) struct LinkChannels {
    pub(crate) calls: mpsc::Receiver<Call>,
    pub(crate) applied: watch::Sender<Offset>,
}

impl LinkChannels {
    /// Also returns the handle's ends.
    pub(crate) fn new() -> (LinkChannels, mpsc::Sender<Call>, watch::Receiver<Offset>) {
        let (sender, calls) = mpsc::channel(MAX_WAITING_CALLS);
        let (applied, receiver) = watch::channel(Offset::ZERO);
        (LinkChannels { calls, applied }, sender, receiver)
    }
}

/// The driver thread's end. The driver bounds the replies, and the connection limit the requests.
pub(crate) struct ExtensionLink {
    calls: mpsc::Receiver<Call>,
    requests: mpsc::UnboundedReceiver<LinkInput>,
    leader: ExtensionCalls,
    results: mpsc::Receiver<ExtensionResult>,
    applied: watch::Receiver<Offset>,
    last_id: u64,
    reads: HashMap<ReplyId, ReadReply>,
    transfers: HashMap<ReplyId, TransferReply>,
    responses: HashMap<ReplyId, oneshot::Sender<ExtensionResponse>>,
}

/// Adds the extension APIs to a route, and returns their requests.
pub(crate) fn serve(route: ServiceRoute) -> (ServiceRoute, mpsc::UnboundedReceiver<LinkInput>) {
    let (inbox, requests) = mpsc::unbounded_channel();
    let deliver = move |request, reply| drop(inbox.send(LinkInput::Request(request, reply)));
    (route.with_extensions(deliver), requests)
}

impl ExtensionLink {
    pub(crate) fn new(
        calls: mpsc::Receiver<Call>,
        requests: mpsc::UnboundedReceiver<LinkInput>,
        (leader, results): (ExtensionCalls, mpsc::Receiver<ExtensionResult>),
        applied: watch::Receiver<Offset>,
    ) -> ExtensionLink {
        ExtensionLink {
            calls,
            requests,
            leader,
            results,
            applied,
            last_id: 0,
            reads: HashMap::new(),
            transfers: HashMap::new(),
            responses: HashMap::new(),
        }
    }

    /// Waits for an input. May be cancelled.
    pub(crate) async fn next(&mut self, waits_for_applier: bool) -> LinkInput {
        tokio::select! {
            biased;
            Some(result) = self.results.recv() => LinkInput::Result(result),
            Some(request) = self.requests.recv() => request,
            Some(call) = self.calls.recv() => LinkInput::Call(call),
            Ok(()) = self.applied.changed(), if waits_for_applier => LinkInput::Applied,
            else => std::future::pending().await,
        }
    }

    pub(crate) fn try_next(&mut self) -> Option<LinkInput> {
        (self.results.try_recv().map(LinkInput::Result))
            .or_else(|_| self.requests.try_recv())
            .or_else(|_| self.calls.try_recv().map(LinkInput::Call))
            .ok()
    }

    /// The applier's position.
    pub(crate) fn applied(&mut self) -> Offset {
        *self.applied.borrow_and_update()
    }

    /// Like [`applied`](Self::applied), but a change still wakes the driver.
    pub(crate) fn peek_applied(&self) -> Offset {
        *self.applied.borrow()
    }

    pub(crate) fn pass_in(
        &mut self,
        now: Instant,
        input: LinkInput,
        driver: &mut Driver<Channels>,
    ) {
        self.last_id += 1;
        let id = ReplyId::new(self.last_id);
        match input {
            LinkInput::Call(Call::Read(kind, reply)) => {
                self.reads.insert(id, reply);
                driver.on_linearizable_read(now, id, kind);
            }
            LinkInput::Call(Call::Transfer { to, timeout, reply }) => {
                self.transfers.insert(id, reply);
                driver.on_transfer(now, id, to, timeout);
            }
            LinkInput::Request(request, reply) => {
                self.responses.insert(id, reply);
                driver.on_extension_request(now, id, request);
            }
            LinkInput::Result((id, result)) => driver.on_extension_response(now, id, result),
            LinkInput::Applied => {}
        }
    }

    pub(crate) fn dispatch(&mut self, actions: &mut Actions<Channels>) {
        for (endpoint, id, request, timeout) in actions.extension_requests.drain(..) {
            self.leader.send(endpoint, id, request, timeout);
        }
        send_all(&mut actions.extension_responses, &mut self.responses);
        send_all(&mut actions.read_results, &mut self.reads);
        send_all(&mut actions.transfer_results, &mut self.transfers);
    }
}

fn send_all<T>(
    results: &mut Vec<(ReplyId, T)>,
    replies: &mut HashMap<ReplyId, oneshot::Sender<T>>,
) {
    for (id, result) in results.drain(..) {
        if let Some(reply) = replies.remove(&id) {
            let _ = reply.send(result);
        }
    }
}
