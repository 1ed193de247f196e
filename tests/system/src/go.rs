//! Builds the Go programs of the checks and benchmarks.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use crate::step::{root, succeed, target};

/// Builds every program of a module, given by its path in the checkout. Returns their directory.
pub fn build(module: &str) -> Result<PathBuf> {
    let dir = target().join("go").join(module);
    std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let mut build = Command::new(go()?);
    build.current_dir(root().join(module)).args(["build", "-mod=readonly", "-buildvcs=false"]);
    succeed(build.arg("-o").arg(&dir).arg("./..."))
        .with_context(|| format!("cannot build {module}; its first build downloads Go modules"))?;
    Ok(dir)
}

fn go() -> Result<&'static str> {
    let starts = |go: &&str| {
        let mut version = Command::new(go);
        version.arg("version").stdin(Stdio::null()).stdout(Stdio::null());
        version.status().is_ok_and(|status| status.success())
    };
    let found = ["go", "/usr/local/go/bin/go"].into_iter().find(starts);
    found.context("cannot start go: install it from https://go.dev/dl")
}
