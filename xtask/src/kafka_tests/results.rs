//! Test results, stored as one file per test and controller so that a run can be resumed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::jvm::Controller;
use super::lists::Test;

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub(super) enum Outcome {
    Passed,
    /// The test did not start, for a reason that is independent of the controller.
    Skipped(String),
    Failed(String),
}

/// The outcomes of a method's variants, by JUnit display name.
pub(super) type Variants = BTreeMap<String, Outcome>;

/// The result of one test method with one controller.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Run {
    pub(super) build: u64,
    pub(super) variants: Variants,
    /// The failure that caused a second attempt.
    pub(super) first_failure: Option<String>,
    /// The log line that shows a crash or hang of the controller, in any attempt.
    pub(super) crash: Option<String>,
}

impl Run {
    pub(super) fn failures(&self) -> impl Iterator<Item = &str> {
        self.variants.values().filter_map(|outcome| match outcome {
            Outcome::Failed(failure) => Some(failure.as_str()),
            _ => None,
        })
    }

    pub(super) fn failed(&self) -> bool {
        self.failures().next().is_some()
    }

    pub(super) fn passes(&self) -> usize {
        self.variants.values().filter(|outcome| **outcome == Outcome::Passed).count()
    }

    pub(super) fn summary(&self) -> String {
        match self.failures().next() {
            Some(failure) => format!("failed ({})", brief(failure)),
            None if self.passes() == 0 => "skipped".into(),
            None if self.first_failure.is_some() => "passed on the second attempt".into(),
            None => "passed".into(),
        }
    }
}

/// Tells whether a log line reports a panic, or an abnormal exit that the shim noticed.
pub(super) fn is_crash(line: &str) -> bool {
    line.contains("the controller crashed or hung") || line.contains("panicked at")
}

/// Shortens a failure to one line.
pub(super) fn brief(failure: &str) -> String {
    failure.chars().take(240).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// The working directory, locked against other runs.
pub(super) struct Store {
    dir: PathBuf,
    _lock: File,
}

impl Store {
    pub(super) fn open(dir: PathBuf) -> Result<Store> {
        fs::create_dir_all(dir.join("results")).with_context(|| dir.display().to_string())?;
        let lock = File::create(dir.join("lock"))?;
        ensure!(lock.try_lock().is_ok(), "{} is in use by another run", dir.display());
        Ok(Store { dir, _lock: lock })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn path(&self, controller: &Controller, test: &Test, extension: &str) -> PathBuf {
        self.dir.join(format!("results/{test}.{}.{extension}", controller.name))
    }

    /// Returns `None` if the result is missing, or incomplete because a run was interrupted.
    pub(super) fn load(&self, controller: &Controller, test: &Test) -> Result<Option<Run>> {
        let path = self.path(controller, test, "json");
        if !path.try_exists()? {
            return Ok(None);
        }
        let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
        Ok(serde_json::from_slice(&bytes).ok())
    }

    pub(super) fn save(&self, controller: &Controller, test: &Test, run: &Run) -> Result<()> {
        let path = self.path(controller, test, "json");
        fs::write(&path, serde_json::to_vec(run)?).with_context(|| path.display().to_string())
    }

    pub(super) fn remove(&self, controller: &Controller, test: &Test) -> Result<()> {
        for extension in ["json", "1.log", "2.log"] {
            let path = self.path(controller, test, extension);
            if path.try_exists()? {
                fs::remove_file(&path).with_context(|| path.display().to_string())?;
            }
        }
        Ok(())
    }
}
