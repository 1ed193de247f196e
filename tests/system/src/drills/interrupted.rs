//! An installation is interrupted at each of its renames and syncs, and then repeated.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, TIMEOUT, copy_dir};

use super::steps::{Steps, install_line};
use crate::case::Stage;

/// Needs no JVM. strace counts each system call by itself.
pub(super) fn run(stage: &Stage) -> Result<()> {
    let steps = Steps { stage, security: "" };
    let mut cluster = stage.builder().controllers([NodeSpec::quorate()]).start()?;
    quorate_testkit::wait_for("committed metadata", TIMEOUT, || {
        Ok(steps.connect(&cluster, "backup --force --output backup").ok())
    })?;
    cluster.end_all()?;
    steps.install(
        &steps.dry_run(&cluster, "recover --source node-1/data", &[])?,
        "plan",
        "",
        &[],
    )?;
    let (data, original) = (cluster.node(1)?.data(), stage.dir.join("original"));
    copy_dir(&data, &original)?;
    let install = install_line("plan", 1);
    let mut interruptions = 0;
    for call in ["/^rename", "fsync", "fdatasync"] {
        for nth in 1.. {
            fs::remove_dir_all(&data)?;
            copy_dir(&original, &data)?;
            // A shell's background job ignores SIGINT, and so would its children.
            let mut strace = Command::new("env");
            strace.args(["--default-signal=INT", "strace"]);
            let inject = format!("inject={call}:signal=INT:when={nth}");
            strace.current_dir(&stage.dir).args(["-f", "-o", "strace.log", "-e", &inject]);
            strace.arg(&stage.binary).args(install.split(' '));
            if quorate_testkit::run(&mut strace, TIMEOUT)?.status.success() {
                break;
            }
            let trace = fs::read_to_string(stage.dir.join("strace.log"))?;
            ensure!(trace.contains("killed by SIGINT"), "{call} {nth} was not interrupted");
            interruptions += 1;
            steps.expect(0, &install)?;
            cluster.start_controllers()?;
            let quorum = cluster.wait_for_voters()?;
            ensure!(quorum.high_watermark > 1 << 48, "after {call} {nth}: {quorum:?}");
            cluster.kill_all();
        }
    }
    ensure!(interruptions >= 8, "only {interruptions} system calls were interrupted");
    stage.step("repeat the installation", || Ok(format!("after {interruptions} interruptions")))
}
