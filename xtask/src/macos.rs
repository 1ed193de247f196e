//! `cargo xtask macos`: type-checks the library for macOS. Nothing is linked or run.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::step::{cargo, output, root, succeed};

const TARGET: &str = "aarch64-apple-darwin";

/// With their dependencies, these are all that an embedder needs. The feature `security` is left
/// out, because its C code needs Apple's SDK.
const PACKAGES: [&str; 2] = ["quorate-node", "quorate-sim"];

pub(crate) fn run() -> Result<String> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(root()).args(["--print", "target-libdir", "--target", TARGET]);
    if !Path::new(String::from_utf8(output(&mut rustc)?)?.trim()).exists() {
        succeed(Command::new("rustup").current_dir(root()).args(["target", "add", TARGET]))
            .with_context(|| format!("install Rust's standard library for {TARGET}"))?;
    }
    let mut check = cargo();
    check.args(["check", "--locked", "--target", TARGET, "--features", "quorate-node/serde"]);
    succeed(check.args(PACKAGES.map(|package| format!("--package={package}"))))?;
    Ok(format!("{} for {TARGET}", PACKAGES.join(" and ")))
}
