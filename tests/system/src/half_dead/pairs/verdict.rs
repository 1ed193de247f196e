//! The judge of the verdict. Lasting harm that a controller can see has a finding that names the
//! right node, and every lasting finding is true. The exceptions are those of the findings'
//! sections in docs/operating/troubleshooting.md.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::truth::{LINK_FAULTS, MIN_ISR, NO_LEADER, Partition, Truth};
use crate::faults::Disk;
use crate::half_dead::site::BROKERS;
use crate::half_dead::table::Row;

/// A false finding counts after this time, and after this many samples.
const LASTING: Duration = Duration::from_secs(20);
const SAMPLES: usize = 3;

/// The findings that `doctor` has printed.
#[derive(Debug)]
pub(super) struct Verdict {
    is_healthy: bool,
    findings: Vec<Finding>,
}

#[derive(Debug)]
struct Finding {
    kind: String,
    nodes: BTreeSet<i32>,
    cause: String,
}

/// The findings that the truth does not support, each with its start and its number of samples.
#[derive(Default)]
pub(super) struct Doubts(BTreeMap<String, (Duration, usize)>);

/// Fails if this one sample has harm that the verdict does not report.
pub(super) fn check_harm(truth: &Truth, verdict: &Verdict) -> Result<()> {
    for fault in &truth.faults {
        let is_voter = !BROKERS.contains(&fault.node);
        let always_harms = match fault.row {
            Row::Kill | Row::Pause | Row::CrashLoop | Row::Disk(Disk::Hung | Disk::Full) => true,
            Row::Terminate | Row::Disk(Disk::Slow | Disk::Failed) | Row::OneWayLink => is_voter,
            Row::WrongAddress => false,
        };
        let node = fault.node;
        ensure!(!always_harms || verdict.names(node), "no finding names the faulty node {node}");
    }
    if truth.epoch.is_none() {
        let is_named = truth.faulty_voters().any(|id| verdict.names(id));
        ensure!(is_named, "no controller is active, but no finding names a faulty voter");
    }
    for (topic, partition) in &truth.partitions {
        check_copies(truth, verdict, topic, partition)?;
        if partition.is_failing() {
            check_writes(truth, verdict, topic, partition)?;
        }
    }
    Ok(())
}

fn check_copies(
    truth: &Truth,
    verdict: &Verdict,
    topic: &str,
    partition: &Partition,
) -> Result<()> {
    let is_leader_blamed = verdict.named_by("isolated-leader").contains(&partition.leader);
    for id in partition.missing() {
        let is_explained = match truth.fault_of(id) {
            // After an orderly shutdown, a broker has ten minutes to return.
            Some(Row::Terminate) => true,
            Some(_) => false,
            // Without a leader, no replica can be in sync.
            None => is_leader_blamed || partition.leader == NO_LEADER,
        };
        ensure!(is_explained || verdict.names(id), "{topic} lacks broker {id}, which is not named");
    }
    Ok(())
}

fn check_writes(
    truth: &Truth,
    verdict: &Verdict,
    topic: &str,
    partition: &Partition,
) -> Result<()> {
    ensure!(!verdict.is_healthy, "{topic} takes no writes, but the verdict is clean");
    let leader = partition.leader;
    let is_visible = match truth.fault_of(leader) {
        None | Some(Row::Terminate) => false,
        // Only the controller that has seen the drops can tell that the leader is at fault.
        Some(Row::OneWayLink | Row::WrongAddress) => {
            truth.shows_isolation(partition) && partition.whole_in == truth.epoch
        }
        Some(_) => true,
    };
    ensure!(
        !is_visible || verdict.names(leader),
        "{topic} takes no writes, but its faulty leader {leader} is not named"
    );
    Ok(())
}

impl Doubts {
    /// Fails if a finding has been false for long.
    pub(super) fn check(&mut self, now: Duration, truth: &Truth, verdict: &Verdict) -> Result<()> {
        let previous = std::mem::take(&mut self.0);
        for finding in verdict.findings.iter().filter(|finding| !finding.is_true(truth)) {
            let name = finding.to_string();
            let (since, samples) = previous.get(&name).copied().unwrap_or((now, 0));
            let is_brief = now < since + LASTING || samples + 1 < SAMPLES;
            ensure!(is_brief, "the finding {name} is false: {}", finding.cause);
            self.0.insert(name, (since, samples + 1));
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Verdict {
    pub(super) fn parse(exit_code: Option<i32>, output: &Value) -> Result<Verdict> {
        let findings = output["findings"].as_array().context("no findings")?;
        let findings = findings.iter().map(Finding::parse).collect::<Result<_>>()?;
        Ok(Verdict { is_healthy: exit_code == Some(0), findings })
    }

    /// Returns the nodes that the findings of one kind name.
    pub(super) fn named_by(&self, kind: &str) -> Vec<i32> {
        let own = self.findings.iter().filter(|finding| finding.kind == kind);
        own.flat_map(|finding| finding.nodes.iter().copied()).collect()
    }

    fn names(&self, node: i32) -> bool {
        !self.is_healthy && self.findings.iter().any(|finding| finding.nodes.contains(&node))
    }
}

impl Finding {
    fn parse(listed: &Value) -> Result<Finding> {
        let kind = String::deserialize(&listed["kind"])?;
        let cause = String::deserialize(&listed["cause"])?;
        // A finding about several nodes has their ids only in its text.
        let mut nodes = match kind.as_str() {
            "fenced-broker" => ids_after("brokers", &cause),
            "majority-down" => ids_after("voter", &cause),
            "one-way-partition" | "network-partition" => ids_after("node", &cause),
            _ => BTreeSet::new(),
        };
        let node = i32::deserialize(&listed["nodeId"])?;
        if node >= 0 {
            nodes.insert(node);
        }
        Ok(Finding { kind, nodes, cause })
    }

    fn is_true(&self, truth: &Truth) -> bool {
        let mut partitions = truth.partitions.values();
        let mut nodes = self.nodes.iter().copied();
        match self.kind.as_str() {
            "offline-partitions" => partitions.any(|partition| partition.leader == NO_LEADER),
            "under-min-isr" | "single-copy" => {
                partitions.any(|partition| partition.isr.len() < MIN_ISR)
            }
            // These name both ends of a link.
            "one-way-partition" | "network-partition" => {
                nodes.any(|id| truth.has(id, &LINK_FAULTS))
            }
            "frequent-elections" => truth.faulty_voters().next().is_some(),
            _ if self.nodes.is_empty() => {
                truth.epoch.is_none() && truth.faulty_voters().next().is_some()
            }
            _ => nodes.all(|id| self.is_true_of(truth, id)),
        }
    }

    fn is_true_of(&self, truth: &Truth, node: i32) -> bool {
        let fault = truth.fault_of(node);
        match self.kind.as_str() {
            "stalled-broker" | "failed-directory" | "stalled-disk" => {
                matches!(fault, Some(Row::Disk(_)))
            }
            // This states that copies are missing, which can be the leader's fault.
            "under-replicated" => {
                let mut partitions = truth.partitions.values();
                fault.is_some() || partitions.any(|partition| !partition.isr.contains(&node))
            }
            _ => fault.is_some(),
        }
    }
}

/// Returns the numbers that directly follow each occurrence of a word, as in `brokers 11, 12`.
fn ids_after(word: &str, text: &str) -> BTreeSet<i32> {
    let mut ids = BTreeSet::new();
    let mut is_in_list = false;
    for token in text.split(' ').map(|token| token.trim_matches(['(', ')', ',', ':', ';'])) {
        match token.parse() {
            Ok(id) if is_in_list => _ = ids.insert(id),
            _ => is_in_list = token == word,
        }
    }
    ids
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        self.nodes.iter().try_for_each(|id| write!(f, " {id}"))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.findings.is_empty() {
            return f.write_str(if self.is_healthy { "clean" } else { "no finding" });
        }
        f.write_str(&Vec::from_iter(self.findings.iter().map(Finding::to_string)).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(findings: &[(&str, i32)]) -> Verdict {
        let listed =
            |&(kind, node): &(&str, i32)| json!({ "kind": kind, "nodeId": node, "cause": "" });
        let output = json!({ "findings": Vec::from_iter(findings.iter().map(listed)) });
        Verdict::parse(Some(i32::from(!findings.is_empty())), &output).unwrap()
    }

    fn is_reported(truth: &Truth, findings: &[(&str, i32)]) -> bool {
        check_harm(truth, &verdict(findings)).is_ok()
    }

    #[test]
    fn each_of_two_harmful_faults_must_be_named() {
        let truth = Truth::with(&[(2, Row::Kill), (13, Row::OneWayLink)], 11, &[11, 12], 0);
        assert!(is_reported(&truth, &[("voter-down", 2), ("under-replicated", 13)]));
        assert!(!is_reported(&truth, &[("voter-down", 2)]));
        assert!(!is_reported(&truth, &[("voter-down", 1), ("under-replicated", 13)]));
    }

    #[test]
    fn a_broker_may_restart_without_a_finding_unless_writes_fail() {
        let faults = [(13, Row::Terminate)];
        assert!(is_reported(&Truth::with(&faults, 11, &[11, 12], 0), &[]));
        assert!(!is_reported(&Truth::with(&faults, 11, &[11, 12], 10), &[]));
    }

    #[test]
    fn an_isolated_leader_must_be_named_by_the_controller_that_saw_the_drops() {
        let mut truth = Truth::with(&[(11, Row::OneWayLink)], 11, &[11], 10);
        let followers = [("under-replicated", 12), ("under-replicated", 13)];
        assert!(is_reported(&truth, &[("isolated-leader", 11)]));
        assert!(!is_reported(&truth, &followers));
        truth.epoch = Some(2);
        assert!(is_reported(&truth, &followers));
        assert!(!is_reported(&truth, &[("under-min-isr", -1)]));
    }

    #[test]
    fn a_false_finding_fails_once_it_lasts() {
        let truth = Truth::with(&[(13, Row::Kill)], 11, &[11, 12], 0);
        let lasts = |finding| {
            let mut doubts = Doubts::default();
            let verdict = verdict(&[finding]);
            [0, 15, 30].map(|now| doubts.check(Duration::from_secs(now), &truth, &verdict).is_ok())
        };
        assert_eq!(lasts(("fenced-broker", 13)), [true; 3]);
        for finding in [
            ("isolated-leader", 11),
            ("under-replicated", 12),
            ("failed-directory", 13),
            ("voter-down", 1),
            ("under-min-isr", -1),
            ("no-leader", -1),
        ] {
            assert_eq!(lasts(finding), [true, true, false], "{finding:?}");
        }
    }

    #[test]
    fn the_nodes_of_a_shared_finding_come_from_its_text() {
        assert_eq!(ids_after("brokers", "brokers 11, 12 are fenced"), [11, 12].into());
        let cause = "1 of 3 voters can be reached and 2 are needed (voter 1: down; voter 3: down)";
        assert_eq!(ids_after("voter", cause), [1, 3].into());
    }
}
