//! Waiting for a condition.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// A timeout that is long enough for a JVM to start, or for an election, on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(180);

const MAX_BACKOFF: Duration = Duration::from_millis(50);

/// Calls `poll` until it returns a value or an error. `what` names the condition in the error for a
/// timeout.
pub fn wait_for<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        if let Some(found) = poll()? {
            return Ok(found);
        }
        let elapsed = start.elapsed();
        ensure!(elapsed < timeout, "timed out after {timeout:?} waiting for: {what}");
        thread::sleep((elapsed / 4).clamp(Duration::from_millis(1), MAX_BACKOFF));
    }
}
