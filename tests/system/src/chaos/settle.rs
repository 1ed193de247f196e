//! The end of a run. Healing, spares and the failover from impaired brokers must not keep each
//! other busy once the faults have ended.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{matching_lines, run, wait_for};

use super::schedule::Kind;
use super::site::{HEAL_AFTER, RECOVERY_TIMEOUT, Site};

/// The log messages of the controller's automatic actions, each with a fault that must cause it.
const REACTIONS: [(Kind, &str); 3] = [
    (Kind::StalledBroker, "evidence=stalled"),
    (Kind::DeadVoter, "a voter automatically"),
    (Kind::DeadBroker, "rebuilding the replicas of dead"),
];

/// How often each action has been logged.
pub(super) type Reactions = [(&'static str, usize); REACTIONS.len()];

impl Site {
    /// Waits until `doctor` is clean, and checks that nothing happens for longer than every delay.
    pub(super) fn settle(&mut self) -> Result<String> {
        let (start, mut report) = (Instant::now(), None);
        // Some findings look at the last ten minutes.
        let clean = wait_for("a clean report of doctor", 3 * RECOVERY_TIMEOUT, || {
            report = self.findings()?;
            Ok((report.is_none() && self.cluster.wait_for_leader(0)?.voters.len() == 3)
                .then_some(()))
        });
        clean.with_context(|| report.unwrap_or_default())?;
        let (seconds, before) = (start.elapsed().as_secs(), self.reactions()?);
        sleep(HEAL_AFTER + Duration::from_secs(10));
        let (after, report) = (self.reactions()?, self.findings()?);
        ensure!(
            before == after && report.is_none(),
            "without a fault, {before:?} became {after:?}: {report:?}"
        );
        Ok(format!("clean after {seconds} s; log lines of the run: {after:?}"))
    }

    fn findings(&mut self) -> Result<Option<String>> {
        self.cluster.check()?;
        let output = run(&mut self.command("doctor"), RECOVERY_TIMEOUT)?;
        Ok((!output.status.success()).then(|| format!("{output:?}")))
    }

    /// Whether the action that a fault must cause, if any, has taken place since `before`.
    pub(super) fn has_reacted(&self, kind: Kind, before: &Reactions) -> Result<bool> {
        let Some(index) = REACTIONS.iter().position(|it| it.0 == kind) else { return Ok(true) };
        Ok(self.reactions()?[index] > before[index])
    }

    /// Counts each reaction in the logs of all processes so far.
    pub(super) fn reactions(&self) -> Result<Reactions> {
        let mut counts = REACTIONS.map(|(_, text)| (text, 0));
        for node in self.cluster.controllers() {
            let files = node.log().with_file_name("").read_dir()?.flatten().map(|it| it.path());
            for log in files.filter(|it| it.extension().is_some_and(|it| it == "log")) {
                for (text, count) in &mut counts {
                    *count += matching_lines(&log, |line| line.contains(*text))?.len();
                }
            }
        }
        Ok(counts)
    }
}
