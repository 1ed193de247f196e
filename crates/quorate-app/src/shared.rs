//! The lock around the application, which the apply thread and the readers share.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, TryLockError};
use std::time::Duration;

use super::Result;
use super::error::{as_application, guarded};

/// The time for which a change waits for a reader whose task is not being polled.
const READER_TIMEOUT: Duration = Duration::from_secs(1);

/// Read access to the application from any thread.
pub struct SharedState<A>(Arc<Inner<A>>);

struct Inner<A> {
    app: RwLock<Option<A>>,
    readers: Mutex<Readers>,
    reader_left: Condvar,
}

/// The readers that found the lock taken. Without this queue, a busy apply thread would take the
/// lock again before they wake up.
#[derive(Default)]
struct Readers {
    waiting: usize,
    /// Increases when the apply thread gives up on those that are waiting.
    round: u64,
}

/// A reader's place in the queue. The next change waits until it is dropped.
pub struct Turn<'a, A>(&'a Inner<A>, u64);

impl<A> SharedState<A> {
    pub(super) fn new(app: A) -> SharedState<A> {
        let (readers, reader_left) = Default::default();
        SharedState(Arc::new(Inner { app: RwLock::new(Some(app)), readers, reader_left }))
    }

    /// Reads the application between two batches. Returns `None` once it has failed or stopped.
    pub fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Option<T> {
        self.try_read(read).unwrap_or_else(|read| {
            let turn = self.queue();
            let app = self.0.app.read().unwrap_or_else(PoisonError::into_inner);
            drop(turn);
            as_application(|| app.as_ref().map(read))
        })
    }

    /// Like [`read`](SharedState::read), but does not wait.
    ///
    /// # Errors
    /// Returns the closure while a batch is applied or a snapshot is loaded.
    pub fn try_read<T, F: FnOnce(&A) -> T>(&self, read: F) -> Result<Option<T>, F> {
        let app = match self.0.app.try_read() {
            Ok(app) => app,
            Err(TryLockError::Poisoned(app)) => app.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(read),
        };
        Ok(as_application(|| app.as_ref().map(read)))
    }

    /// Joins the queue of readers, after [`try_read`](SharedState::try_read) has failed.
    pub fn queue(&self) -> Turn<'_, A> {
        let mut readers = self.0.readers();
        readers.waiting += 1;
        Turn(&self.0, readers.round)
    }

    /// Changes the application. A failure drops it, because its state may be half changed.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut A) -> Result<T>) -> Result<T, String> {
        let Inner { app, reader_left, .. } = &*self.0;
        let waited =
            reader_left.wait_timeout_while(self.0.readers(), READER_TIMEOUT, |it| it.waiting > 0);
        let (mut readers, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if readers.waiting > 0 {
            *readers = Readers { waiting: 0, round: readers.round + 1 };
        }
        drop(readers);
        let mut slot = app.write().unwrap_or_else(PoisonError::into_inner);
        let app = slot.as_mut().ok_or("the application has stopped")?;
        guarded(|| change(app)).inspect_err(|_| *slot = None)
    }

    /// Drops the application even if readers remain, so that it closes its files.
    pub(super) fn close(&self) {
        self.0.app.write().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl<A> Inner<A> {
    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<A> Drop for Turn<'_, A> {
    fn drop(&mut self) {
        let mut readers = self.0.readers();
        if readers.round == self.1 {
            readers.waiting -= 1;
            if readers.waiting == 0 {
                self.0.reader_left.notify_one();
            }
        }
    }
}

impl<A> Clone for SharedState<A> {
    fn clone(&self) -> SharedState<A> {
        SharedState(self.0.clone())
    }
}
