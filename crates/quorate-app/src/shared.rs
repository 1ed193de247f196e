//! The lock around the application, which the apply thread and the readers share.

use std::cell::RefCell;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, RwLock, TryLockError};
use std::time::Duration;

use super::Result;
use super::error::{as_application, guarded};

/// The time for which a change waits for a reader whose task is not being polled.
const READER_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    /// The states whose locks this thread holds, by their addresses.
    static HELD: RefCell<Vec<(usize, Access)>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Read,
    Change,
}

/// Keeps an entry in [`HELD`] until it is dropped, also by a panic.
struct Held;

impl Drop for Held {
    fn drop(&mut self) {
        HELD.with_borrow_mut(Vec::pop);
    }
}

/// Read access to the application from any thread.
pub struct SharedState<A>(Arc<Inner<A>>);

struct Inner<A> {
    /// A change waits for the readers here, and never at `app`. A read inside a read skips this
    /// lock, because it would otherwise wait behind a change that waits for the outer read.
    entrance: RwLock<()>,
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
        SharedState(Arc::new(Inner {
            entrance: RwLock::default(),
            app: RwLock::new(Some(app)),
            readers: Mutex::default(),
            reader_left: Condvar::new(),
        }))
    }

    /// Reads the application between two batches. Returns `None` once it has failed or stopped.
    ///
    /// # Panics
    /// If this thread is changing the application, for which the read would wait forever.
    pub fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Option<T> {
        self.try_read(read).unwrap_or_else(|read| {
            let turn = self.queue();
            let _entrance = self.0.entrance.read().unwrap_or_else(PoisonError::into_inner);
            drop(turn);
            self.0.read_after_entrance(read)
        })
    }

    /// Like [`read`](SharedState::read), but does not wait.
    ///
    /// # Errors
    /// Returns the closure while a batch is applied or a snapshot is loaded.
    pub fn try_read<T, F: FnOnce(&A) -> T>(&self, read: F) -> Result<Option<T>, F> {
        let _entrance = match self.0.entrance.try_read() {
            Ok(entrance) => Some(entrance),
            Err(TryLockError::Poisoned(entrance)) => Some(entrance.into_inner()),
            Err(TryLockError::WouldBlock) => match self.0.access_of_this_thread() {
                None => return Err(read),
                Some(Access::Read) => None,
                Some(Access::Change) => {
                    panic!("a method of the App reads its own node; use `self` instead")
                }
            },
        };
        Ok(self.0.read_after_entrance(read))
    }

    /// Joins the queue of readers, after [`try_read`](SharedState::try_read) has failed.
    pub fn queue(&self) -> Turn<'_, A> {
        let mut readers = self.0.readers();
        readers.waiting += 1;
        Turn(&self.0, readers.round)
    }

    /// Changes the application. A failure drops it, because its state may be half changed.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut A) -> Result<T>) -> Result<T, String> {
        let Inner { entrance, app, reader_left, .. } = &*self.0;
        let waited =
            reader_left.wait_timeout_while(self.0.readers(), READER_TIMEOUT, |it| it.waiting > 0);
        let (mut readers, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if readers.waiting > 0 {
            *readers = Readers { waiting: 0, round: readers.round + 1 };
        }
        drop(readers);
        let _entrance = entrance.write().unwrap_or_else(PoisonError::into_inner);
        let mut slot = app.write().unwrap_or_else(PoisonError::into_inner);
        let _held = self.0.hold(Access::Change);
        let app = slot.as_mut().ok_or("the application has stopped")?;
        guarded(|| change(app)).inspect_err(|_| *slot = None)
    }

    /// Drops the application even if readers remain, so that it closes its files.
    pub(super) fn close(&self) {
        let entrance = self.0.entrance.write().unwrap_or_else(PoisonError::into_inner);
        let app = self.0.app.write().unwrap_or_else(PoisonError::into_inner).take();
        // Its destructor may read the node.
        drop(entrance);
        drop(app);
    }
}

impl<A> Inner<A> {
    /// Does not wait, because this thread holds the entrance.
    fn read_after_entrance<T>(&self, read: impl FnOnce(&A) -> T) -> Option<T> {
        let app = self.app.read().unwrap_or_else(PoisonError::into_inner);
        let _held = self.hold(Access::Read);
        as_application(|| app.as_ref().map(read))
    }

    fn hold(&self, access: Access) -> Held {
        HELD.with_borrow_mut(|held| held.push((self.address(), access)));
        Held
    }

    fn access_of_this_thread(&self) -> Option<Access> {
        HELD.with_borrow(|held| {
            let entry = held.iter().find(|(address, _)| *address == self.address());
            entry.map(|(_, access)| *access)
        })
    }

    fn address(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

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
