//! `cargo xtask doctor`: stages each cause with real processes, and checks the diagnosis.
//!
//! Each case runs in namespaces in which only its own addresses can be reached and
//! only `localhost` resolves.

mod logs;
mod network;
mod nodes;
mod quorum;
mod registrations;
mod security;

use std::path::PathBuf;
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_testkit::{Process, stdout_of};

use crate::case::{Case, Stage};
use crate::{binary, confine};

/// The environment variables that give a confined copy of this process its case and directory.
const CASE: &str = "QUORATE_DOCTOR_CASE";
const DIR: &str = "QUORATE_DOCTOR_DIR";

const KAFKA: &str = "4.4.0";
const JAVA: &str = "java";

type Cause = (&'static str, fn(&Stage) -> Result<()>);

const CASES: &[Cause] = &[
    ("healthy", logs::healthy_under_load),
    ("logs-differ", logs::differ),
    ("voters-down", nodes::voters_down),
    ("cluster-id", nodes::wrong_cluster_id),
    ("replaced-disk", nodes::replaced_disk),
    ("two-clusters", nodes::two_clusters),
    ("two-static-clusters", nodes::two_static_clusters),
    ("stalled-apply", nodes::stalled_apply),
    ("stalled-disk", nodes::stalled_disk),
    ("under-repair", nodes::under_repair),
    ("partitions", network::partitions),
    ("addresses", network::wrong_addresses),
    ("unknown-name", network::unknown_name),
    ("vanished-hosts", network::vanished_hosts),
    ("broken-resolver", network::broken_resolver),
    ("client-security", security::client),
    ("peer-security", security::peers),
    ("registrations", registrations::stale),
    (JAVA, nodes::with_java),
];

/// Flags of `cargo xtask doctor`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
    /// Leave out the case with a Java controller.
    #[arg(long, conflicts_with = "cases")]
    quick: bool,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_selected = |name: &&str| match options.cases.is_empty() {
        true => !options.quick || *name != JAVA,
        false => options.cases.iter().any(|case| case == name),
    };
    let cases = CASES.iter().map(|(name, _)| *name).filter(is_selected).map(|name| match name {
        JAVA => Case::with_kafka("doctor::java", KAFKA, |stage, _| confined(JAVA, stage)),
        _ => Case::new(format!("doctor::{name}"), move |stage| confined(name, stage)),
    });
    cases.map(|case| case.built_by(binary::debug)).collect()
}

fn confined(name: &str, stage: &Stage) -> Result<String> {
    stdout_of(Command::new("strace").arg("-V")).context("install strace")?;
    let tmp = stage.dir.join("tmp");
    fs::create_dir(&tmp)?;
    confine::check(&tmp)?;
    // Nodes restart throughout the case, and a rebuild must not change what they run.
    fs::copy(&stage.binary, stage.dir.join("quorate"))?;
    let program = env::current_exe()?;
    let mut command = confine::command(program.to_str().context("a path is not UTF-8")?, &tmp);
    command.env(CASE, name).env(DIR, &stage.dir).stdin(Stdio::null());
    let status = Process::spawn(name, &mut command)?.wait(Duration::from_secs(1800))?;
    let error = fs::read_to_string(stage.dir.join("error.txt")).unwrap_or_default();
    ensure!(status.success(), "the confined process ended with {status}: {error}");
    Ok("diagnosed correctly".to_owned())
}

/// Runs a case and exits, if this process is the confined copy. Call it first in `main`.
pub fn run_if_confined() {
    let (Ok(name), Some(dir)) = (env::var(CASE), env::var_os(DIR)) else { return };
    let dir = PathBuf::from(dir);
    let stage = Stage { name, binary: dir.join("quorate"), dir: dir.join("tmp/case") };
    let run = || {
        let (_, case) =
            CASES.iter().find(|(name, _)| *name == stage.name).context("no such case")?;
        crate::network::create()?;
        fs::create_dir_all(&stage.dir)?;
        case(&stage)
    };
    let Err(error) = run() else { process::exit(0) };
    // The temporary files disappear with this process.
    let _ = stdout_of(Command::new("cp").arg("-r").arg(&stage.dir).arg(&dir));
    let _ = fs::write(dir.join("error.txt"), format!("{error:#}"));
    process::exit(1);
}
