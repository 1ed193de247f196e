//! A node that loads a snapshot has the same state as one that replayed the log. Nodes take few
//! snapshots, so this checker takes and loads one of every committed state.

use quorate_metadata::{ApplyError, Metadata, MetadataImage, Snapshot};

pub(crate) const NAME: &str = "snapshot-state";

#[derive(Default)]
pub(crate) struct SnapshotState {
    checked: Metadata,
}

impl SnapshotState {
    pub(crate) fn check(&mut self, state: &Metadata, snapshot: Snapshot) -> Result<(), String> {
        if state.difference(&self.checked).is_none() {
            return Ok(());
        }
        self.checked = state.clone();
        let (id, mut image) = (snapshot.id(), MetadataImage::default());
        let error = match image.load(id, snapshot.map(Ok::<_, ApplyError>)) {
            Ok(()) => image.latest().difference(state),
            Err(error) => Some(error.to_string()),
        };
        error.map_or(Ok(()), |error| {
            Err(format!("a snapshot at offset {} differs from the log: {error}", id.offset))
        })
    }
}
