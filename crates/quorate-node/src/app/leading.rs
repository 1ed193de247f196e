//! The leadership: a task that runs while it lasts, and its transfer.

use std::future::pending;

use quorate_core::{Epoch, NodeId};
use quorate_driver::Leadership;

use super::{App, Replicated, Stopped, TransferError, Transferred};

impl<A: App> Replicated<A> {
    /// Runs a task only while this node leads, and returns the task's result.
    ///
    /// It waits until this node leads and has applied all commands of earlier leaders, and then calls
    /// `task` with its epoch. When that leadership ends, it drops the future, and waits to call `task`
    /// again. Tasks that the future has spawned are not cancelled.
    ///
    /// **A node can be deposed without knowing it**, for example while it is paused, and dropping a
    /// write does not cancel it. So put the epoch in each of the task's commands, and refuse the
    /// command in `apply` if [`Context::epoch`](super::Context::epoch) differs. The guide has
    /// [the recipe](super::guide::coordination#work-for-the-leader-alone).
    ///
    /// # Errors
    /// The node has stopped.
    pub async fn while_leading<F: Future>(
        &self,
        mut task: impl FnMut(Epoch) -> F,
    ) -> Result<F::Output, Stopped> {
        let mut leadership = self.0.node.handle().leadership();
        let lead = async {
            loop {
                let elected = leadership.wait_for(|current| led_epoch(current).is_some());
                let elected = elected.await.ok().and_then(|current| led_epoch(&current));
                // The channel has closed, so the node is stopping.
                let Some(epoch) = elected else { return pending().await };
                let deposed = async {
                    drop(leadership.wait_for(|current| led_epoch(current) != Some(epoch)).await);
                };
                // In this order, the task takes no step once the node knows that it is deposed.
                tokio::select! {
                    biased;
                    () = deposed => {}
                    result = task(epoch) => return result,
                }
            }
        };
        tokio::select! {
            biased;
            stopped = self.stopped() => Err(stopped),
            result = lead => Ok(result),
        }
    }

    /// Makes the voter `to` the leader. Writes wait meanwhile, and none is lost.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn transfer_leadership(&self, to: i32) -> Result<Transferred, TransferError> {
        self.0.node.handle().transfer(NodeId(to)).await
    }
}

/// The epoch that this node leads. A follower knows the same epoch, but has no token.
fn led_epoch(leadership: &Leadership) -> Option<Epoch> {
    leadership.token.as_ref().map(|token| token.epoch())
}
