//! Small logs for the unit tests of checkers.

use bytes::Bytes;
use quorate_wire::batch::{encode_control, encode_data};
use quorate_wire::control::ControlRecord::{SnapshotFooter, SnapshotHeader};

use super::Log;

/// Returns a log with these files.
pub fn files(files: &[(&str, &[Bytes])]) -> Log {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, batches) in files {
        std::fs::write(dir.path().join(name), batches.concat()).expect("a file");
    }
    Log::load(dir.path()).expect("a log")
}

/// Returns a log of one segment.
pub fn log(start: i64, batches: &[Bytes]) -> Log {
    files(&[(&format!("{start:020}.log"), batches)])
}

/// Returns a log of one segment, after a snapshot of epoch 1 that has these records.
pub fn with_snapshot(start: i64, records: &[Bytes], batches: &[Bytes]) -> Log {
    let name = format!("{start:020}-0000000001.checkpoint");
    files(&[(&name, &snapshot(records)), (&format!("{start:020}.log"), batches)])
}

/// Returns the header, the data batch and the footer of a snapshot.
pub fn snapshot(records: &[Bytes]) -> [Bytes; 3] {
    let control = |base, record| encode_control(base, 1, 1, &[record]).expect("a control batch");
    let end = i64::try_from(records.len()).expect("few records") + 1;
    let (header, footer) = (SnapshotHeader(Default::default()), SnapshotFooter(Default::default()));
    [control(0, header), encode_data(1, 1, 1, records), control(end, footer)]
}
