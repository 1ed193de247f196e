//! Voters that are down, and a missing leader, where no other finding explains them.

use quorate_core::wording::{join_ids, term};
use quorate_rpc::diagnostics::is_empty_voter;
use quorate_wire::message::DescribedVoter;

use super::links::Links;
use super::{Finding, FindingKind, Severity};
use crate::survey::Absence;
use crate::{Endpoint, Survey};

pub(super) fn add(links: &Links<'_>, findings: &mut Vec<Finding>) {
    use FindingKind::*;
    let has = |id, kinds: &[FindingKind]| {
        findings.iter().any(|finding| finding.node == id && kinds.contains(&finding.kind))
    };
    // Other findings report the voters in `lost`, but they count against the majority.
    let (mut down, mut lost) = (Vec::new(), Vec::new());
    for voter in &links.voters {
        let id = voter.voter_id;
        let is_foreign = links.absent(voter).is_some_and(|it| it.absence == Absence::Foreign);
        if has(id, &[ReplacedDirectory]) {
            lost.push((id, "runs on another directory".to_owned()));
        } else if is_foreign && !links.is_seen(voter) && !links.is_fetching(id) {
            lost.push((id, "the node at its address has another cluster id".to_owned()));
        } else if links.is_running(voter)
            || has(id, &[WrongAddress, ClusterIdMismatch, OneWayPartition])
        {
            continue;
        } else if links.is_unresolved(id) {
            lost.push((id, "its host name does not resolve".to_owned()));
        } else {
            down.extend(evidence(links, voter).map(|reason| (id, reason)));
        }
    }
    let (all, has_leader) = (links.voters.len(), links.has_leader());
    let left = all - down.len() - lost.len();
    if !has_leader && all > 0 && left <= all / 2 {
        let is_disputed = findings.iter().any(|finding| finding.kind == TwoHistories);
        findings.push(majority_down(links, left, &[down, lost].concat(), is_disputed));
        return;
    }
    for (id, reason) in down {
        let cause = format!("voter {id} is down or cut off: {reason}");
        let step = format!(
            "Start node {id}, or read its log. If its disk is lost, see docs/operating/disks.md"
        );
        findings.push(Finding::new(VoterDown, id, &cause, &step));
    }
    if !has_leader && findings.iter().all(|it| it.severity() == Severity::Warning) {
        findings.push(no_leader(links, findings.iter().any(|it| it.kind == UnderRepair)));
    }
}

/// Returns the evidence that a voter is down. A follower normally knows nothing about the others.
fn evidence(links: &Links<'_>, voter: &DescribedVoter) -> Option<String> {
    let own = links.absent(voter).map(|node| node.reason.as_str());
    let reason = match links.failure(voter.voter_id) {
        Some(reason) => reason,
        None if links.leader.is_some() => own.unwrap_or("it does not fetch from the leader"),
        None if links.has_leader() => return None,
        None => own?,
    };
    Some(reason.to_owned())
}

fn majority_down(
    links: &Links<'_>,
    left: usize,
    voters: &[(i32, String)],
    is_disputed: bool,
) -> Finding {
    let missing: Vec<_> = voters.iter().map(|(id, why)| format!("voter {id}: {why}")).collect();
    let (all, missing) = (links.voters.len(), missing.join("; "));
    let cause = format!(
        "there is no leader, because {left} of {all} voters can be reached and {} are needed \
         ({missing})",
        all / 2 + 1
    );
    if is_disputed {
        let step = "The missing voters may have the other history, so follow the steps of \
                    two-histories before you start one";
        return Finding::new(FindingKind::MajorityDown, -1, &cause, step);
    }
    let ids = join_ids(voters.iter().map(|(id, _)| *id));
    let step = format!(
        "Start the missing voters ({ids}) on their original directories, or restore the network \
         to them. Only if their data is gone for good, {}",
        recovery_step()
    );
    Finding::new(FindingKind::MajorityDown, -1, &cause, &step)
}

fn recovery_step() -> &'static str {
    term(
        "use `quorate recover`: see docs/operating/recover.md",
        "use `Recovery`: see docs/library/operations.md",
    )
}

/// Whether an empty voter waits for the others, and no Quorate node has records.
fn may_be_new(survey: &Survey) -> bool {
    let mut diagnostics = survey.views().filter_map(|(_, view)| view.diagnostics());
    survey.views().all(|(_, view)| view.log_end_offset == 0)
        && diagnostics.any(|diagnostics| is_empty_voter(&diagnostics))
}

fn no_leader(links: &Links<'_>, has_repair: bool) -> Finding {
    let survey = links.survey;
    let (cause, step) = if survey.views().next().is_none() {
        let list = |all: Vec<&Endpoint>| {
            all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        let silent = list(survey.unreachable.iter().map(|node| &node.endpoint).collect());
        let silent =
            if silent.is_empty() { silent } else { format!("; no response from {silent}") };
        (
            format!(
                "no leader responds, and the Kafka controllers at {} cannot report why{silent}",
                list(survey.without_view().collect())
            ),
            "Start the voters that are stopped, and read the logs of the others",
        )
    } else if may_be_new(survey) {
        (
            "there is no leader, and an empty voter does not vote before it knows that the cluster \
             is new"
                .to_owned(),
            "Start every voter: a new cluster needs each one once. The finding under-repair names \
             the missing ones. See docs/operating/empty-volumes.md, also if this cluster has run before",
        )
    } else if has_repair {
        (
            "there is no leader, and a voter under repair cannot vote".to_owned(),
            &*format!(
                "Start every voter that still exists. If there is still no leader, too few intact \
                 voters are left; {}",
                recovery_step()
            ),
        )
    } else if links.voters.is_empty() {
        (
            "no leader was found, and the voters are not known yet".to_owned(),
            term(
                "Check that controller.quorum.bootstrap.servers lists running voters",
                "Check that the node's peers are running voters",
            ),
        )
    } else {
        (
            "there is no leader, and no fault is known; an election may be in progress".to_owned(),
            term(
                "If this lasts, `quorate quorum describe` shows each node's last election",
                "If this lasts, read each node's log",
            ),
        )
    };
    Finding::new(FindingKind::NoLeader, -1, &cause, step)
}
