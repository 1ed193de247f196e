//! Publishes the leadership that [`Handle::leadership`](crate::raw::Handle::leadership) shows.
//!
//! The apply thread grants the token, once the state machine has caught up. The driver thread
//! withdraws it, because the state machine may be far behind when leadership ends.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::Epoch;
use quorate_driver::Leadership;
use tokio::sync::watch;

/// Dropping any clone withdraws the token, so a thread that panics withdraws it too.
#[derive(Clone)]
pub(crate) struct Publisher {
    sender: watch::Sender<Leadership>,
    leading: Arc<Mutex<Option<Epoch>>>,
}

impl Publisher {
    pub(crate) fn new(sender: watch::Sender<Leadership>) -> Publisher {
        Publisher { sender, leading: Arc::default() }
    }

    /// Publishes a change that the state machine has seen, without a token that is already stale.
    pub(crate) fn publish(&self, mut change: Leadership) {
        let leading = self.leading.lock().unwrap_or_else(PoisonError::into_inner);
        withdraw_stale(&mut change, *leading);
        self.sender.send_replace(change);
    }

    /// Records the epoch that the replica leads, and withdraws the token of any other.
    pub(crate) fn set_leading(&self, epoch: Option<Epoch>) {
        let mut leading = self.leading.lock().unwrap_or_else(PoisonError::into_inner);
        *leading = epoch;
        self.sender.send_if_modified(|current| withdraw_stale(current, epoch));
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.set_leading(None);
    }
}

fn withdraw_stale(leadership: &mut Leadership, leading: Option<Epoch>) -> bool {
    let is_stale = leadership.token.take_if(|token| Some(token.epoch()) != leading).is_some();
    if is_stale {
        leadership.leader = None;
    }
    is_stale
}
