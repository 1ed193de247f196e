//! `cargo xtask macos`: type-checks the library for macOS. Nothing is linked or run.

use anyhow::Result;

use crate::step::{add_rust_target, cargo, succeed};

const TARGET: &str = "aarch64-apple-darwin";

/// With their dependencies, these are all that an embedder needs. The feature `security` is left
/// out, because its C code needs Apple's SDK.
const PACKAGES: [&str; 2] = ["quorate-node", "quorate-sim"];

pub(crate) fn run() -> Result<String> {
    add_rust_target(TARGET)?;
    let mut check = cargo();
    check.args(["check", "--locked", "--target", TARGET, "--features", "quorate-node/serde"]);
    succeed(check.args(PACKAGES.map(|package| format!("--package={package}"))))?;
    Ok(format!("{} for {TARGET}", PACKAGES.join(" and ")))
}
