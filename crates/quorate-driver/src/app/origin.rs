//! The state with which a cluster begins. A database can have rows before the log has a record.

use super::error::guarded;
use super::{App, Codec, Result, header, record};

/// Describes a state that has applied no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    version: u32,
    /// The number of items in its snapshot.
    pub(super) items: u64,
    /// The sum of the FNV-1a hashes of their records. Equal states can differ in it.
    hash: u64,
    digest: Option<u64>,
}

impl Origin {
    /// Reads the whole state. Returns `None` for an application that takes no snapshots.
    pub(super) fn of(app: &impl App) -> Result<Option<Origin>> {
        let Ok(snapshot) = guarded(|| app.snapshot()).inspect_err(|error| {
            tracing::warn!(
                target: "quorate_node::app", ?error,
                "cannot take a snapshot of the initial state, which must therefore be empty"
            );
        }) else {
            return Ok(None);
        };
        let (mut items, mut hash) = (0, 0_u64);
        for record in snapshot.items() {
            let record = record?;
            let step =
                |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
            hash = hash.wrapping_add(record.iter().fold(0xcbf2_9ce4_8422_2325, step));
            items += u64::from(record::split(&record)?.0 == record::STATE);
        }
        Ok(Some(Origin { version: app.version(), items, hash, digest: header::digest(app) }))
    }

    /// Returns `None` if that cannot be proved either way.
    fn equals(&self, other: &Origin) -> Option<bool> {
        let is_comparable = self.version == other.version;
        match self.digest.zip(other.digest) {
            Some((own, other)) if is_comparable => Some(own == other),
            _ if is_comparable && self.items != other.items => Some(false),
            _ => (self.hash == other.hash).then_some(true),
        }
    }

    /// Fails if this node's state differs from the first leader's. Before it is replaced, a doubt
    /// is enough.
    pub(super) fn check(&self, first: &Origin, is_replaced: bool) -> Result<()> {
        let differs = match self.equals(first) {
            Some(false) => "differs",
            None if is_replaced => "may differ",
            _ => return Ok(()),
        };
        Err(format!(
            "this node's initial state {differs} from the first leader's ({} snapshot items here, \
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
        (self.version, self.items, self.hash, self.digest).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Origin> {
        Codec::decode(bytes).map(|(version, items, hash, digest)| Origin {
            version,
            items,
            hash,
            digest,
        })
    }
}
