//! Adding or removing one voter with AddRaftVoter and RemoveRaftVoter (KIP-853).
//!
//! Retries are safe: both requests name the directory, and the checks run before each attempt.

mod checks;
mod joining;
mod listeners;

use quorate_core::message::ErrorCode;
use quorate_core::wording::term;
use quorate_rpc::server::FORCED_CLIENT_ID;
use quorate_wire::Uuid;
use quorate_wire::message::{AddRaftVoterRequest, Listener, RemoveRaftVoterRequest};

use self::checks::Verdict;
use self::joining::Joining;
use crate::connection::{CLIENT_ID, WRITE_TIMEOUT};
use crate::error::printable;
use crate::quorum::Quorum;
use crate::watch::{CommitCheck, Watch, pause};
use crate::{Admin, Connection, Error, ErrorKind, Result, Voters};

/// How often to look for the listeners of a new voter, which may be about to register.
const LISTENER_ATTEMPTS: usize = 10;

/// A request to add or remove one voter.
#[derive(Clone, Debug)]
pub struct VoterChange {
    is_addition: bool,
    id: i32,
    directory: Option<Uuid>,
    listener: Option<Listener>,
    force: bool,
    allows_absent: bool,
}

/// The effect of a [`VoterChange`] on the current quorum.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Proposal {
    /// True to add the voter, false to remove it.
    pub is_addition: bool,
    /// The node id.
    pub id: i32,
    /// The node's directory id.
    pub directory: Uuid,
    /// The listeners of a new voter.
    pub listeners: Vec<Listener>,
    /// The voters before the change.
    pub before: Voters,
    /// The voters after the change.
    pub after: Voters,
    /// Consequences that an operator should know about.
    pub notes: Vec<String>,
    /// The safety checks that [`VoterChange::force`] overrode.
    pub warnings: Vec<String>,
}

/// A voter change that has passed its checks and has not been sent yet.
#[derive(Debug)]
pub struct VoterPlan {
    change: VoterChange,
    proposal: Proposal,
    watch: Watch,
}

impl Admin {
    /// Plans a voter change, runs it and waits for its commit.
    pub async fn change_voter(&self, change: VoterChange) -> Result<()> {
        self.plan_voter_change(change).await?.run().await
    }

    /// Waits until a voter change is possible and checks that it is safe. Changes nothing.
    pub async fn plan_voter_change(&self, change: VoterChange) -> Result<VoterPlan> {
        let mut watch = Watch::new(self);
        let proposal = change.propose(&mut watch).await?;
        Ok(VoterPlan { change, proposal, watch })
    }
}

impl VoterPlan {
    /// Returns what [`VoterPlan::run`] will do.
    pub fn proposal(&self) -> &Proposal {
        &self.proposal
    }

    /// Sends the change and waits for its commit. The timeout counts from the start of planning,
    /// or from the last progress of a new voter's download or catch-up.
    ///
    /// # Errors
    /// [`ErrorKind::OutcomeUnknown`] means that the change may still be committed.
    pub async fn run(mut self) -> Result<()> {
        self.change.commit(&self.proposal, &mut self.watch).await
    }
}

impl VoterChange {
    /// Makes a running observer a voter. The timeout restarts while the node advances in its
    /// snapshot download, or gains on the leader's log.
    pub fn add(id: i32) -> VoterChange {
        VoterChange {
            is_addition: true,
            id,
            directory: None,
            listener: None,
            force: false,
            allows_absent: false,
        }
    }

    /// Removes a voter, which may be down or may be the leader.
    pub fn remove(id: i32) -> VoterChange {
        VoterChange { is_addition: false, ..VoterChange::add(id) }
    }

    /// Lets a removal succeed if the node is no voter, so that it can be repeated.
    #[must_use]
    pub fn allow_absent(self) -> VoterChange {
        VoterChange { allows_absent: true, ..self }
    }

    /// Requires the node to have this directory id. By default the leader supplies it.
    #[must_use]
    pub fn directory(self, directory: Option<Uuid>) -> VoterChange {
        VoterChange { directory, ..self }
    }

    /// Sets a new voter's listener. An empty name stands for the name that the other voters use.
    #[must_use]
    pub fn listener(self, listener: Option<Listener>) -> VoterChange {
        VoterChange { listener, ..self }
    }

    /// Turns [`ErrorKind::Unsafe`] errors into [`Proposal::warnings`]. This can stop the quorum.
    #[must_use]
    pub fn force(self, force: bool) -> VoterChange {
        VoterChange { force, ..self }
    }

    /// Waits until the change can be sent.
    pub(crate) async fn propose(&self, watch: &mut Watch) -> Result<Proposal> {
        let mut attempts = 0;
        let (mut commit, mut joining) = (CommitCheck::default(), Joining::default());
        loop {
            let mut quorum = watch.poll_confirmed().await?;
            self.follow(&mut joining, &mut quorum, watch).await;
            if self.is_addition && quorum.is_observer_in_doubt(self.id) {
                pause().await;
                continue;
            }
            let proposal = match self.check(&quorum)? {
                Verdict::Ready(proposal) => proposal,
                Verdict::NotYet(reason) => {
                    watch.wait(reason).await?;
                    continue;
                }
            };
            if proposal.is_noop() {
                if commit.is_committed(&quorum) {
                    return Ok(proposal);
                }
                let state =
                    if self.is_addition { "the node is a voter" } else { "the node is no voter" };
                watch.wait_for_commit(state).await?;
            } else if proposal.is_in_doubt(&quorum) {
                pause().await;
            } else if self.is_addition {
                attempts += 1;
                match listeners::find(self, proposal.directory, &quorum).await {
                    Ok(listeners) => {
                        listeners::check(self.id, &listeners, &quorum).await?;
                        return Ok(Proposal { listeners, ..proposal });
                    }
                    Err(reason) if attempts < LISTENER_ATTEMPTS => watch.wait(reason).await?,
                    Err(reason) => return Err(reason),
                }
            } else {
                return Ok(proposal);
            }
        }
    }

    /// Sends the proposal until the leader has committed it.
    pub(crate) async fn commit(&self, proposal: &Proposal, watch: &mut Watch) -> Result<()> {
        if proposal.is_noop() {
            return Ok(());
        }
        let (mut commit, mut joining) = (CommitCheck::default(), Joining::default());
        let mut quorum = watch.poll().await?;
        // The leader's reason for not completing the attempt that preceded the latest poll.
        let mut last_attempt: Option<String> = None;
        loop {
            self.follow(&mut joining, &mut quorum, watch).await;
            if proposal.is_in(&quorum) {
                if commit.is_committed(&quorum) {
                    return Ok(());
                }
                let reason = "the change is in the leader's log but is not committed yet";
                watch.wait(proposal.unknown(reason)).await?;
            } else if let Verdict::NotYet(reason) = self.check(&quorum)? {
                watch.wait(reason).await?;
            } else if let Some(reason) = last_attempt.take() {
                watch.wait(proposal.not_yet(&reason)).await?;
            } else {
                let Some(reason) = proposal.attempt(&quorum, watch.cluster_id()).await? else {
                    return Ok(());
                };
                last_attempt = Some(reason);
            }
            quorum = watch.poll().await.map_err(|error| proposal.unknown(error.first_line()))?;
        }
    }

    /// Restarts the timeout if the new voter has advanced.
    async fn follow(&self, joining: &mut Joining, quorum: &mut Quorum, watch: &mut Watch) {
        if self.is_addition && quorum.description.voter(self.id).is_none() {
            joining::contact(self, quorum).await;
            if joining.has_advanced(self.id, quorum) {
                watch.restart_timeout();
            }
        }
    }
}

impl Proposal {
    /// Returns whether there is nothing to do, because the voters are already as requested.
    pub fn is_noop(&self) -> bool {
        self.before == self.after
    }

    /// Sends the change once. Returns `None` if it was committed, otherwise the reason to retry.
    async fn attempt(&self, quorum: &Quorum, cluster_id: Option<String>) -> Result<Option<String>> {
        let (code, message) = match self.request(quorum, cluster_id).await {
            Ok((code, message)) => (code, printable(&message.unwrap_or_default())),
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                return Err(error.next("voter changes need Kafka 3.9: upgrade the controllers"));
            }
            Err(error) if error.kind() == ErrorKind::Denied => return Err(error),
            Err(error) => return Ok(Some(error.to_string())),
        };
        let step = match ErrorCode(code) {
            ErrorCode::NONE => return Ok(None),
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::BROKER_NOT_AVAILABLE
            | ErrorCode::NOT_CONTROLLER
            // The next poll shows whether an earlier attempt succeeded.
            | ErrorCode::DUPLICATE_VOTER
            | ErrorCode::VOTER_NOT_FOUND => return Ok(Some(message)),
            ErrorCode::UNSUPPORTED_VERSION => term("raise kraft.version first: `quorate quorum upgrade`", "call `Admin::upgrade` first"),
            ErrorCode::INVALID_REQUEST if self.is_addition => {
                term(
                    "give the node's controller listener with its name: --endpoint NAME://HOST:PORT",
                    "give the node's listener with its name",
                )
            }
            _ => &format!("the leader returned {}; its log may have details", ErrorCode(code)),
        };
        Err(quorum.rejection(&message).next(step))
    }

    async fn request(
        &self,
        quorum: &Quorum,
        cluster_id: Option<String>,
    ) -> Result<(i16, Option<String>)> {
        let client_id = if self.warnings.is_empty() { CLIENT_ID } else { FORCED_CLIENT_ID };
        let (connector, leader) = (&quorum.survey.connector, &quorum.description.endpoint);
        let mut connection =
            Connection::open_as(connector, leader, client_id, WRITE_TIMEOUT).await?;
        if self.is_addition {
            let request = AddRaftVoterRequest {
                cluster_id,
                timeout_ms: i32::try_from(WRITE_TIMEOUT.as_millis() / 2).unwrap_or(i32::MAX),
                voter_id: self.id,
                voter_directory_id: self.directory,
                listeners: self.listeners.clone(),
                ..Default::default()
            };
            connection.send(&request).await.map(|r| (r.error_code, r.error_message))
        } else {
            let request = RemoveRaftVoterRequest {
                cluster_id,
                voter_id: self.id,
                voter_directory_id: self.directory,
                ..Default::default()
            };
            connection.send(&request).await.map(|r| (r.error_code, r.error_message))
        }
    }

    /// Returns whether the new majority depends on voters that may have just died.
    fn is_in_doubt(&self, quorum: &Quorum) -> bool {
        let in_doubt = self.after.ids().filter(|id| quorum.is_in_doubt(*id)).count();
        self.after.tolerated().is_some_and(|tolerated| tolerated < in_doubt)
    }

    /// Returns whether the change is in the leader's log, committed or not.
    fn is_in(&self, quorum: &Quorum) -> bool {
        let voter = quorum.description.voter(self.id);
        voter.is_some_and(|voter| voter.replica_directory_id == self.directory) == self.is_addition
    }

    fn verb(&self) -> &'static str {
        if self.is_addition { "added" } else { "removed" }
    }

    fn not_yet(&self, reason: &str) -> Error {
        let reason = if reason.is_empty() { "the leader gave no reason" } else { reason };
        ErrorKind::TimedOut
            .error(format!("node {} was not {}: {reason}", self.id, self.verb()))
            .next(term(
                "nothing was changed: retry, with a longer --timeout if it is still catching up",
                "nothing was changed: retry if it is still catching up",
            ))
    }

    fn unknown(&self, reason: &str) -> Error {
        let (id, verb) = (self.id, self.verb());
        let message = format!("node {id} may or may not be {verb}: {reason}");
        ErrorKind::OutcomeUnknown.error(message).next(term(
            "check that a majority of the new voters is running; `quorate quorum describe` shows \
             the outcome",
            "check that a majority of the new voters is running, and repeat the call",
        ))
    }
}
