//! `quorate doctor`: the causes of a quorum's problems, each with the next step.

use std::io::Write;
use std::time::{Duration, Instant};

use quorate_admin::{
    Admin, Assessment, ClusterReport, Connector, Diagnosis, Evidence, Finding, FindingKind,
    LogComparison, QuorumDescription, Verdict, assess, block_on, log_dirs,
};
use quorate_controller::{describe_metadata, outdated_configs};
use quorate_maintenance::min_isr::{Files, Lowered, lowered};
use quorate_metadata::Metadata;
use quorate_offline::replay::quorum::Mirror;
use serde_json::{Value, json};

use super::broker;
use super::quorum::findings;
use crate::client::{self, Brokers, Prefer};
use crate::failure::{Failure, fail_silently_if};
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::units::count;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before the metadata is read again, to see whether a problem lasts.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Finds out what is wrong with a running quorum, and what to do next.
///
/// It asks every controller for its state, has each try to connect to the other voters, and prints
/// what keeps a voter, a broker or a partition from working, and settings that differ between
/// voters. It needs no leader and changes nothing. Kafka controllers report fewer details. With
/// --bootstrap-server, it also checks the min.insync.replicas in the brokers' files.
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

/// All that the command prints.
struct Report<'a> {
    diagnosis: &'a Diagnosis,
    cluster: &'a ClusterReport,
    assessment: &'a Assessment,
    logs: Option<&'a LogComparison>,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let target = args.controllers.bootstrap().resolve(Prefer::CommandLine)?;
    let admin = target.admin(args.timeout);
    let timeout = Duration::from_secs(args.timeout);
    let diagnosis = block_on(async { Ok(admin.diagnose().await) })?;
    let mut evidence = diagnosis.evidence();
    let mut mirror = Mirror::default();
    if evidence.cluster.needs_metadata() {
        match check_partitions(&admin, &mut mirror, &evidence.cluster, timeout) {
            Ok(cluster) => evidence.cluster = cluster,
            Err(failure) => evidence.cluster.add_metadata_failure(first_line(&failure)),
        }
    }
    if target.brokers.are_given()
        && let Some(leader) = &diagnosis.leader
    {
        let checked = mirror.read(&admin, timeout, &printer()).map(|metadata| {
            let controller = (&target.connector, leader);
            check_min_isr(&metadata, &target.brokers, controller, &mut evidence)
        });
        if let Err(error) = checked {
            let reason = first_line(&Failure::from(error)).to_owned();
            evidence.cluster.notes.push(format!("the brokers' files were not checked: {reason}"));
        }
    }
    match upgrade_obstacles(&admin, &mut mirror, &diagnosis, timeout) {
        Ok(found) => evidence.other_findings.extend(found),
        Err(failure) => {
            let reason = first_line(&failure);
            let text = format!("the registrations and configs were not checked: {reason}");
            evidence.cluster.notes.push(text);
        }
    }
    let verified = args.verify_logs.then(|| verify_logs(&admin, &diagnosis));
    let logs = verified.as_ref().and_then(|result| result.as_ref().ok());
    if let Some((_, finding)) = logs.and_then(|logs| logs.difference.clone()) {
        evidence.other_findings.push(finding);
    }
    evidence.is_incomplete = args.verify_logs && logs.is_none();

    let assessment = &assess(&evidence);
    let report = Report { diagnosis: &diagnosis, cluster: &evidence.cluster, assessment, logs };
    if args.json {
        say(out, &as_json(&report).to_string())?;
    } else {
        print(&report, out)?;
    }
    match verified {
        Some(Err(error)) => Err(Failure::new(format!("cannot compare the logs: {error}"))),
        _ => fail_silently_if(!assessment.verdict.is_healthy()),
    }
}

fn first_line(failure: &Failure) -> &str {
    failure.message.lines().next().unwrap_or_default()
}

/// Reads the partitions from the metadata log, for a leader that does not report on them. As with
/// any other problem, a new finding must last until the timeout.
fn check_partitions(
    admin: &Admin,
    mirror: &mut Mirror,
    before: &ClusterReport,
    timeout: Duration,
) -> Result<ClusterReport, Failure> {
    let started = Instant::now();
    loop {
        let metadata = mirror.read(admin, timeout, &printer())?;
        let mut cluster = before.clone();
        let health = describe_metadata(&metadata, Files::default());
        cluster.add_metadata(health, metadata.summary().broker_count());
        if cluster.findings == before.findings || started.elapsed() >= timeout {
            return Ok(cluster);
        }
        std::thread::sleep(RECHECK_INTERVAL);
    }
}

/// Checks the partitions against the minimum ISR in the brokers' files, and that against the one
/// that applies.
fn check_min_isr(
    metadata: &Metadata,
    brokers: &Brokers,
    (connector, leader): (&Connector, &QuorumDescription),
    evidence: &mut Evidence<'_>,
) {
    let reading = brokers.read_min_isr(metadata);
    evidence.cluster.notes.extend(reading.warning);
    let Some(in_files) = reading.value else { return };
    let mut files = Files { brokers: Some(in_files), controller: None };
    if evidence.cluster.lacks_min_isr() {
        evidence.cluster.replace_min_isr(&describe_metadata(metadata, files));
    }
    // With the feature, the cluster default is stored already.
    if !metadata.elr_enabled() {
        let active = [(leader.partition.leader_id, leader.endpoint.clone())];
        let read = async { log_dirs::static_min_isrs(connector, &active).await.remove(0).1 };
        match block_on(read) {
            Ok(value) => files.controller = Some(value),
            Err(error) => evidence.cluster.notes.push(format!(
                "the minimum ISR after an upgrade was not checked: {}",
                error.message()
            )),
        }
    }
    evidence.other_findings.extend(lowered(metadata, files).map(|lowered| match lowered {
        Lowered::Now(lower) => Finding::lowered_min_isr(in_files, lower, true),
        Lowered::ByUpgrade(lower) => Finding::lowered_min_isr(in_files, lower, false),
    }));
}

/// Reads the metadata only if there is an upgrade that a registration or a config could block.
fn upgrade_obstacles(
    admin: &Admin,
    mirror: &mut Mirror,
    diagnosis: &Diagnosis,
    timeout: Duration,
) -> Result<Vec<Finding>, Failure> {
    let Some(leader) = &diagnosis.leader else { return Ok(Vec::new()) };
    let upgrades = block_on(admin.upgrades(leader))?;
    if upgrades.is_empty() {
        return Ok(Vec::new());
    }
    let metadata = mirror.read(admin, timeout, &printer())?;
    let brokers = metadata.brokers().map(|broker| (broker.record(), broker.is_fenced()));
    let mut findings = upgrades.blockers(brokers, metadata.controllers());
    let invalid = outdated_configs(&metadata).into_iter().filter(|config| config.is_invalid);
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

fn print(report: &Report<'_>, out: &mut dyn Write) -> Result<(), Failure> {
    let Report { diagnosis, cluster, assessment, logs } = *report;
    for cause in &assessment.causes {
        let (severity, kind) = (findings::severity(cause), cause.kind.code());
        say(out, &format!("{severity}: {kind}: {}", cause.cause()))?;
        say(out, &format!("  {}", cause.next_step()))?;
    }
    if !assessment.causes.is_empty() {
        say(out, "Each code has a section in docs/operating/troubleshooting.md.")?;
    }
    // With two histories, the side that has a leader may be the mistake.
    let is_one_quorum =
        assessment.causes.iter().all(|cause| cause.kind != FindingKind::TwoHistories);
    if let Some(leader) = diagnosis.leader.as_ref().filter(|_| is_one_quorum) {
        let verdict = match assessment.verdict {
            Verdict::Healthy => "No problems found. ",
            Verdict::HealthyInPart => "No problems found in the quorum. ",
            Verdict::WaitingForReplicas if diagnosis.brokers.is_none() => {
                "Waiting for replicas; under this leader, a restart looks the same as a failure. "
            }
            Verdict::WaitingForReplicas => {
                "Waiting for replicas, as during a restart; this becomes a warning if it lasts. "
            }
            Verdict::Alarm | Verdict::Warning | Verdict::Unknown => "",
        };
        let (id, epoch) = (leader.partition.leader_id, leader.partition.leader_epoch);
        let (live, all) = (leader.voters().live(), leader.voters().size());
        let state = format!("Node {id} leads epoch {epoch}, with {live} of {all} voters active.");
        let mut line = format!("{verdict}{state}");
        if assessment.verdict.is_healthy() {
            line += &format!(" Checked: {}.", checked(report).join(", "));
        }
        say(out, &line)?;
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
    cluster.information.iter().try_for_each(|text| say(out, &format!("Info: {text}")))?;
    assessment.not_checked.iter().try_for_each(|text| say(out, &format!("Note: {text}")))
}

fn checked(report: &Report<'_>) -> Vec<String> {
    let mut parts = Vec::new();
    if !report.diagnosis.survey.nodes.is_empty() {
        parts.push("the quorum".to_owned());
    }
    if let Some(counts) = report.cluster.counts {
        parts.push(count(counts.brokers.unsigned_abs().into(), "broker"));
        parts.push(count(counts.partitions.unsigned_abs().into(), "partition"));
    }
    parts
}

fn as_json(report: &Report<'_>) -> Value {
    let Report { diagnosis, cluster, assessment, logs } = *report;
    let Diagnosis { survey, leader, brokers, .. } = diagnosis;
    // The key is released with these three values.
    let status = match assessment.verdict {
        verdict if verdict.is_healthy() => "healthy",
        Verdict::Alarm => "alarm",
        _ => "warning",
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
        "findings": assessment.causes.iter().map(findings::as_json).collect::<Vec<_>>(),
        "nodes": reached.chain(silent).collect::<Vec<_>>(),
        "checked": checked(report),
        "underReplicatedPartitions": cluster.counts.map(|counts| counts.under_replicated),
        "notes": assessment.not_checked,
        "information": cluster.information,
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
