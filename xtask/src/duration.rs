//! Durations on the command line.

use std::time::Duration;

use anyhow::{Result, bail};

/// Parses `90s`, `30m` or `2h`.
pub(crate) fn parse(text: &str) -> Result<Duration> {
    for (unit, seconds) in [('s', 1), ('m', 60), ('h', 3600)] {
        if let Some(Ok(number)) = text.strip_suffix(unit).map(str::parse::<u32>) {
            return Ok(Duration::from_secs(u64::from(number) * seconds));
        }
    }
    bail!("give a whole number and s, m or h, such as 30m")
}
