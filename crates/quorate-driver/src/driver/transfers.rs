//! Leadership transfers, from the request until the winner of the election is known.
//!
//! A follower forwards the program's request to its leader. Repeating a request is harmless: it
//! joins a transfer to the same voter, and succeeds at once if that voter leads.
//!
//! **A leadership transfer, from end to end.** This module forwards the request and reports the
//! winner. `driver/driver/handover.rs` first lets a service finish its work, as it does before a
//! shutdown. `core/transfer.rs` pauses appends, and resigns once the target has the whole log.
//! `driver/driver/lag.rs` starts a transfer when the leader's state machine lags;
//! `docs/protocol/lagging-leader.md` has the rules.

use std::mem::take;
use std::time::Duration;

use quorate_core::io::Reply;
use quorate_core::io::{CorrelationId, Input};
use quorate_core::message::Unreachable;
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::{Epoch, Instant, NodeId};
use quorate_rpc::extension::{
    ELECTION_WAIT, ExtensionRequest, ExtensionResponse, MAX_TRANSFER_TIMEOUT,
};

use super::{Driver, Replies, TARGET};
use crate::service::ReplyId;

/// The number of requests that can wait.
const MAX_REQUESTS: usize = 16;

type Outcome = Result<Transferred, TransferError>;

struct Transfer {
    origin: Origin,
    to: NodeId,
    /// The time by which the target must have caught up.
    deadline: Instant,
    /// The time until which the transfer waits for the service's unfinished work.
    start_by: Instant,
    /// Whether a leader may have received the request without responding.
    is_in_doubt: bool,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Local(ReplyId),
    Remote(ReplyId),
    /// This leader's state machine lags.
    Lag,
    /// This leader is outside the preferred zone.
    Zone,
}

enum Stage {
    /// Waits for a leader, or for the end of a backoff.
    Queued {
        retry_at: Option<Instant>,
    },
    /// This replica carries it out.
    Leading {
        epoch: Epoch,
    },
    /// This replica has stopped leading `epoch`.
    Electing {
        epoch: Epoch,
        until: Instant,
    },
    /// The leader of `epoch` has the request.
    Forwarded {
        call: CorrelationId,
        epoch: Epoch,
        until: Instant,
    },
    Done(Outcome),
}

#[derive(Default)]
pub(super) struct Transfers(Vec<Transfer>);

impl Transfers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this replica is carrying out a transfer.
    pub(super) fn is_leading_one(&self) -> bool {
        self.0.iter().any(|transfer| matches!(transfer.stage, Stage::Leading { .. }))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadline = |transfer: &Transfer| match transfer.stage {
            Stage::Queued { retry_at } => retry_at.into_iter().chain([transfer.deadline]).min(),
            Stage::Electing { until, .. } | Stage::Forwarded { until, .. } => Some(until),
            Stage::Leading { .. } | Stage::Done(_) => None,
        };
        self.0.iter().filter_map(deadline).min()
    }
}

impl<R: Replies> Driver<R> {
    /// Begins a leadership transfer to `to`, which has `timeout` to catch up. It ends in one of the
    /// [`transfer_results`](super::Actions::transfer_results).
    pub fn on_transfer(&mut self, now: Instant, id: ReplyId, to: NodeId, timeout: Duration) {
        self.queue_transfer(now, Origin::Local(id), to, timeout);
    }

    pub(super) fn on_remote_transfer(
        &mut self,
        now: Instant,
        id: ReplyId,
        to: NodeId,
        timeout: Duration,
    ) {
        self.queue_transfer(now, Origin::Remote(id), to, timeout);
    }

    pub(super) fn transfer_for_lag(&mut self, now: Instant, to: NodeId, timeout: Duration) {
        self.queue_transfer(now, Origin::Lag, to, timeout);
    }

    pub(super) fn transfer_for_zone(&mut self, now: Instant, to: NodeId, timeout: Duration) {
        self.queue_transfer(now, Origin::Zone, to, timeout);
    }

    fn queue_transfer(&mut self, now: Instant, origin: Origin, to: NodeId, timeout: Duration) {
        let timeout = timeout.min(MAX_TRANSFER_TIMEOUT);
        let wait = match origin {
            // The service runs on the thread that lags, so it would not finish its work in time.
            Origin::Lag => Duration::ZERO,
            // The target keeps at least half of the time to catch up.
            _ => self.handover.timeout.min(timeout / 2),
        };
        let (deadline, start_by) = (now + timeout, now + wait);
        let stage = Stage::Queued { retry_at: None };
        let transfer = Transfer { origin, to, deadline, start_by, is_in_doubt: false, stage };
        if self.transfers.0.len() >= MAX_REQUESTS {
            return self.finish_transfer(&transfer, Err(TransferError::Busy));
        }
        self.transfers.0.push(transfer);
    }

    pub(super) fn on_transfer_response(
        &mut self,
        now: Instant,
        id: CorrelationId,
        response: &Result<ExtensionResponse, Unreachable>,
    ) {
        let is_awaited =
            |it: &&mut Transfer| matches!(it.stage, Stage::Forwarded { call, .. } if call == id);
        let Some(transfer) = self.transfers.0.iter_mut().find(is_awaited) else { return };
        let retry = Stage::Queued { retry_at: Some(now + self.calls.retry_backoff) };
        transfer.stage = match response {
            Ok(ExtensionResponse::TransferLeader(Err(TransferError::NoLeader)))
            | Err(Unreachable::Refused) => retry,
            Ok(ExtensionResponse::TransferLeader(outcome)) => Stage::Done(outcome.clone()),
            Err(Unreachable::UnsupportedVersion) => Stage::Done(Err(TransferError::Unsupported)),
            _ => {
                transfer.is_in_doubt = true;
                retry
            }
        };
    }

    pub(super) fn run_transfers(&mut self, now: Instant) {
        if self.transfers.0.is_empty() {
            return;
        }
        let mut transfers = take(&mut self.transfers.0);
        // Starting a transfer clears the failure of the previous one, so that is read first.
        transfers.iter_mut().for_each(|transfer| self.watch_transfer(now, transfer));
        for index in 0..transfers.len() {
            // There is one connection for these requests.
            let is_connection_free =
                !transfers.iter().any(|it| matches!(it.stage, Stage::Forwarded { .. }));
            self.start_transfer(now, &mut transfers[index], is_connection_free);
            self.watch_transfer(now, &mut transfers[index]);
        }
        for transfer in transfers {
            match &transfer.stage {
                Stage::Done(outcome) => self.finish_transfer(&transfer, outcome.clone()),
                _ => self.transfers.0.push(transfer),
            }
        }
    }

    fn start_transfer(&mut self, now: Instant, transfer: &mut Transfer, is_connection_free: bool) {
        let Stage::Queued { retry_at } = &mut transfer.stage else { return };
        retry_at.take_if(|at| *at <= now);
        let may_forward = is_connection_free && retry_at.is_none();
        let (to, timeout) = (transfer.to, transfer.deadline.since(now));
        let epoch = self.replica.epoch_and_leader().0;
        let is_leader = self.replica.leading_epoch().is_some();
        let is_local = matches!(transfer.origin, Origin::Local(_));
        let wait = timeout + ELECTION_WAIT + self.calls.request_timeout;
        transfer.stage = if is_leader && to == self.replica.id() {
            Stage::Done(Ok(Transferred::new(to, epoch)))
        } else if self.is_service_busy() && now < transfer.start_by {
            Stage::Queued { retry_at: Some(transfer.start_by) }
        } else if is_leader {
            match self.step(now, Input::BeginTransfer { to, timeout }) {
                Reply::TransferRefused(error) => Stage::Done(Err(error)),
                _ => {
                    self.warn_of_unfinished_work();
                    tracing::info!(target: TARGET, %to, %epoch, "transferring the leadership");
                    Stage::Leading { epoch }
                }
            }
        } else if !is_local || timeout.is_zero() {
            Stage::Done(Err(if transfer.is_in_doubt {
                TransferError::Unknown
            } else if !is_local || is_connection_free {
                TransferError::NoLeader
            } else {
                TransferError::Busy
            }))
        } else if may_forward
            && let Some(call) =
                self.call_extension(ExtensionRequest::TransferLeader { to, timeout }, wait)
        {
            Stage::Forwarded { call, epoch, until: now + wait }
        } else {
            return;
        };
    }

    /// Moves a transfer on according to the replica's state.
    fn watch_transfer(&self, now: Instant, transfer: &mut Transfer) {
        let (epoch, leader) = self.replica.epoch_and_leader();
        let winner = |after: Epoch| leader.filter(|_| epoch > after);
        let success = Stage::Done(Ok(Transferred::new(transfer.to, epoch)));
        if let Stage::Leading { epoch: led } = transfer.stage {
            if self.replica.leading_epoch() != Some(led) {
                transfer.stage = Stage::Electing { epoch: led, until: now + ELECTION_WAIT };
            } else if let Some(error) = self.replica.transfer_failure() {
                tracing::warn!(target: TARGET, to = %transfer.to, %error, "the transfer failed");
                transfer.stage = Stage::Done(Err(error.clone()));
            }
        }
        transfer.stage = match transfer.stage {
            Stage::Electing { epoch: old, .. } | Stage::Forwarded { epoch: old, .. }
                if winner(old) == Some(transfer.to) =>
            {
                success
            }
            Stage::Electing { epoch: old, until } => match winner(old) {
                Some(leader) => Stage::Done(Err(TransferError::OtherLeader { leader, epoch })),
                None if until <= now => Stage::Done(Err(TransferError::Unknown)),
                None => return,
            },
            // The old leader has a moment to report its result. Then the new one gets the request.
            Stage::Forwarded { call, epoch: old, until } if winner(old).is_some() => {
                if now < until {
                    let until = until.min(now + self.calls.request_timeout);
                    Stage::Forwarded { call, epoch: old, until }
                } else {
                    transfer.is_in_doubt = true;
                    Stage::Queued { retry_at: Some(now + self.calls.retry_backoff) }
                }
            }
            Stage::Forwarded { until, .. } if until <= now => {
                Stage::Done(Err(TransferError::Unknown))
            }
            _ => return,
        };
    }

    fn finish_transfer(&mut self, transfer: &Transfer, outcome: Outcome) {
        match transfer.origin {
            Origin::Local(id) => self.actions.transfer_results.push((id, outcome)),
            Origin::Remote(id) => {
                let response = ExtensionResponse::TransferLeader(outcome);
                self.actions.extension_responses.push((id, response));
            }
            // These try again for as long as this replica leads and their reason lasts.
            Origin::Lag | Origin::Zone => {}
        }
    }

    pub(super) fn stop_transfers(&mut self) {
        for transfer in take(&mut self.transfers.0) {
            self.finish_transfer(&transfer, Err(TransferError::Stopped));
        }
    }
}
