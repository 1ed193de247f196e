//! `cargo xtask kubernetes`: our own manifest, and Strimzi's configuration and start sequence.

mod api_server;
mod manifest;
mod strimzi;

use std::path::PathBuf;

use quorate_testkit::kafka::VERSIONS;

use crate::binary;
use crate::case::Case;
use crate::confine::{self, Confined, Users};
use crate::step::root;

const MANIFEST: &str = "kubernetes::manifest";

pub(crate) const CASES: &[Confined] = &[(MANIFEST, manifest::check)];

/// The subcommands of `cargo xtask kubernetes`.
#[derive(clap::Subcommand)]
pub(crate) enum Options {
    /// Runs the manifest's pods as processes, scales them up and replaces their volumes.
    Manifest,
    /// Runs Strimzi's configuration and start sequence against kube-apiserver; needs micromamba.
    Strimzi {
        /// The releases of Apache Kafka.
        #[arg(long, value_delimiter = ',', default_values = &VERSIONS[..2])]
        versions: Vec<String>,
    },
}

pub(crate) fn cases(options: Options) -> Vec<Case> {
    match options {
        Options::Manifest => {
            let case = Case::new(MANIFEST, |stage| {
                confine::run(MANIFEST, stage, Users::OnlyRoot)?;
                Ok("five voters, each lost volume healed, and one cluster throughout".to_owned())
            });
            vec![case.built_by(binary::debug)]
        }
        Options::Strimzi { versions } => {
            let case = |it: &String| Case::with_kafka("kubernetes::strimzi", it, strimzi::check);
            versions.iter().map(case).collect()
        }
    }
}

fn manifest_file() -> PathBuf {
    root().join("packaging/kubernetes/quorate.yaml")
}
