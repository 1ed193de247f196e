//! Transferring the leadership to a chosen voter.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::message::ErrorCode;
use quorate_core::transfer::{TransferError, Transferred};
use quorate_core::wording::term;
use quorate_rpc::extension::{
    ELECTION_WAIT, ExtensionRequest, ExtensionResponse, MAX_TRANSFER_TIMEOUT,
};

use crate::connection::READ_TIMEOUT;
use crate::watch::Watch;
use crate::{Admin, Connection, Endpoint, Error, ErrorKind, Result};

/// The way to replace a leader that cannot transfer its leadership.
pub(crate) const RESTART_LEADER: &str = "if `quorate quorum describe` shows that the quorum tolerates \
    a failure, restart it; if a Quorate voter is elected, run this command again";

/// The time that a target has to catch up, even if the operation makes only one attempt.
const MIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of [`Admin::transfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transfer {
    /// The leader when the call began. It equals `leader` if nothing had to be done.
    pub previous_leader: i32,
    /// The target, which now leads.
    pub leader: i32,
    /// Its epoch.
    pub epoch: i32,
}

impl Admin {
    /// Makes the voter `to` the leader. It can be a Java controller, but the current leader cannot.
    ///
    /// # Errors
    /// [`ErrorKind::TimedOut`] if the target is down or behind, and the leader stays.
    /// [`ErrorKind::Rejected`] if `to` is not a voter, or another voter won the election.
    /// [`ErrorKind::Unsupported`] under a Java leader.
    pub async fn transfer(&self, to: i32) -> Result<Transfer> {
        let mut watch = Watch::new(self);
        let mut first_leader = None;
        loop {
            let description = watch.poll().await?.description;
            let (leader, epoch) =
                (description.partition.leader_id, description.partition.leader_epoch);
            let previous_leader = *first_leader.get_or_insert(leader);
            if leader == to {
                return Ok(Transfer { previous_leader, leader, epoch });
            }
            if description.voter(to).is_none() {
                let voters = description.voters();
                return Err(ErrorKind::Rejected
                    .error(format!("node {to} is not a voter (current voters: {voters})"))
                    .next(format!("choose a voter, or run `quorate quorum add {to}` first")));
            }
            let retry = match self.request_transfer(&description.endpoint, to).await {
                Ok(Ok(Transferred { leader, epoch, .. })) => {
                    return Ok(Transfer { previous_leader, leader: leader.0, epoch: epoch.0 });
                }
                Ok(Err(error @ (TransferError::NoLeader | TransferError::Busy))) => {
                    explain(&error, leader, to)
                }
                Ok(Err(error)) => return Err(explain(&error, leader, to)),
                Err(error) if error.kind() == ErrorKind::Unsupported => {
                    return Err(explain(&TransferError::Unsupported, leader, to));
                }
                Err(error) if error.kind() == ErrorKind::Denied => return Err(error),
                Err(error) => ErrorKind::OutcomeUnknown
                    .error(format!("leader {leader} did not respond to the transfer: {error}"))
                    .next("it is safe to retry"),
            };
            watch.wait(retry).await?;
        }
    }

    async fn request_transfer(
        &self,
        leader: &Endpoint,
        to: i32,
    ) -> Result<std::result::Result<Transferred, TransferError>> {
        let timeout = self.timeout.clamp(MIN_TIMEOUT, MAX_TRANSFER_TIMEOUT);
        let wait = timeout + ELECTION_WAIT + READ_TIMEOUT;
        let mut connection = Connection::open(&self.connector, leader, wait).await?;
        let request = ExtensionRequest::TransferLeader { to: NodeId(to), timeout };
        match connection.send_extension(&request).await? {
            ExtensionResponse::TransferLeader(result) => Ok(result),
            _ => Err(ErrorKind::Protocol.error(format!("{leader} responded to another API"))),
        }
    }
}

fn explain(error: &TransferError, leader: i32, to: i32) -> Error {
    const DESCRIBE: &str = "check the voters with `quorate quorum describe`, then retry";
    let (kind, message, next_step) = match error {
        TransferError::NoLeader => {
            (ErrorKind::NoLeader, format!("node {leader} is no longer the leader"), DESCRIBE)
        }
        TransferError::Busy => (
            ErrorKind::TimedOut,
            format!("leader {leader} is busy with another transfer or a voter change"),
            term(
                "retry after it, or stop a reassignment with `quorate quorum reassign --cancel`",
                "retry after it, or call `Admin::cancel_reassignment`",
            ),
        ),
        TransferError::NotResponding => (
            ErrorKind::TimedOut,
            format!(
                "node {to} or a majority of the voters does not respond; node {leader} is still \
                 the leader"
            ),
            DESCRIBE,
        ),
        TransferError::NotCaughtUp { lag } => (
            ErrorKind::TimedOut,
            format!("node {to} is {lag} records behind; node {leader} is still the leader"),
            term("retry once it has caught up, or raise --timeout", "retry once it has caught up"),
        ),
        TransferError::OtherLeader { leader: winner, epoch } => (
            ErrorKind::Rejected,
            format!("node {to} did not win the election; node {winner} leads epoch {epoch}"),
            DESCRIBE,
        ),
        TransferError::Unknown | TransferError::Stopped => (
            ErrorKind::OutcomeUnknown,
            format!("node {leader} may have resigned, but no new leader is known yet"),
            DESCRIBE,
        ),
        TransferError::Unsupported => (
            ErrorKind::Unsupported,
            format!(
                "leader {leader} is a Java controller or an older release, and cannot transfer \
                 its leadership"
            ),
            RESTART_LEADER,
        ),
        TransferError::Rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => (
            ErrorKind::Denied,
            format!("leader {leader} denied the transfer: CLUSTER_AUTHORIZATION_FAILED"),
            "use a principal that has ALTER on the cluster",
        ),
        other => (ErrorKind::Rejected, format!("cannot transfer to node {to}: {other}"), DESCRIBE),
    };
    kind.error(message).next(next_step)
}
