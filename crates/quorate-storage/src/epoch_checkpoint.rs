//! `leader-epoch-checkpoint`: the first offset of each epoch.
//!
//! Recovery takes the epochs from the batches, and uses this file only to check them. It may lag
//! behind the log. Kafka trusts it, so it names no epoch that the log lacks, except one that is about
//! to begin at the log end. Kafka drops such an entry at startup.

use std::path::{Path, PathBuf};

use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::small_file;

/// The file's name in the log directory.
pub(crate) const FILE_NAME: &str = "leader-epoch-checkpoint";

pub(crate) fn path(log_dir: &Path) -> PathBuf {
    log_dir.join(FILE_NAME)
}

/// What the file says, or why it does not read. Absent and empty files have no entries.
pub(crate) fn read<F: FileSystem>(
    fs: &F,
    log_dir: &Path,
) -> Result<Result<Vec<(Epoch, Offset)>, String>, StorageError> {
    let content = small_file::read(fs, &path(log_dir))?.unwrap_or_default();
    Ok(match str::from_utf8(&content) {
        Ok(text) => parse(text),
        Err(_) => Err("is not UTF-8".to_owned()),
    })
}

/// Forgets what is known of epochs before this offset, at which a log begins.
pub(crate) fn begin_at(epochs: &mut Vec<(Epoch, Offset)>, start: Offset) {
    let begun = epochs.partition_point(|(_, begins)| *begins <= start);
    epochs.drain(..begun.saturating_sub(1));
    if let Some((_, begins)) = epochs.first_mut() {
        *begins = start.max(*begins);
    }
}

/// Whether the entries of the file are the first of these epochs, those of a log that begins at
/// `start`. They may begin earlier, if segments were deleted since. Given a snapshot they may begin
/// later: Kafka keeps them from its oldest snapshot on, even while it keeps the first segment.
pub(crate) fn follows(
    entries: &[(Epoch, Offset)],
    epochs: &[(Epoch, Offset)],
    start: Offset,
    snapshot: Option<OffsetAndEpoch>,
) -> bool {
    let mut entries = entries.to_vec();
    begin_at(&mut entries, start);
    let Some(((first, offset), later)) = entries.split_first() else { return true };
    let Some(at) = epochs.iter().position(|(epoch, _)| epoch == first) else {
        let lags = epochs.first().is_some_and(|(epoch, _)| first < epoch) && *offset <= start;
        return start > Offset::ZERO && lags && later.is_empty();
    };
    let Some(((_, begins), rest)) = epochs.get(at..).and_then(<[_]>::split_first) else {
        return false;
    };
    let is_trimmed = start > Offset::ZERO || snapshot.is_some_and(|id| *offset <= id.offset);
    let fits = if is_trimmed { offset >= begins } else { at == 0 && offset == begins };
    fits && rest.starts_with(later)
}

pub(crate) fn format(epochs: &[(Epoch, Offset)]) -> String {
    let mut text = format!("0\n{}\n", epochs.len());
    for (epoch, start) in epochs {
        text.push_str(&format!("{epoch} {start}\n"));
    }
    text
}

fn parse(text: &str) -> Result<Vec<(Epoch, Offset)>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut lines = text.lines();
    match lines.next() {
        Some("0") => {}
        other => return Err(format!("line 1 is {other:?}, expected version 0")),
    }
    let count = lines.next().unwrap_or_default();
    let count: usize = count.parse().map_err(|_| format!("line 2, {count:?}, is not a number"))?;
    let mut entries: Vec<(Epoch, Offset)> = Vec::new();
    for line in lines {
        let entry = line.split_once(' ').and_then(|(epoch, start)| {
            Some((Epoch(epoch.parse().ok()?), Offset(start.parse().ok()?)))
        });
        let entry = entry.ok_or_else(|| format!("{line:?} is not an epoch and an offset"))?;
        if entries.last().is_some_and(|last| last.0 >= entry.0 || last.1 > entry.1) {
            return Err(format!("{line:?} is out of order"));
        }
        entries.push(entry);
    }
    if entries.len() != count {
        return Err(format!("line 2 says {count} entries, but there are {}", entries.len()));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_may_lag_behind_the_log_and_its_start() {
        let of = |entries: &[(i32, i64)]| -> Vec<(Epoch, Offset)> {
            entries.iter().map(|(epoch, start)| (Epoch(*epoch), Offset(*start))).collect()
        };
        let whole = of(&[(1, 0), (3, 5), (4, 8)]);
        for (start, left) in [
            (0, of(&[(1, 0), (3, 5), (4, 8)])),
            (4, of(&[(1, 4), (3, 5), (4, 8)])),
            (5, of(&[(3, 5), (4, 8)])),
            (6, of(&[(3, 6), (4, 8)])),
            (8, of(&[(4, 8)])),
            (9, of(&[(4, 9)])),
        ] {
            let mut epochs = whole.clone();
            begin_at(&mut epochs, Offset(start));
            assert_eq!(epochs, left, "from {start}");
            // A file that is older than the start, and one of Kafka's, which begins later.
            let later = of(&[(4, 10)]);
            for entries in [&whole[..], &whole[..2], &left[..], &left[..1], &[], &later[..]] {
                let fits = start > 0 || entries != later;
                assert_eq!(
                    follows(entries, &epochs, Offset(start), None),
                    fits,
                    "{entries:?} {start}"
                );
            }
            for entries in [of(&[(2, 20)]), of(&[(3, 4), (4, 10)]), of(&[(4, 8), (9, 20)])] {
                assert!(!follows(&entries, &epochs, Offset(start), None), "{entries:?} {start}");
            }
        }
        let mut none = Vec::new();
        begin_at(&mut none, Offset(7));
        assert_eq!(none, []);
    }

    #[test]
    fn reads_what_kafka_writes_and_refuses_the_rest() {
        let entries = vec![(Epoch(1), Offset(0)), (Epoch(3), Offset(4))];
        assert_eq!(format(&entries), "0\n2\n1 0\n3 4\n");
        assert_eq!(parse("0\n2\n1 0\n3 4\n"), Ok(entries));
        assert_eq!(parse(""), Ok(vec![]));
        for bad in ["1\n0\n", "0\n", "0\n2\n1 0\n", "0\n1\n1\n", "0\n2\n3 0\n1 4\n", "0\n1\n1 x\n"]
        {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }
}
