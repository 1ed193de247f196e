//! The state with which a cluster begins. A database can have rows before the log has a record.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::error::guarded;
use super::header::{self, Header};
use super::{App, Codec, Result, Snapshot, record};

/// The bit of the stored number of items that marks a state in memory.
const IN_MEMORY: u64 = 1 << 63;

/// Describes a state that has applied no command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    version: u32,
    /// The number of items in its snapshot.
    pub(super) items: u64,
    /// The sum of the FNV-1a hashes of their records. Equal states can differ in it.
    pub(super) hash: u64,
    digest: Option<u64>,
    /// Whether the first leader has marked its state as one in memory.
    pub(super) is_in_memory: bool,
}

impl Origin {
    /// Reads the whole state. Returns `None` for an application that takes no snapshots.
    pub(super) fn of(app: &impl App) -> Result<Option<Origin>> {
        let empty = Origin::without_items(app);
        view(app).map(|view| empty.with_items(view)).transpose()
    }

    /// Reads a view that `app` has just returned.
    pub(super) fn of_view(app: &impl App, view: Snapshot) -> Result<Origin> {
        Origin::without_items(app).with_items(view)
    }

    /// Like [`of`](Origin::of), but a view that is not read within `timeout` counts as empty.
    ///
    /// That errs on the safe side: unless the digests decide, a joining database with any item stops.
    pub(super) fn within(app: &impl App, timeout: Duration) -> Result<Option<Origin>> {
        let empty = Origin::without_items(app);
        let Some(view) = view(app) else { return Ok(None) };
        let (sender, receiver) = mpsc::channel();
        let read = move || drop(sender.send(guarded(|| empty.with_items(view))));
        thread::Builder::new().name("quorate-view".to_owned()).spawn(read)?;
        let Ok(origin) = receiver.recv_timeout(timeout) else {
            tracing::info!(
                target: "quorate_node::app", ?timeout,
                "the snapshot of the initial state is slow, so that state is recorded as empty"
            );
            return Ok(Some(empty));
        };
        Ok(Some(origin?))
    }

    fn without_items(app: &impl App) -> Origin {
        let digest = header::digest(app);
        Origin { version: app.version(), items: 0, hash: 0, digest, is_in_memory: false }
    }

    fn with_items(mut self, view: Snapshot) -> Result<Origin> {
        for record in view.items() {
            let record = record?;
            let step =
                |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
            self.hash = self.hash.wrapping_add(record.iter().fold(0xcbf2_9ce4_8422_2325, step));
            self.items += u64::from(record::split(&record)?.0 == record::STATE);
        }
        Ok(self)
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

    /// Whether a snapshot's header proves that its cluster has this state, or has begun with it.
    pub(super) fn is_known_to(&self, header: &Header) -> bool {
        let is_origin = header.origin.is_some_and(|first| self.equals(&first) == Some(true));
        is_origin || self.digest.is_some_and(|digest| header.digest == Some((self.version, digest)))
    }

    /// Whether this state may have rows of its own, although nothing proves that it differs.
    pub(super) fn is_in_doubt(&self, first: &Origin) -> bool {
        self.items > 0 && self.equals(first).is_none()
    }

    /// Fails if this node's state differs from the first leader's. With `needs_proof`, a doubt
    /// is enough.
    pub(super) fn check(&self, first: &Origin, needs_proof: bool) -> Result<()> {
        let differs = match self.equals(first) {
            Some(false) => "differs",
            None if needs_proof => "may differ",
            _ => return Ok(()),
        };
        let has_digests = self.digest.is_some() && first.digest.is_some();
        let evidence = if has_digests && self.version == first.version {
            "the digest differs".to_owned()
        } else {
            format!("{} snapshot items here, and {} there", self.items, first.items)
        };
        Err(format!(
            "this node's initial state {differs} from the first leader's ({evidence}), and its \
             data is unchanged. To begin with existing data, use \
             `Recovery::from_state` on the node that has it. To discard this node's data, move its \
             state and its directory away, call `Replicated::snapshot` on the leader, and let \
             this node join again"
        )
        .into())
    }
}

fn view(app: &impl App) -> Option<Snapshot> {
    let view = guarded(|| app.snapshot()).inspect_err(|error| {
        tracing::warn!(
            target: "quorate_node::app", ?error,
            "cannot take a snapshot of the initial state, which must therefore be empty"
        );
    });
    view.ok()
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
