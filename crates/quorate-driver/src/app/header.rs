//! The format 3 header of snapshots and progress tables, and the checks of a loaded state.

use std::sync::Arc;

use super::clock::Clock;
use super::error::guarded;
use super::origin::Origin;
use super::{App, Codec, Result, Snapshot};

/// Creates an empty application for a trial load.
pub type Scratch<A> = Arc<dyn Fn() -> Result<A> + Send + Sync>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    pub(super) clock: Clock,
    pub(super) origin: Option<Origin>,
    /// The application's version and digest when the snapshot was taken. A state on disk keeps them
    /// until its next batch, so that a restart does not skip a failed check.
    pub(super) digest: Option<(u32, u64)>,
}

impl Header {
    /// Checks a state that has loaded and committed the snapshot.
    pub(super) fn check(&self, app: &impl App) -> Result<(), String> {
        let expected = self.digest.filter(|(version, _)| *version == app.version());
        match expected.and_then(|(_, expected)| Some((expected, digest(app)?))) {
            Some((expected, found)) if found != expected => Err(format!(
                "the digest is {found:#x} after `App::load`, but was {expected:#x} at \
                 `App::snapshot`, so one of the two loses or changes data"
            )),
            _ => Ok(()),
        }
    }

    /// Adds a trial load into a new application.
    pub(super) fn verify<A: App>(self, snapshot: Snapshot, scratch: Scratch<A>) -> Snapshot {
        snapshot.verify(move |from| {
            let mut app = scratch()?;
            let progress = app.open()?;
            if progress.as_ref().is_some_and(|entries| !entries.is_empty()) {
                return Err("the state that `trial_load` created belongs to a node".into());
            }
            app.load(from)?;
            progress.map_or(Ok(()), |_| app.commit(&[]))?;
            Ok(self.check(&app)?)
        })
    }
}

/// The application's digest, unless it has none or fails.
pub(super) fn digest(app: &impl App) -> Option<u64> {
    try_digest(app).flatten()
}

/// Returns `None` after a failure, which it logs.
pub(super) fn try_digest(app: &impl App) -> Option<Option<u64>> {
    let digest = guarded(|| app.digest());
    if let Err(error) = &digest {
        tracing::error!(target: "quorate_node::app", ?error, "`App::digest` failed");
    }
    digest.ok()
}

impl Codec for Header {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        (self.clock, self.origin, self.digest).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Header> {
        Codec::decode(bytes).map(|(clock, origin, digest)| Header { clock, origin, digest })
    }
}
