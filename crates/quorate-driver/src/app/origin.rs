//! The state with which a cluster begins. A database can have rows before the log has a record.

use super::error::guarded;
use super::{App, Codec, Result};

/// Describes a state that has applied no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    version: u32,
    /// The number of items in its snapshot.
    pub(super) items: u64,
    digest: Option<u64>,
}

impl Origin {
    /// Reads the whole state. An application need not be able to take snapshots.
    pub(super) fn of(app: &impl App) -> Option<Origin> {
        let origin = guarded(|| {
            let items = app.snapshot()?.count()?;
            Ok(Origin { version: app.version(), items, digest: app.digest().ok().flatten() })
        });
        if let Err(error) = &origin {
            tracing::warn!(
                target: "quorate_node::app", ?error,
                "cannot take a snapshot of the initial state, which must therefore be empty"
            );
        }
        origin.ok()
    }

    /// Fails if this node's state provably differs from the first leader's.
    pub(super) fn check(&self, first: &Origin) -> Result<()> {
        let digests_differ = self.digest.zip(first.digest).is_some_and(|(own, other)| own != other);
        if self.version != first.version || self.items == first.items && !digests_differ {
            return Ok(());
        }
        Err(format!(
            "this node's initial state differs from the first leader's ({} snapshot items here, \
             and {} there), and its data is unchanged. To begin with existing data, use \
             `Recovery::from_state` on the node that has it. To discard this node's data, move its \
             state and its directory away, and let it join again",
            self.items, first.items
        )
        .into())
    }
}

impl Codec for Origin {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        (self.version, self.items, self.digest).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Origin> {
        Codec::decode(bytes).map(|(version, items, digest)| Origin { version, items, digest })
    }
}
