//! The keys that expire, with their deadlines on the replicated clock.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use quorate_node::app::Bytes;

#[derive(Default)]
pub(crate) struct Expiry {
    pub(crate) by_key: HashMap<Bytes, Duration>,
    by_time: BTreeSet<(Duration, Bytes)>,
}

impl Expiry {
    /// Replaces or removes a key's deadline.
    pub(crate) fn set(&mut self, key: &Bytes, deadline: Option<Duration>) {
        if !self.by_key.is_empty()
            && let Some(old) = self.by_key.remove(key)
        {
            self.by_time.remove(&(old, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.by_key.insert(key.clone(), deadline);
            self.by_time.insert((deadline, key.clone()));
        }
    }

    pub(crate) fn first(&self) -> Option<&(Duration, Bytes)> {
        self.by_time.first()
    }
}
