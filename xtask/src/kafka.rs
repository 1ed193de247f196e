//! `cargo xtask kafka`: downloads Apache Kafka releases and runs their servers and tools.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use quorate_testkit::Release;
use quorate_testkit::kafka::{SERVER, STORAGE, VERSIONS, dump_log};

use crate::step::step;

/// Flags of `cargo xtask kafka`.
#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Downloads missing Kafka releases from Maven Central.
    Get {
        /// The releases to download [default: all tested releases].
        versions: Vec<String>,
    },
    /// Runs a controller or broker, or both in one, until it is interrupted.
    Run {
        version: String,
        /// The server's properties file.
        properties: PathBuf,
    },
    /// Formats directories, as kafka-storage does: `storage VERSION format -t ID -c FILE`.
    Storage {
        version: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Prints segments and checkpoints, as kafka-dump-log does.
    DumpLog {
        version: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Runs any other class: `tool VERSION org.apache.kafka.tools.MetadataQuorumCommand ...`.
    Tool {
        version: String,
        class: String,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
}

/// Brings releases, or becomes one of their processes.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (version, class, args) = match &options.what {
        What::Get { versions } => {
            let all = VERSIONS.map(str::to_owned);
            return get(if versions.is_empty() { &all } else { versions });
        }
        What::Run { version, properties } => {
            (version, SERVER, vec![properties.display().to_string()])
        }
        What::Storage { version, args } => (version, STORAGE, args.clone()),
        What::DumpLog { version, args } => (version, dump_log(version), args.clone()),
        What::Tool { version, class, args } => (version, class.as_str(), args.clone()),
    };
    let release = Release::installed(version)?;
    Err(release.java(class).args(args).exec()).context("java does not start")
}

fn get(versions: &[String]) -> Result<String> {
    let mut downloaded = 0;
    for version in versions {
        if let Ok(release) = Release::installed(version) {
            println!("kafka: {version} is in {}", release.libs().display());
            continue;
        }
        step("kafka", version, || Ok(Release::install(version)?.libs().display().to_string()))?;
        downloaded += 1;
    }
    Ok(format!("{} releases, {downloaded} of them new", versions.len()))
}
