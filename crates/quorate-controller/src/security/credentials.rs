//! The committed credentials, published for the listeners.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_metadata::Credentials;

/// The committed SCRAM credentials and delegation tokens of a controller,
/// readable from any thread. Clones share their state.
///
/// It is empty until the node has caught up, because an older state could have a revoked password.
#[derive(Clone, Debug, Default)]
pub struct CredentialView(Arc<Mutex<Option<Credentials>>>);

impl CredentialView {
    /// Returns the current credentials, in constant time.
    pub fn current(&self) -> Option<Credentials> {
        self.lock().clone()
    }

    pub(crate) fn publish(&self, credentials: Option<Credentials>) {
        // Freeing the old set can take long, so it happens after the lock is released.
        let _old = std::mem::replace(&mut *self.lock(), credentials);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Credentials>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
