//! Shows the progress of long operations on stderr.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_offline::Progress;

use crate::terminal::note;

const INTERVAL: Duration = Duration::from_secs(1);

/// Prints at most one line per second, starting after the first second.
pub(crate) struct Meter {
    shows: bool,
    due: Cell<Instant>,
}

/// Returns a callback for one operation of the library.
pub(crate) fn printer() -> impl Fn(Progress<'_>) {
    let meter = Meter::new(true);
    move |progress| meter.report(progress)
}

impl Meter {
    /// `shows` is false where the output itself shows the progress.
    pub(crate) fn new(shows: bool) -> Meter {
        let shows = shows && std::io::stderr().is_terminal();
        Meter { shows, due: Cell::new(Instant::now() + INTERVAL) }
    }

    /// Reports that a file has been read up to `bytes`.
    pub(crate) fn at(&self, path: &Path, bytes: u64) {
        self.report(Progress::File { path, bytes });
    }

    fn report(&self, progress: Progress<'_>) {
        // An inventory can take very long, so its progress also goes to a log.
        let shows = self.shows || matches!(progress, Progress::Directory { .. });
        if !shows || Instant::now() < self.due.get() {
            return;
        }
        self.due.set(Instant::now() + INTERVAL);
        note(&match progress {
            Progress::File { path, bytes } => {
                let size = path.metadata().map_or(0, |metadata| metadata.len());
                let percent = bytes.saturating_mul(100) / size.max(1);
                format!("{}: {} MiB, {percent} %", path.display(), bytes >> 20)
            }
            Progress::Directory { path, done, total, bytes } => {
                format!("{}: read {done} of {total} entries, {} MiB", path.display(), bytes >> 20)
            }
            Progress::Download { what, done, total } => {
                format!("reading the {what}: {} %", done.saturating_mul(100) / total.max(1))
            }
        });
    }
}
