//! Reads.

use quorate_core::Offset;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{App, ReadError, Replicated};

impl<A: App> Replicated<A> {
    /// Reads the state linearizably: it includes every write that finished before this call, on any
    /// node. The leader confirms its leadership with one round trip, which concurrent reads share.
    /// Nothing is written to disk.
    ///
    /// `read` runs on the calling task and delays writes, so keep it short. It may call
    /// [`status`](Replicated::status) and [`read_local`](Replicated::read_local).
    ///
    /// # Errors
    /// See [`ReadError`]. It is always safe to try again.
    pub async fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Result<T, ReadError> {
        let read = async {
            self.0.barriers.wait(self.0.node.handle()).await?;
            self.read_between_batches(read).await
        };
        timeout(self.0.link.timeout, read).await.map_err(|_| ReadError::TimedOut)?
    }

    /// Reads this node's state once it includes the write at `offset`, without asking the leader.
    /// Use it with [`Written::offset`](super::Written::offset) to read your own writes on another
    /// node. [`Status::applied`](super::Status::applied) is an end offset, so subtract 1 from it.
    ///
    /// # Errors
    /// The node has stopped, or did not reach the offset before the timeout.
    pub async fn read_at_least<T>(
        &self,
        offset: Offset,
        read: impl FnOnce(&A) -> T,
    ) -> Result<T, ReadError> {
        let mut applied = self.0.node.handle().applied();
        let read = async {
            applied
                .wait_for(|end| *end > offset)
                .await
                .map(drop)
                .map_err(|_| ReadError::Stopped)?;
            self.read_between_batches(read).await
        };
        timeout(self.0.link.timeout, read).await.map_err(|_| ReadError::TimedOut)?
    }

    /// Does not block the executor, because a commit or a load can hold the state for long. The
    /// next batch waits for a reader in the queue.
    async fn read_between_batches<T>(
        &self,
        mut read: impl FnOnce(&A) -> T,
    ) -> Result<T, ReadError> {
        if self.0.link.refuses_clients() {
            return Err(ReadError::Diverged);
        }
        let state = &self.0.state;
        let mut waiting: Option<(watch::Receiver<Offset>, _)> = None;
        loop {
            read = match state.try_read(read) {
                Ok(value) => return value.ok_or(ReadError::Stopped),
                Err(read) => read,
            };
            match &mut waiting {
                Some((applied, turn)) => {
                    applied.changed().await.map_err(|_| ReadError::Stopped)?;
                    // The apply thread may have given up on the old place.
                    *turn = state.queue();
                }
                None => waiting
                    .insert((self.0.node.handle().applied(), state.queue()))
                    .0
                    .mark_unchanged(),
            }
        }
    }

    /// Reads this node's state as it is. It can be stale, and after a start it can be older than
    /// before. **The call blocks its thread** while a batch is applied or a snapshot is loaded, so
    /// in a task use [`read_at_least`](Replicated::read_at_least) with `Offset(0)`. That also waits
    /// for the first record, and fails on a node that is outvoted.
    ///
    /// # Errors
    /// The node has stopped.
    ///
    /// # Panics
    /// If a method of the [`App`] that takes `&mut self` calls it for its own node.
    pub fn read_local<T>(&self, read: impl FnOnce(&A) -> T) -> Result<T, ReadError> {
        self.0.state.read(read).ok_or(ReadError::Stopped)
    }
}
