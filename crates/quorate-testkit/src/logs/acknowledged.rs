//! Checks a log against the `ack ID OFFSET EPOCH` lines of `quorate run --workload`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::Log;
use crate::matching_lines;

/// Checks that the log has every record that these outputs acknowledge. Returns their number.
pub fn check_acknowledged(outputs: &[PathBuf], log_dir: &Path) -> Result<usize> {
    match check_acknowledged_to_end(outputs, log_dir)? {
        (count, None) => Ok(count),
        (_, Some(line)) => bail!("acknowledged, but not in the log: {line}"),
    }
}

/// Checks the acknowledged records below the log's end. Returns their number, and the first
/// acknowledgement beyond the end.
pub fn check_acknowledged_to_end(
    outputs: &[PathBuf],
    log_dir: &Path,
) -> Result<(usize, Option<String>)> {
    let batches: Vec<_> = Log::load(log_dir)?.intact_batches().collect();
    let (mut count, mut beyond_end) = (0, None);
    for output in outputs.iter().filter(|output| output.exists()) {
        for line in matching_lines(output, |line| line.starts_with("ack "))? {
            let words: Vec<&str> = line.split(' ').collect();
            // A killed process may have left half a line.
            let &[_, id, offset, epoch] = words.as_slice() else { continue };
            let offset: i64 = offset.parse().with_context(|| line.clone())?;
            let index = batches.partition_point(|batch| batch.end_offset() <= offset);
            let Some(batch) = batches.get(index) else {
                beyond_end.get_or_insert(line);
                continue;
            };
            ensure!(batch.base_offset() <= offset, "acknowledged, but not in the log: {line}");
            let has_id = batch.bytes().windows(id.len()).any(|bytes| bytes == id.as_bytes());
            let has_epoch = batch.leader_epoch().to_string() == epoch;
            ensure!(has_id && has_epoch, "acknowledged, but another record is there: {line}");
            count += 1;
        }
    }
    ensure!(count > 0, "nothing was acknowledged");
    Ok((count, beyond_end))
}
