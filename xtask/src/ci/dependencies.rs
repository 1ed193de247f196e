//! Checks the dependencies against `deny.toml`, with cargo-deny.

use anyhow::{Context, Result};

use crate::step::{cargo, output, succeed};

const INSTALL: &str = "cannot run cargo-deny; install it with `cargo install --locked \
    cargo-deny@0.19.0`, or take the prebuilt package from conda-forge";

/// Checks every package of the workspace.
pub(super) fn check_licences() -> Result<String> {
    deny(&["--workspace", "--all-features"], &["licenses"])
}

/// Checks the packages of the shipped binary.
pub(super) fn check_duplicates() -> Result<String> {
    let binary = [
        "--manifest-path=crates/quorate/Cargo.toml",
        "--target=x86_64-unknown-linux-gnu",
        "--exclude-dev",
    ];
    deny(&binary, &["--deny=unnecessary-skip", "--deny=unmatched-skip", "bans"])
}

/// Runs one of cargo-deny's checks on some packages.
pub(crate) fn deny(packages: &[&str], check: &[&str]) -> Result<String> {
    output(cargo().args(["deny", "--version"])).context(INSTALL)?;
    let mut deny = cargo();
    deny.args(["deny", "--locked"]).args(packages);
    succeed(deny.args(["check", "--config=deny.toml"]).args(check))?;
    Ok(String::new())
}
