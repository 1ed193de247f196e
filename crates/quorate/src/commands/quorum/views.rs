//! With no leader: each node's own view, so that one page says why there is none.

use std::io::Write;

use quorate_admin::{Finding, FindingKind, Severity, Survey, format_age};
use quorate_core::Endpoint;
use quorate_core::alarms::kinds::Voter;
use quorate_core::message::{ErrorCode, Unreachable};
use quorate_wire::message::{DescribeReplicaResponse, DescribedAnswer, DescribedRound};

use super::snapshots;
use crate::failure::Failure;
use crate::say;

pub(super) fn print(
    survey: &Survey,
    causes: &[Finding],
    findings: &[Finding],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    say(out, &summary(survey, causes, findings))?;
    super::findings::print(findings, out)?;
    for (endpoint, view) in survey.views() {
        say(out, "")?;
        node(endpoint, view, out)?;
    }
    for other in survey.nodes.iter().filter(|node| node.view.is_none()) {
        say(out, "")?;
        say(out, &format!("{}: a Kafka node that is not the leader", other.endpoint))?;
    }
    for silent in &survey.unreachable {
        let (endpoint, reason) = (&silent.endpoint, &silent.reason);
        say(out, "")?;
        match silent.node {
            Some(id) => say(out, &format!("node {id} ({endpoint}): {reason}"))?,
            None => say(out, &format!("{endpoint}: {reason}"))?,
        }
    }
    Ok(())
}

/// Names the root cause.
fn summary(survey: &Survey, causes: &[Finding], findings: &[Finding]) -> String {
    let count = |kind| findings.iter().filter(|finding| finding.kind == kind).count();
    let voters = survey.latest_voters();
    if voters.is_empty() {
        let known = survey.views().map(|(_, view)| view.leader_id).find(|leader| *leader >= 0);
        return match known {
            Some(leader) => format!("The leader, node {leader}, does not respond."),
            None if count(FindingKind::ClusterIdMismatch) > 0 => {
                "No leader was found, because the cluster ids differ.".to_owned()
            }
            None if survey.views().next().is_none() => "There is no leader.".to_owned(),
            None => "No leader was found, and no node knows the voters. Check that \
                     controller.quorum.bootstrap.servers lists running voters."
                .to_owned(),
        };
    }
    let (all, majority) = (voters.len(), voters.len() / 2 + 1);
    let replaced = count(FindingKind::ReplacedDirectory);
    if all < majority + replaced {
        return format!(
            "There is no leader: {replaced} of {all} voters run with other directories, so the \
             majority is lost."
        );
    }
    let kafka = survey.nodes.iter().filter(|node| node.view.is_none()).count();
    let reached = all.min(kafka + voters.iter().filter(|voter| survey.has_reached(voter)).count());
    let start = format!("There is no leader: {reached} of {all} voters can be reached");
    if reached < majority {
        return format!("{start}, and {majority} are needed.");
    }
    // Other warnings prevent no election, and `no-leader` only says that no cause is known.
    let is_obstacle = |cause: &&Finding| {
        let is_serious =
            cause.severity() == Severity::Alarm || cause.kind.properties().voter == Voter::Impaired;
        is_serious && cause.kind != FindingKind::NoLeader
    };
    match causes.iter().find(is_obstacle) {
        Some(root) => format!("{start}, but {}.", root.cause()),
        None => format!("{start}, which is enough. See their last elections below."),
    }
}

fn node(
    endpoint: &Endpoint,
    view: &DescribeReplicaResponse,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let observer = if view.is_voter { "" } else { ", observer" };
    say(
        out,
        &format!(
            "node {} ({endpoint}): {}, epoch {}{observer}",
            view.node_id, view.role, view.epoch
        ),
    )?;
    let mut line = |label: &str, value: String| say(out, &format!("  {label:<15} {value}"));
    line(
        "leader",
        match (view.leader_id, view.leaderless_ms) {
            (id, _) if id >= 0 => format!("node {id}"),
            (_, ms) if ms >= 0 => format!("none for {}", format_age(ms)),
            _ => "none".to_owned(),
        },
    )?;
    let end = format!("{}@{}", view.log_end_offset, view.log_end_epoch);
    line(
        "log end",
        match view.durable_end_offset {
            durable if durable == view.log_end_offset => end,
            durable => format!("{end}, synced up to {durable}"),
        },
    )?;
    if view.log_start_offset > 0 || view.latest_snapshot.is_some() {
        line("snapshots", snapshots::kept(view))?;
    }
    if let Some(download) = &view.download {
        line("downloading", snapshots::download(download))?;
    }
    line(
        "high watermark",
        match view.high_watermark {
            -1 => "unknown".to_owned(),
            offset => offset.to_string(),
        },
    )?;
    line(
        "voted",
        match view.voted_id {
            -1 => "for nobody in this epoch".to_owned(),
            id => format!("for node {id}"),
        },
    )?;
    let voters: Vec<String> = view.voters.iter().map(|voter| voter.voter_id.to_string()).collect();
    line(
        "voters",
        match view.voters_offset {
            _ if voters.is_empty() => "unknown".to_owned(),
            -1 => format!("{} (initial voters)", voters.join(", ")),
            offset => format!("{} (offset {offset})", voters.join(", ")),
        },
    )?;
    for peer in &view.unreachable {
        line(
            "unreachable",
            format!(
                "{}: {} for {}",
                who(peer.node_id),
                reason(&peer.reason),
                format_age(peer.since_ms)
            ),
        )?;
    }
    match &view.last_round {
        None => line("last election", "none since this node started".to_owned()),
        Some(round) => {
            line("last election", title(round))?;
            round.answers.iter().try_for_each(|answer| line("", said(answer)))
        }
    }
}

/// A peer; bootstrap servers, whose ids are not known, count down from -2.
fn who(peer: i32) -> String {
    match peer {
        ..0 => format!("bootstrap server {}", peer.saturating_neg().saturating_sub(1)),
        _ => format!("node {peer}"),
    }
}

fn title(round: &DescribedRound) -> String {
    let kind = if round.pre_vote { "pre-votes" } else { "votes" };
    format!(
        "requested {kind} in epoch {} with log end {}@{}: {}",
        round.epoch, round.log_end_offset, round.log_end_epoch, round.outcome
    )
}

fn said(answer: &DescribedAnswer) -> String {
    let id = answer.voter_id;
    match answer.kind.as_str() {
        "none" => format!("node {id} has not responded"),
        "granted" => format!("node {id} granted"),
        "refused" => {
            let leader = match answer.leader_id {
                -1 => "no leader".to_owned(),
                leader => format!("leader {leader}"),
            };
            let error = match answer.error_code {
                0 => String::new(),
                code => format!(" ({})", ErrorCode(code)),
            };
            format!("node {id} rejected: it is in epoch {} with {leader}{error}", answer.epoch)
        }
        other => format!("request to node {id} failed: {}", reason(other)),
    }
}

/// Replaces `error-N` with the name of the error code.
fn reason(reason: &str) -> String {
    match quorate_rpc::reason_in(reason) {
        Some(Unreachable::TopLevel(quorate_rpc::sasl::SASL_AUTHENTICATION_FAILED)) => {
            "authentication failed".to_owned()
        }
        Some(Unreachable::TopLevel(code)) => code.to_string(),
        _ => reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::message::{DescribedVoter, UnreachablePeer};

    use super::*;

    #[test]
    fn the_views_say_why_there_is_no_leader() {
        let voters =
            [1, 2, 3].map(|voter_id| DescribedVoter { voter_id, ..Default::default() }).to_vec();
        let answer = |voter_id, kind: &str, error_code, epoch| DescribedAnswer {
            voter_id,
            kind: kind.to_owned(),
            error_code,
            epoch,
            leader_id: -1,
            ..Default::default()
        };
        let peer = |node_id, reason: &str, since_ms| UnreachablePeer {
            node_id,
            reason: reason.to_owned(),
            since_ms,
            ..Default::default()
        };
        let view = DescribeReplicaResponse {
            node_id: 1,
            role: "prospective".to_owned(),
            epoch: 5,
            leader_id: -1,
            voted_id: 2,
            is_voter: true,
            log_end_offset: 100,
            log_end_epoch: 4,
            durable_end_offset: 99,
            high_watermark: 98,
            voters,
            voters_offset: 0,
            leaderless_ms: 12_345,
            last_round: Some(DescribedRound {
                epoch: 6,
                pre_vote: true,
                log_end_offset: 100,
                log_end_epoch: 4,
                outcome: "lost".to_owned(),
                answers: vec![answer(2, "refused", 0, 7), answer(3, "timed-out", 0, -1)],
                ..Default::default()
            }),
            unreachable: vec![peer(-3, "connection-refused", 50), peer(3, "timed-out", 700_000)],
            ..Default::default()
        };
        let endpoint = Endpoint::new("c1", 9093);
        let mut survey = Survey::default();
        survey.add_reachable(endpoint, Some(view));
        survey.add_unreachable(Some(3), Endpoint::new("c3", 9093), "Connection refused");
        let mut out = Vec::new();
        print(&survey, &[], &[], &mut out).expect("memory takes it");
        assert_eq!(
            String::from_utf8(out).expect("text"),
            "\
There is no leader: 1 of 3 voters can be reached, and 2 are needed.

node 1 (c1:9093): prospective, epoch 5
  leader          none for 12 s
  log end         100@4, synced up to 99
  high watermark  98
  voted           for node 2
  voters          1, 2, 3 (offset 0)
  unreachable     bootstrap server 2: connection-refused for 50 ms
  unreachable     node 3: timed-out for 11 min
  last election   requested pre-votes in epoch 6 with log end 100@4: lost
                  node 2 rejected: it is in epoch 7 with no leader
                  request to node 3 failed: timed-out

node 3 (c3:9093): Connection refused
"
        );
    }
}
