//! The format 3 header of snapshots and progress tables, and the checks of a loaded state.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::clock::Clock;
use super::error::guarded;
use super::origin::Origin;
use super::{App, Codec, Deadlines, Result, Snapshot, record};

/// Flips bits of a stored version, so that release 0.1.3 takes the value beside it for that of
/// another version, and ignores it.
pub(super) const VERSION_MASK: u32 = 0xdead_11fe;

/// Creates an empty application for a trial load.
pub type Scratch<A> = Arc<dyn Fn() -> Result<A> + Send + Sync>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    pub(super) clock: Clock,
    pub(super) origin: Option<Origin>,
    /// The application's version and digest when the snapshot was taken. A state on disk keeps them
    /// until its next batch, so that a restart does not skip a failed check.
    pub(super) digest: Option<(u32, u64)>,
    /// The masked version and the application's next deadline. They are stored in place of a digest.
    pub(super) deadline: Option<(u32, u64)>,
}

impl Header {
    pub(super) fn with_deadline(self, version: u32, deadline: Option<Duration>) -> Header {
        Header { deadline: Some((version ^ VERSION_MASK, nanos(deadline))), ..self }
    }

    /// The records of a snapshot. A deadline and a digest need one each; 0.1.3 keeps only the last.
    pub(super) fn records(self) -> impl Iterator<Item = Bytes> {
        let first = self.digest.and(self.deadline).map(|_| Header { digest: None, ..self });
        first.into_iter().chain([self]).map(|it| record::with_value(record::HEADER, &it))
    }

    /// Describes how the deadline of a restored state differs, if its version has stored one.
    pub(super) fn compare_deadline(&self, app: &impl App, after: &str) -> Option<String> {
        let (_, stored) = self.deadline.filter(|it| it.0 == app.version() ^ VERSION_MASK)?;
        let found = nanos(app.next_deadline());
        let [is, was] = [found, stored].map(|it| (it < u64::MAX).then(|| Duration::from_nanos(it)));
        (is != was).then(|| format!("`next_deadline` is {is:?} after {after}, but was {was:?}"))
    }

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
    pub(super) fn verify<A: App>(
        self,
        snapshot: Snapshot,
        scratch: Scratch<A>,
        deadlines: Deadlines,
    ) -> Snapshot {
        snapshot.verify(move |from| {
            let mut app = scratch()?;
            let progress = app.open()?;
            if progress.as_ref().is_some_and(|entries| !entries.is_empty()) {
                return Err("the state that `trial_load` created belongs to a node".into());
            }
            app.load(from)?;
            progress.map_or(Ok(()), |_| app.commit(&[]))?;
            // Discarding the snapshot would fill the disk of an application that works today.
            if let Some(difference) = self.compare_deadline(&app, "a trial load") {
                deadlines.on_failed_trial(difference);
            }
            Ok(self.check(&app)?)
        })
    }
}

fn nanos(deadline: Option<Duration>) -> u64 {
    let limited = |it: Duration| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX).min(u64::MAX - 1);
    deadline.map_or(u64::MAX, limited)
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
        (self.clock, self.origin, self.digest.or(self.deadline)).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<Header> {
        // The version matches for at most one of the two meanings.
        let (clock, origin, digest) = Codec::decode(bytes)?;
        Ok(Header { clock, origin, digest, deadline: digest })
    }
}
