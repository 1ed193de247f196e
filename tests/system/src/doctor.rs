//! `cargo xtask doctor`: stages each cause with real processes, and checks the diagnosis.
//!
//! The cases run concurrently, in namespaces in which only their own addresses can be reached and
//! only `localhost` resolves.

mod logs;
mod network;
mod nodes;
mod quorum;
mod registrations;
mod security;

use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use quorate_testkit::{Process, Release, stdout_of};

use self::quorum::Stage;
use crate::step::{step, target};
use crate::{binary, confine};

const CHECK: &str = "doctor";
const KAFKA: &str = "4.4.0";
const JAVA: &str = "java";

type Case = (&'static str, fn(&Stage) -> Result<()>);

const CASES: &[Case] = &[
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
pub struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
    /// Leave out the case with a Java controller.
    #[arg(long, conflicts_with = "cases")]
    quick: bool,
    /// The directory of the run, for the confined copy of this process.
    #[arg(long, hide = true)]
    confined: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<String> {
    let is_selected = |name: &str| match options.cases.is_empty() {
        true => !options.quick || name != JAVA,
        false => options.cases.iter().any(|case| case == name),
    };
    let cases: Vec<Case> = CASES.iter().copied().filter(|(name, _)| is_selected(name)).collect();
    if let Some(dir) = &options.confined {
        let result = run_cases(dir, &cases).inspect_err(|error| println!("{CHECK}: {error:#}"));
        // The parent prints the verdict.
        process::exit(result.is_err().into());
    }
    stdout_of(Command::new("strace").arg("-V")).context("install strace")?;
    if is_selected(JAVA) {
        Release::install(KAFKA)?;
    }
    let binary = binary::debug(CHECK)?;
    let dir = target().join(CHECK).join(process::id().to_string());
    let tmp = dir.join("tmp");
    fs::create_dir_all(&tmp).with_context(|| dir.display().to_string())?;
    confine::check(&tmp)?;
    // Nodes restart throughout the run, and a rebuild must not change what they run.
    fs::copy(&binary, dir.join("quorate")).with_context(|| binary.display().to_string())?;
    let xtask = std::env::current_exe()?;
    let mut command = confine::command(xtask.to_str().context("xtask's path is not UTF-8")?, &tmp);
    command.arg(CHECK).args(cases.iter().map(|(name, _)| name)).arg("--confined").arg(&dir);
    let mut confined = Process::spawn(CHECK, command.stdin(Stdio::null()))?;
    let status = confined.wait(Duration::from_secs(1800))?;
    ensure!(status.success(), "the confined process ended with {status}; see {}", dir.display());
    fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
    Ok(format!("{} cases", cases.len()))
}

fn run_cases(dir: &Path, cases: &[Case]) -> Result<()> {
    crate::network::create()?;
    let run_case = |(name, case): Case| {
        let stage = Stage { name, binary: dir.join("quorate"), dir: dir.join("tmp").join(name) };
        fs::create_dir_all(&stage.dir)?;
        step(CHECK, name, || case(&stage).map(|()| String::new())).inspect_err(|error| {
            println!("{CHECK}: {error:#}");
            // The temporary files disappear with this process.
            let _ = stdout_of(Command::new("cp").arg("-r").arg(&stage.dir).arg(dir));
        })
    };
    let failed = thread::scope(|scope| {
        let threads: Vec<_> =
            cases.iter().map(|it| (it.0, scope.spawn(|| run_case(*it)))).collect();
        let results = threads.into_iter().map(|(name, thread)| (name, thread.join()));
        let failed = results.filter(|(_, result)| !matches!(result, Ok(Ok(()))));
        failed.map(|(name, _)| name).collect::<Vec<_>>()
    });
    failed.is_empty().then_some(()).ok_or_else(|| anyhow!("failed: {}", failed.join(", ")))
}
