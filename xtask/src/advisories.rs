//! `cargo xtask advisories`: compares the lock file with a local copy of RustSec's database.

use std::path::PathBuf;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use crate::ci::dependencies::deny;
use crate::step::{cargo, succeed};

/// Flags of `cargo xtask advisories`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// First download or update the database. Without this flag, no host is contacted.
    #[arg(long)]
    fetch: bool,
    /// Fail if there is no database.
    #[arg(long)]
    require: bool,
}

/// Returns `None` if there is no database, so that nothing was checked.
pub(crate) fn run(options: &Options) -> Result<Option<String>> {
    if options.fetch {
        succeed(cargo().args(["deny", "fetch", "--config=deny.toml", "db"]))?;
    }
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo"))).context("no home")?;
    let dir = home.join("advisory-dbs");
    let mut copies = fs::read_dir(&dir).into_iter().flatten().flatten();
    if !copies.any(|copy| copy.path().join("crates").is_dir()) {
        let reason = format!(
            "{} has no advisory database, so the dependencies were NOT CHECKED for known \
             vulnerabilities; run `cargo xtask advisories --fetch`",
            dir.display()
        );
        ensure!(!options.require && !options.fetch, reason);
        println!("SKIP advisories: {reason}");
        return Ok(None);
    }
    deny(&["--offline", "--workspace", "--all-features"], &["advisories"])?;
    Ok(Some(format!("no advisory in {} applies", dir.display())))
}
