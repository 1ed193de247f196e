//! The state with which a cluster begins. A database can have rows before the log has a record.

use super::error::guarded;
use super::{App, Codec, Result, header, record};

/// The bit of the stored number of items that marks a state in memory.
const IN_MEMORY: u64 = 1 << 63;

/// Describes a state that has applied no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    version: u32,
    /// The number of items in its snapshot.
    pub(super) items: u64,
    /// The sum of the FNV-1a hashes of their records. Equal states can differ in it.
    hash: u64,
    digest: Option<u64>,
    /// Whether the first leader has marked its state as one in memory.
    pub(super) is_in_memory: bool,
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
        Ok(Some(Origin {
            version: app.version(),
            items,
            hash,
            digest: header::digest(app),
            is_in_memory: false,
        }))
    }

    pub(super) fn in_memory(self) -> Origin {
        Origin { is_in_memory: true, ..self }
    }

    /// Converts to or from the stored fields. Release 0.1.3 must not compare a state in memory.
    fn masked(self) -> Origin {
        let (version, items) = (self.version ^ header::VERSION_MASK, self.items ^ IN_MEMORY);
        if self.is_in_memory { Origin { version, items, ..self } } else { self }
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
        let Origin { version, items, hash, digest, .. } = self.masked();
        (version, items, hash, digest).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Origin> {
        let (version, items, hash, digest) = Codec::decode(bytes)?;
        Ok(Origin { version, items, hash, digest, is_in_memory: items >= IN_MEMORY }.masked())
    }
}
