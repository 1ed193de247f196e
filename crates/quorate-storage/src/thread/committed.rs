//! The thread that stores the committed offset, so that no append waits for that sync.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::history::Committed;

use crate::committed::CommittedFile;
use crate::error::StorageError;
use crate::fs::FileSystem;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The latest committed offset that the driver has reported.
#[derive(Debug, Default)]
pub(super) struct LatestCommitted {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    committed: Committed,
    is_stopped: bool,
}

/// Ends [`LatestCommitted::store_until_stopped`] when it is dropped, also by a panic.
pub(super) struct Stopper<'a>(pub(super) &'a LatestCommitted);

impl Drop for Stopper<'_> {
    fn drop(&mut self) {
        self.0.lock().is_stopped = true;
        self.0.changed.notify_one();
    }
}

impl LatestCommitted {
    pub(super) fn set(&self, committed: Committed) {
        self.lock().committed = committed;
        self.changed.notify_one();
    }

    pub(super) fn get(&self) -> Committed {
        self.lock().committed
    }

    pub(super) fn store_until_stopped<F: FileSystem>(
        &self,
        mut file: CommittedFile<F>,
    ) -> Result<(), StorageError> {
        let mut stored = quorate_core::Offset::ZERO;
        loop {
            let is_idle = |state: &mut State| state.committed.offset <= stored && !state.is_stopped;
            let waited = self.changed.wait_while(self.lock(), is_idle);
            let State { committed, is_stopped } = *waited.unwrap_or_else(PoisonError::into_inner);
            if is_stopped {
                return Ok(());
            }
            if file.record(committed.offset)? {
                stored = committed.offset;
            } else {
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
