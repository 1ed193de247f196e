//! The comparison of two states.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_driver::FAILURE_PREFIX;
use quorate_driver::SnapshotRecords;

use crate::error::guarded;
use crate::state::State;
use crate::{App, Result, record};

pub(super) fn snapshot<A: App>(state: &State<A>) -> Result<Vec<Bytes>> {
    read_all(state.snapshot())
}

pub(super) fn read_all(records: Option<SnapshotRecords>) -> Result<Vec<Bytes>> {
    let records: Vec<Bytes> = records.ok_or("the application has stopped")?.collect();
    match records.iter().find_map(|record| record.strip_prefix(FAILURE_PREFIX)) {
        Some(reason) => Err(format!("the snapshot fails: {}", String::from_utf8_lossy(reason)))?,
        None => Ok(records),
    }
}

pub(super) fn is_item(record: &Bytes) -> bool {
    matches!(record::split(record), Ok((record::STATE | record::PART, _)))
}

/// All that the library can see of a state.
pub(super) struct View {
    deadline: Option<Duration>,
    pub(super) digest: Option<u64>,
    /// The number of records in a snapshot, and their hash in sorted order. Equal states can differ
    /// in them, so a digest replaces them.
    pub(super) items: (usize, u64),
    sessions: Vec<Bytes>,
}

impl View {
    pub(super) fn of<A: App>(state: &State<A>) -> Result<View> {
        let digest = state.shared.read(|app| guarded(|| app.digest())).transpose();
        let digest = digest.map_err(|error| format!("`digest`: {error}"))?.flatten();
        let mut items = if digest.is_none() { snapshot(state)? } else { Vec::new() };
        items.retain(is_item);
        items.sort();
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&items);
        let sessions = state.sessions.records().collect();
        Ok(View { deadline: state.deadline, digest, items: (items.len(), hash), sessions })
    }

    /// The sessions hold the reply to the last command.
    pub(super) fn has_sessions_of<A>(&self, copy: &State<A>) -> bool {
        copy.sessions.records().eq(self.sessions.iter())
    }

    pub(super) fn compare<A: App>(&self, copy: &State<A>, name: &str) -> Result<()> {
        self.compare_view(&View::of(copy)?, name)
    }

    pub(super) fn compare_without_items<A: App>(&self, copy: &State<A>, name: &str) -> Result<()> {
        self.compare_view(&View { items: self.items, ..View::of(copy)? }, name)
    }

    fn compare_view(&self, found: &View, name: &str) -> Result<()> {
        let difference = if found.deadline != self.deadline {
            format!("has the deadline {:?} instead of {:?}", found.deadline, self.deadline)
        } else if found.digest != self.digest {
            "has another digest".to_owned()
        } else if found.items != self.items {
            format!(
                "has other snapshot items ({} records, and the original {}); if equal states can \
                 have different bytes, implement `App::digest`",
                found.items.0, self.items.0
            )
        } else if found.sessions != self.sessions {
            "gives another reply".to_owned()
        } else {
            return Ok(());
        };
        Err(format!("{name} {difference}").into())
    }
}
