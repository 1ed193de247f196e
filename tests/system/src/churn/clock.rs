//! Clocks that a test can move ahead, for dynamically linked nodes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use crate::step::root;

/// The wall clock and the monotonic clock of all nodes.
pub(super) struct Clock {
    /// Runs its arguments with these clocks, under the same process id.
    pub(super) wrapper: Command,
    file: File,
    offset: Duration,
}

impl Clock {
    /// Compiles the preloaded library into `dir`.
    pub(super) fn build(dir: &Path) -> Result<Clock> {
        let library = dir.join("clock.so");
        let mut compiler = Command::new("cc");
        compiler.args(["-std=c23", "-shared", "-fPIC", "-O2", "-Wall", "-o"]).arg(&library);
        compiler.arg(root().join("tests/system/src/churn/clock.c")).arg("-ldl");
        stdout_of(&mut compiler).context("cannot compile the clock library")?;
        let path = dir.join("clock-offset");
        let mut wrapper = Command::new("env");
        wrapper.arg(format!("LD_PRELOAD={}", library.display()));
        wrapper.arg(format!("CLOCK_OFFSET_FILE={}", path.display()));
        let mut clock = Clock { wrapper, file: File::create(path)?, offset: Duration::ZERO };
        clock.advance(Duration::ZERO)?;
        Ok(clock)
    }

    /// Moves both clocks ahead by whole seconds. The nodes must be paused, or they could read a
    /// partly written offset.
    pub(super) fn advance(&mut self, step: Duration) -> Result<()> {
        self.offset += step;
        Ok(self.file.write_all_at(&self.offset.as_secs().to_ne_bytes(), 0)?)
    }

    pub(super) fn now(&self) -> SystemTime {
        SystemTime::now() + self.offset
    }
}
