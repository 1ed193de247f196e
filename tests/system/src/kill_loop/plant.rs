//! The planted bugs that the kill loop must detect.

use std::fmt;
use std::path::PathBuf;

use anyhow::Result;
use clap::ValueEnum;

use crate::case::name_of;
use crate::planted;

/// Which fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Plant {
    /// Appended data are not synced.
    Fdatasync,
    /// A directory is not synced after a rename.
    DirSync,
    /// The election state is reported as durable, and later writes proceed, before it is written.
    Barrier,
}

impl fmt::Display for Plant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name_of(self))
    }
}

/// Returns a power-cut binary with the fault.
pub(super) fn build(plant: Plant) -> Result<PathBuf> {
    planted::binary("kill-loop", &plant.to_string(), "quorate", "quorate/power-cut")
}
