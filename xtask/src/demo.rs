//! `cargo xtask demo`: downloads Kafka, and runs `quorate dev --brokers 3` with it.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::Release;
use quorate_testkit::kafka::VERSIONS;

/// Flags of `cargo xtask demo`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The release of Apache Kafka.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
    /// More flags of `quorate dev`, such as --no-early-fencing.
    #[arg(allow_hyphen_values = true)]
    flags: Vec<String>,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    println!("demo: getting Apache Kafka {}", options.version);
    let home = Release::install(&options.version)?.home();
    let mut dev = Command::new(crate::binary::debug("demo")?);
    dev.env("KAFKA_HOME", home).args(["dev", "--brokers", "3"]).args(&options.flags);
    Err(dev.exec()).context("cannot start quorate")
}
