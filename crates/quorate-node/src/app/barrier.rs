//! Lets concurrent reads share one call of the driver.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::OnceCell;

use crate::raw::{Handle, ReadError};

type Group = Arc<OnceCell<Result<(), ReadError>>>;

/// The group of reads whose barrier has not been requested yet.
#[derive(Default)]
pub(super) struct Barriers(Mutex<Option<Group>>);

impl Barriers {
    /// Waits for a read barrier that is requested after this call has begun.
    pub(super) async fn wait(&self, handle: &Handle) -> Result<(), ReadError> {
        let group = self.open_group().get_or_insert_default().clone();
        // If the caller that runs this is cancelled, another one of the group runs it again.
        let request = || async {
            // The other tasks that are ready join the group meanwhile.
            tokio::task::yield_now().await;
            self.open_group().take_if(|open| Arc::ptr_eq(open, &group));
            loop {
                match handle.read_barrier().await {
                    Err(ReadError::TimedOut) => {}
                    result => return result.map(drop),
                }
            }
        };
        group.get_or_init(request).await.clone()
    }

    fn open_group(&self) -> MutexGuard<'_, Option<Group>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
