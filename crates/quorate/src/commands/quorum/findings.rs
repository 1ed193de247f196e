//! The alarms and warnings of `quorate quorum describe`.

use std::io::Write;

use quorate_admin::{Finding, FindingKind, QuorumDescription, Severity};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::say;

pub(super) fn print(findings: &[Finding], out: &mut dyn Write) -> Result<(), Failure> {
    findings.iter().try_for_each(|finding| {
        let label = format!("{}:", severity(finding));
        say(out, &format!("{label:<24}{}: {}", finding.kind.code(), finding.message))
    })
}

pub(crate) fn as_json(finding: &Finding) -> Value {
    json!({
        "kind": finding.kind.code(),
        "severity": severity(finding).to_lowercase(),
        "nodeId": finding.node,
        "message": finding.message,
        "cause": finding.cause(),
        "nextStep": finding.next_step(),
    })
}

/// Fails if the quorum does not work although it has a leader.
pub(super) fn check(findings: &[Finding], leader: &QuorumDescription) -> Result<(), Failure> {
    let has = |kind| findings.iter().any(|finding| finding.kind == kind);
    if has(FindingKind::TwoHistories) {
        return Err(Failure::new(
            "found two histories with one cluster id; see the alarms on stdout",
        ));
    }
    if has(FindingKind::StuckVoter) && leader.voters().tolerated().is_none() {
        return Err(Failure::new("too few voters are making progress; see the alarms on stdout"));
    }
    Ok(())
}

pub(crate) fn severity(finding: &Finding) -> &'static str {
    if finding.severity() == Severity::Warning { "Warning" } else { "Alarm" }
}
