//! Checks the dependencies: that the lock files are current, and the rules of `deny.toml`.

use anyhow::{Context, Result};

use super::OTHER_WORKSPACES;
use crate::step::{cargo, output, succeed};

const INSTALL: &str = "cannot run cargo-deny; install it with `cargo install --locked \
    cargo-deny@0.19.0`, or take the prebuilt package from conda-forge";

/// Checks the lock files of the other workspaces. A changed dependency of our libraries can outdate
/// them, and the gate does not build them all.
pub(super) fn check_locks() -> Result<String> {
    for manifest in OTHER_WORKSPACES {
        let update = ["update", "--workspace", "--manifest-path", manifest];
        succeed(cargo().args(update).args(["--locked", "--quiet"])).with_context(|| {
            format!("if the lock file is outdated, run `cargo {}`", update.join(" "))
        })?;
    }
    Ok(format!("{} lock files", OTHER_WORKSPACES.len()))
}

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
