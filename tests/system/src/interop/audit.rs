//! The checks that end every run with real brokers.

use anyhow::{Context, Result, ensure};
use quorate_testkit::logs::{self, Log};
use quorate_testkit::{End, Node, ProcessCluster, Release, matching_lines};

use super::{dump_log, say_errors};

/// Stops the cluster. Checks that no process had exited or logged a fault, that the controllers
/// have the same log, and that kafka-dump-log reads all of a Quorate controller's log.
pub(super) fn finish(
    check: &str,
    cluster: &mut ProcessCluster,
    release: &Release,
) -> Result<String> {
    logs::compare_committed(cluster)?;
    cluster.check()?;
    let ours = cluster.controllers().find(|node| !node.is_java());
    let (id, log_dir) = ours.map(|node| (node.id, node.log_dir())).context("no Quorate node")?;
    cluster.end(id, End::Terminate)?;
    cluster.kill_all();

    say_errors(check, cluster)?;
    cluster.nodes().try_for_each(check_faults)?;

    let dump = dump_log::dump(release, &log_dir)?;
    ensure!(dump.complaints.is_empty(), "kafka-dump-log reports {:?}", dump.complaints);
    let dumped = dump.records.iter().filter(|line| line.starts_with('|')).count();
    let written: i32 = Log::open(&log_dir)?.intact_batches().map(|it| it.record_count()).sum();
    ensure!(
        dumped == usize::try_from(written)?,
        "kafka-dump-log read {dumped} of {written} records"
    );
    Ok(format!("kafka-dump-log read {dumped} records"))
}

/// Fails if a node has logged a fault.
pub(crate) fn check_faults(node: &Node) -> Result<()> {
    let faults = matching_lines(&node.log(), |line| match node.is_java() {
        // A broker only logs a record that it cannot decode or apply, and keeps running.
        true => line.contains("FaultHandler") && line.contains("Encountered "),
        false => line.contains(" ERROR "),
    })?;
    ensure!(faults.is_empty(), "{} logged a fault: {}", node.name(), faults[0]);
    Ok(())
}
