//! Saves the rows of a joining database as a backup, before a snapshot of the cluster replaces them.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use quorate_app::{Save, history};
use quorate_driver::{Directory, SnapshotRecords};
use quorate_storage::{RealFs, Snapshots};

use super::backup::Part;
use super::initial_state::POSITION;
use super::{Backup, BackupError};

/// The name of the cluster in the file. A restore must not pass for a recovery of the node's own.
const CLUSTER: &str = "replaced-state";
/// Always the same name, so that crashes during the save do not fill the disk.
const PART_FILE: &str = "quorate-replaced.part";

pub(super) fn saver(directory: &Directory<RealFs>) -> Save {
    let (fs, options) = directory.opened_with();
    let disk = Snapshots::new(fs, &options.dir).with_reserve_for(options.limits.segment_bytes);
    Box::new(move |hash, records| {
        // With the hash in the name, a load that fails at every start leaves only one file.
        let file = options.dir.join(format!("quorate-replaced-{hash:016x}.backup"));
        if !file.try_exists()? {
            save(&options.dir, &file, records, disk.reserve_bytes(), || disk.free_bytes())?;
        }
        // An earlier process may have crashed between its rename and this sync.
        File::open(&options.dir)?.sync_all()?;
        tracing::warn!(
            target: "quorate_node::app", file = %file.display(),
            "a snapshot replaces this node's state, which may have had rows of its own. \
             `Recovery::restore` reads the saved state; delete the file if the state was empty"
        );
        Ok(())
    })
}

fn save(
    dir: &Path,
    file: &Path,
    records: SnapshotRecords,
    reserve_bytes: u64,
    free_bytes: impl Fn() -> Option<u64>,
) -> Result<(), BackupError> {
    let part = dir.join(PART_FILE);
    let failed = |source| BackupError::Io { path: part.clone(), source };
    let mut options = File::options();
    let out = options.write(true).create(true).truncate(true).mode(0o600).open(&part);
    let out = out.map_err(failed)?;
    let parts = history::with_failures(records).map(|record| {
        let failed = |reason| BackupError::Invalid(format!("the snapshot failed: {reason}"));
        record.map(Part::Record).map_err(failed)
    });
    let write = || {
        let limited = AboveReserve { out: &out, written_bytes: 0, reserve_bytes, free_bytes };
        Backup::new(CLUSTER.to_owned(), POSITION, Vec::new())
            .write(limited, &part, POSITION, parts)?;
        out.sync_all().map_err(failed)?;
        Backup::verify(&part)?;
        fs::rename(&part, file).map_err(failed)
    };
    write().inspect_err(|_| drop(fs::remove_file(&part)))
}

/// A writer that leaves the log its reserve. As with a snapshot, a small file needs to leave no more
/// than its own size, so that an empty database can join on a small disk.
struct AboveReserve<'a, F> {
    out: &'a File,
    written_bytes: u64,
    reserve_bytes: u64,
    free_bytes: F,
}

impl<F: Fn() -> Option<u64>> Write for AboveReserve<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let more = bytes.len() as u64;
        let reserve = self.reserve_bytes.min(self.written_bytes + more);
        if let Some(free) = (self.free_bytes)().filter(|free| *free < more + reserve) {
            let reason = format!(
                "the disk has only {free} bytes free, of which {reserve} are kept for the log"
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        let written = self.out.write(bytes)?;
        self.written_bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_state_that_would_take_the_reserve_leaves_no_file() {
        const RESERVE_BYTES: u64 = 1 << 20;
        for (state_bytes, disk_bytes, fits) in
            [(2 << 20, 4 << 20, true), (2 << 20, 5 << 19, false), (100, 16 << 10, true)]
        {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("saved");
            let free_bytes = || {
                let used = fs::metadata(dir.path().join(PART_FILE)).unwrap().len();
                Some(disk_bytes - used)
            };
            let records = Box::new([Bytes::from(vec![b'Q'; state_bytes])].into_iter());
            let saved = save(dir.path(), &file, records, RESERVE_BYTES, free_bytes);
            match saved {
                Ok(()) => assert!(fits && file.exists()),
                Err(error) => {
                    assert!(!fits && error.to_string().contains("kept for the log"), "{error}");
                }
            }
            assert_eq!(dir.path().read_dir().unwrap().count(), usize::from(fits));
        }
    }
}
