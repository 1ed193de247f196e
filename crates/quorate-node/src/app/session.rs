//! Writes that are safe to retry.

use std::borrow::Borrow;
use std::fmt;

use quorate_app::{Output, Proposal};

use super::{App, Replicated, SessionId, WriteError, Written};

/// A sequence of commands, each of which is applied once however often it is retried.
///
/// The cluster remembers the last reply of each session, and evicts the least recently used ones
/// beyond [`Builder::max_sessions`](super::Builder::max_sessions). Beyond 16 MiB of replies it drops
/// old, large ones, whose retries then fail with [`WriteError::ReplyNotKept`]. A session keeps its
/// node running.
pub struct Session<A: App> {
    node: Replicated<A>,
    id: SessionId,
    sequence: u64,
    last: Option<Proposal>,
    /// Whether an attempt of the last command may have been applied.
    may_be_applied: bool,
}

impl<A: App> Replicated<A> {
    /// Opens a session, which costs one write.
    ///
    /// # Errors
    /// See [`WriteError`]. It is always safe to try again.
    pub async fn session(&self) -> Result<Session<A>, WriteError> {
        let (_, Output::Session(id)) = self.0.link.write(self.0.open_session.clone()).await? else {
            return Err(WriteError::Unknown);
        };
        Ok(Session { node: self.clone(), id, sequence: 0, last: None, may_be_applied: false })
    }

    /// Writes a command of a session that any node has opened. Use it for a client that keeps the
    /// [id](Session::id) and retries on another node.
    ///
    /// Sequence numbers start at 1 and increase with each new command. A retry repeats the number,
    /// and gets the reply of the first application. Send one command at a time.
    ///
    /// # Errors
    /// See [`WriteError`]. An error says nothing about the client's earlier attempts.
    pub async fn write_once(
        &self,
        session: SessionId,
        sequence: u64,
        command: impl Borrow<A::Command>,
    ) -> Result<Written<A::Reply>, WriteError> {
        self.submit(Proposal::of::<A>(command.borrow(), Some((session, sequence)))?).await
    }
}

impl<A: App> Session<A> {
    /// The id, for [`Replicated::write_once`].
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Writes the next command. Once it is applied, no earlier command of the session can be. The
    /// command becomes the one to [retry](Session::retry) at this call, even if the future is never
    /// polled.
    ///
    /// # Errors
    /// See [`WriteError`]. After [`WriteError::Unknown`], call [`retry`](Session::retry).
    pub fn write(
        &mut self,
        command: impl Borrow<A::Command>,
    ) -> impl Future<Output = Result<Written<A::Reply>, WriteError>> {
        (self.sequence, self.may_be_applied) = (self.sequence + 1, false);
        let proposal = Proposal::of::<A>(command.borrow(), Some((self.id, self.sequence)));
        self.last = None;
        let recorded = proposal.map(|proposal| self.last = Some(proposal));
        async move {
            recorded?;
            self.retry().await
        }
    }

    /// Sends the last command again. If it was applied already, this returns its original reply.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn retry(&mut self) -> Result<Written<A::Reply>, WriteError> {
        let none = || WriteError::Invalid("the session has no command to retry".to_owned());
        let command = self.last.clone().ok_or_else(none)?;
        // This is set first, because the caller can drop the future.
        let was_in_doubt = std::mem::replace(&mut self.may_be_applied, true);
        match self.node.submit(command).await {
            Err(error) if !error.is_unknown() => {
                self.may_be_applied = was_in_doubt;
                Err(if was_in_doubt { WriteError::Unknown } else { error })
            }
            result => result,
        }
    }
}

impl<A: App> fmt::Debug for Session<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Session { id, sequence, .. } = self;
        f.debug_struct("Session")
            .field("id", id)
            .field("sequence", sequence)
            .finish_non_exhaustive()
    }
}
