//! The librdkafka under kcat: the system's, or a current one from its makers' Python package.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use crate::step::target;

const PACKAGE: &str = "confluent-kafka==2.16.2";

/// Returns the current library, and downloads it first if necessary.
pub(super) fn current() -> Result<PathBuf> {
    let dir = target().join("tools").join(PACKAGE.replace("==", "-"));
    let libraries = dir.join("confluent_kafka.libs");
    if !libraries.exists() {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--no-deps", "--only-binary", ":all:", PACKAGE]);
        stdout_of(pip.arg("--target").arg(&dir)).context("cannot download librdkafka with pip")?;
    }
    let mut files = libraries.read_dir()?.flatten();
    let file = files.find(|it| it.file_name().to_string_lossy().starts_with("librdkafka"));
    Ok(file.with_context(|| format!("{} has no librdkafka", libraries.display()))?.path())
}

/// Returns the name and version that kcat reports, with this library or its own.
pub(super) fn version(library: Option<&Path>) -> Result<String> {
    let text =
        stdout_of(Command::new("kcat").envs(library.map(|it| ("LD_PRELOAD", it))).arg("-V"))?;
    let version = text.split_once(", librdkafka ").and_then(|(_, rest)| rest.split(' ').next());
    Ok(format!("librdkafka {}", version.context("kcat -V does not name librdkafka")?))
}
