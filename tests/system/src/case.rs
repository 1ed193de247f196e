//! One system test, and the directory and binary with which it runs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{ClusterBuilder, ProcessCluster, Release};

use crate::binary;
use crate::step::{step, target};

/// Properties with which a pause of the machine causes no election. A case that requires a stable
/// leader sets them, so that only the product can fail it.
pub(crate) const LONG_FETCH_TIMEOUT: &str = "controller.quorum.fetch.timeout.ms=30000\n";

/// Properties with which voters wait for a slow winner of an election to announce itself. A case
/// that transfers the leadership to a JVM sets them: on a busy machine, that takes over a second.
pub(crate) const LONG_ELECTION_TIMEOUT: &str = "controller.quorum.election.timeout.ms=5000\n";

type Work = Box<dyn Fn(&Stage) -> Result<String> + Send>;

/// A system test. It returns a summary of what it checked.
pub struct Case {
    /// The parts are joined by `::`. A part starts with `kafka` if the case starts Kafka's JVMs.
    pub name: String,
    build: fn(&str) -> Result<PathBuf>,
    work: Work,
}

impl Case {
    /// Creates a case for the release binary.
    pub fn new(
        name: impl Into<String>,
        work: impl Fn(&Stage) -> Result<String> + Send + 'static,
    ) -> Case {
        Case { name: name.into(), build: binary::release, work: Box::new(work) }
    }

    /// Creates a case for a Kafka release, which is downloaded if necessary.
    pub(crate) fn with_kafka(
        name: &str,
        version: &str,
        work: impl Fn(&Stage, &Release) -> Result<String> + Send + 'static,
    ) -> Case {
        let version = version.to_owned();
        Case::new(format!("{name}::kafka-{version}"), move |stage| {
            work(stage, &Release::install(&version)?)
        })
    }

    /// Uses another build of the binary.
    pub(crate) fn built_by(self, build: fn(&str) -> Result<PathBuf>) -> Case {
        Case { build, ..self }
    }

    /// Builds no binary, for a case that starts no node.
    pub(crate) fn without_binary(self) -> Case {
        self.built_by(|_| Ok(PathBuf::new()))
    }

    /// Runs the case in a new directory, which is kept only after a failure.
    pub fn run(&self) -> Result<String> {
        let binary = (self.build)(&self.name)?;
        let parent = target().join("system");
        fs::create_dir_all(&parent).with_context(|| parent.display().to_string())?;
        let prefix = self.name.replace("::", "-") + "-";
        let dir = tempfile::Builder::new().prefix(&prefix).tempdir_in(parent)?.keep();
        println!("{}: directories and logs in {}", self.name, dir.display());
        let stage = Stage { name: self.name.clone(), binary, dir };
        let dir = stage.dir.display();
        let summary = (self.work)(&stage).with_context(|| format!("see {dir}"))?;
        fs::remove_dir_all(&stage.dir).with_context(|| dir.to_string())?;
        Ok(summary)
    }
}

/// Runs cases in turn. A failure does not stop the others.
pub fn run_all(cases: &[Case]) -> Result<String> {
    let (mut summaries, mut failures) = (Vec::new(), Vec::new());
    for case in cases {
        let label = if cases.len() > 1 { format!("{}: ", case.name) } else { String::new() };
        match case.run() {
            Ok(summary) => summaries.push(label + &summary),
            Err(error) => {
                println!("{}: failed: {error:#}", case.name);
                failures.push(format!("{label}{error:#}"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(summaries.join("; "))
}

/// The inputs of a running case.
pub struct Stage {
    /// The name of the case, which starts each line of its output.
    pub name: String,
    /// The `quorate` binary under test.
    pub binary: PathBuf,
    /// An empty directory.
    pub dir: PathBuf,
}

impl Stage {
    pub(crate) fn builder(&self) -> ClusterBuilder {
        ProcessCluster::builder(&self.binary, &self.dir)
    }

    /// Returns the stage for a part of the case that needs a directory of its own.
    pub(crate) fn within(&self, dir: impl AsRef<Path>) -> Stage {
        Stage { name: self.name.clone(), binary: self.binary.clone(), dir: self.dir.join(dir) }
    }

    /// Runs a step, and prints its time and summary.
    pub(crate) fn step(&self, name: &str, work: impl FnOnce() -> Result<String>) -> Result<()> {
        step(&self.name, name, work)
    }
}

/// Returns a value's name on the command line.
pub fn name_of(value: &impl clap::ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn every_failure_is_reported_and_keeps_its_directory() {
        let failing = |name| Case::new(name, |_| bail!("broken")).without_binary();
        let error = run_all(&[failing("first"), failing("second")]).unwrap_err().to_string();
        let dirs = error.split("; ").zip(["first: see ", "second: see "]).map(|(text, start)| {
            text.strip_prefix(start).and_then(|rest| rest.strip_suffix(": broken")).unwrap()
        });
        assert_eq!(dirs.map(|dir| fs::remove_dir(dir).unwrap()).count(), 2);
    }
}
