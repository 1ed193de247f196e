//! `quorate doctor`: the causes of a quorum's problems, each with the next step.

use std::io::Write;
use std::time::{Duration, Instant};

use quorate_admin::{Admin, Diagnosis, Finding, FindingKind, LogComparison, Severity, block_on};
use quorate_offline::replay;
use quorate_server::outdated_configs;
use serde_json::{Value, json};

use super::broker;
use super::quorum::findings;
use crate::client;
use crate::failure::{Failure, fail_silently_if};
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::units::count;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Finds out what is wrong with a running quorum, and what to do next.
///
/// It asks every controller for its state, has each try to connect to the other voters, and prints
/// what keeps a voter, a broker or a partition from working, and settings that differ between
/// voters. It needs no leader and changes nothing. Kafka controllers report fewer details.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate doctor --bootstrap-controller c1:9093,c2:9093,c3:9093
  quorate doctor --command-config /etc/quorate/controller.properties
  quorate doctor --verify-logs --bootstrap-controller c1:9093
  quorate doctor --json --bootstrap-controller c1:9093 | jq -r .status

Exit codes: 0 no problem was found; 1 there is an alarm or a warning, the logs could not be
compared, or the arguments are invalid.")]
pub(crate) struct Args {
    #[command(flatten)]
    controllers: client::Controllers,
    /// Also compare the committed records of the Quorate nodes, and name the first offset that
    /// differs. Each node reads its whole log.
    #[arg(long)]
    verify_logs: bool,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
    /// How long to wait for an election or another brief problem to pass, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = crate::units::seconds::<u64>(0..=3600))]
    timeout: u64,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = client::admin(args.controllers.bootstrap(), args.timeout)?;
    let mut diagnosis = block_on(async { Ok(admin.diagnose().await) })?;
    match upgrade_obstacles(&admin, &diagnosis, Duration::from_secs(args.timeout)) {
        Ok(found) => diagnosis.causes.extend(found),
        Err(failure) => {
            let reason = failure.message.lines().next().unwrap_or_default();
            diagnosis
                .notes
                .push(format!("the registrations and configs were not checked: {reason}"));
        }
    }
    let verified = args.verify_logs.then(|| verify_logs(&admin, &diagnosis));
    let logs = verified.as_ref().and_then(|result| result.as_ref().ok());
    if let Some((_, finding)) = logs.and_then(|logs| logs.difference.clone()) {
        diagnosis.causes.insert(0, finding);
    }
    let is_complete = !args.verify_logs || logs.is_some();
    match args.json {
        true => say(out, &as_json(&diagnosis, logs, is_complete).to_string())?,
        false => print(&diagnosis, logs, is_complete, out)?,
    }
    match verified {
        Some(Err(error)) => Err(Failure::new(format!("cannot compare the logs: {error}"))),
        _ => fail_silently_if(!diagnosis.causes.is_empty()),
    }
}

/// Reads the metadata only if there is an upgrade that a registration or a config could block.
fn upgrade_obstacles(
    admin: &Admin,
    diagnosis: &Diagnosis,
    timeout: Duration,
) -> Result<Vec<Finding>, Failure> {
    let Some(leader) = &diagnosis.leader else { return Ok(Vec::new()) };
    let upgrades = block_on(admin.upgrades(leader))?;
    if upgrades.is_empty() {
        return Ok(Vec::new());
    }
    let replay = replay::quorum::read(admin, timeout, &printer())?;
    let brokers = replay.metadata().brokers().map(|broker| (broker.record(), broker.is_fenced()));
    let mut findings = upgrades.blockers(brokers, replay.metadata().controllers());
    let invalid =
        outdated_configs(replay.metadata()).into_iter().filter(|config| config.is_invalid);
    findings
        .extend(invalid.map(|config| Finding::invalid_config(&config.message, config.next_step)));
    Ok(findings)
}

fn verify_logs(admin: &Admin, diagnosis: &Diagnosis) -> quorate_admin::Result<LogComparison> {
    let mut reported = Instant::now();
    block_on(admin.verify_logs(&diagnosis.survey, |offset, last| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            note(&format!("comparing the logs: offset {offset} of {last}"));
        }
    }))
}

fn print(
    diagnosis: &Diagnosis,
    logs: Option<&LogComparison>,
    is_complete: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for cause in &diagnosis.causes {
        let (severity, kind) = (findings::severity(cause), cause.kind.code());
        say(out, &format!("{severity}: {kind}: {}", cause.cause()))?;
        say(out, &format!("  {}", cause.next_step()))?;
    }
    if !diagnosis.causes.is_empty() {
        say(out, "Each code has a section in docs/operating/troubleshooting.md.")?;
    }
    // With two histories, the side that has a leader may be the mistake.
    let is_one_quorum = diagnosis.causes.iter().all(|it| it.kind != FindingKind::TwoHistories);
    if let Some(leader) = diagnosis.leader.as_ref().filter(|_| is_one_quorum) {
        let is_healthy = diagnosis.causes.is_empty() && is_complete;
        let verdict = match diagnosis.under_replicated {
            _ if !is_healthy => "",
            Some(0) => "No problems found. ",
            Some(_) => {
                "Waiting for replicas, as during a restart; this becomes a warning if it lasts. "
            }
            None => "No problems found in the quorum. ",
        };
        let (id, epoch) = (leader.partition.leader_id, leader.partition.leader_epoch);
        let (live, all) = (leader.voters().live(), leader.voters().size());
        let state = format!("Node {id} leads epoch {epoch}, with {live} of {all} voters active.");
        let scope = is_healthy.then(|| format!(" Checked: {}.", checked(diagnosis).join(", ")));
        say(out, &format!("{verdict}{state}{}", scope.unwrap_or_default()))?;
    } else if is_one_quorum && !diagnosis.survey.nodes.is_empty() {
        say(out, "No leader responds.")?;
    }
    for log in logs.iter().filter(|logs| logs.difference.is_none()).flat_map(|logs| &logs.logs) {
        let (node, matching, held) = (log.node, log.matching_offsets, &log.committed);
        let (count, start) = (held.end.abs_diff(held.start), held.start);
        say(
            out,
            &format!(
                "Log of node {node}: no difference; {matching} of its {count} committed records \
                 from offset {start} were compared."
            ),
        )?;
    }
    diagnosis.information.iter().try_for_each(|text| say(out, &format!("Info: {text}")))?;
    diagnosis.notes.iter().try_for_each(|text| say(out, &format!("Note: {text}")))
}

fn checked(diagnosis: &Diagnosis) -> Vec<String> {
    let all = diagnosis.checked.into_iter().flat_map(|it| [(it.0, "broker"), (it.1, "partition")]);
    let all = all.map(|(number, noun)| count(number.unsigned_abs().into(), noun));
    let quorum = (!diagnosis.survey.nodes.is_empty()).then(|| "the quorum".to_owned());
    quorum.into_iter().chain(all).collect()
}

fn as_json(diagnosis: &Diagnosis, logs: Option<&LogComparison>, is_complete: bool) -> Value {
    let Diagnosis { survey, leader, causes, notes, brokers, information, .. } = diagnosis;
    let status = match causes.iter().map(Finding::severity).max() {
        None if is_complete => "healthy",
        None | Some(Severity::Warning) => "warning",
        Some(_) => "alarm",
    };
    let reached = survey.nodes.iter().map(|node| {
        json!({
            "endpoint": node.endpoint.to_string(),
            "nodeId": node.view.as_ref().map(|view| view.node_id),
            "implementation": if node.view.is_some() { "quorate" } else { "kafka" },
            "error": null,
        })
    });
    let silent = survey.unreachable.iter().map(|node| {
        json!({
            "endpoint": node.endpoint.to_string(),
            "nodeId": node.node,
            "implementation": null,
            "error": node.reason,
        })
    });
    json!({
        "status": status,
        "leaderId": leader.as_ref().map_or(-1, |leader| leader.partition.leader_id),
        "findings": causes.iter().map(findings::as_json).collect::<Vec<_>>(),
        "nodes": reached.chain(silent).collect::<Vec<_>>(),
        "checked": checked(diagnosis),
        "underReplicatedPartitions": diagnosis.under_replicated,
        "notes": notes,
        "information": information,
        "brokers": brokers.as_ref().map(|all| all.iter().map(broker::as_json).collect::<Value>()),
        "logs": logs.map(logs_as_json),
    })
}

fn logs_as_json(comparison: &LogComparison) -> Value {
    let logs = comparison.logs.iter().map(|log| {
        json!({
            "nodeId": log.node,
            "logStartOffset": log.committed.start,
            "committedOffset": log.committed.end,
            "matchingOffsets": log.matching_offsets,
        })
    });
    json!({
        "matchingOffsets": comparison.matching_offsets,
        "firstDifferingOffset": comparison.difference.as_ref().map(|(offset, _)| offset),
        "nodes": logs.collect::<Vec<_>>(),
    })
}
