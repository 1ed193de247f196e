//! The JSON of `/status`. `docs/operating/monitoring.md` lists its keys.

use quorate_admin::{Finding, Severity};
use quorate_controller::{BrokerOverview, Overview};
use quorate_core::Endpoint;
use quorate_node::raw::{Election, NodeStatistics};
use quorate_wire::message::{DescribedPlan, DescribedPool};
use serde_json::{Map, Value, json};

use super::sample::{LagPoint, MAX_VOTERS, Sample, millis};
use crate::text::escape;

/// A value that is not known is `null`, and such a list is empty.
pub(super) fn render(sample: &Sample) -> Value {
    let (node, overview) = (sample.node.as_ref(), sample.overview.as_deref());
    let view = node.map(|node| &node.view);
    let brokers = overview.iter().flat_map(|it| &it.brokers).map(|it| broker(sample, it));
    let offline = overview.iter().flat_map(|it| &it.offline_partitions).map(|it| {
        json!({
            "topic": escape(&it.topic),
            "partition": it.index,
            "replicas": it.replicas,
            "eligibleReplicas": it.eligible,
        })
    });
    let elections = node.iter().flat_map(|node| node.raft.elections.iter().rev()).map(election);
    let assessment = &sample.assessment;
    // The key `verdict` is released with one value for all healthy states.
    let verdict =
        if assessment.verdict.is_healthy() { "healthy" } else { assessment.verdict.code() };
    json!({
        "nodeId": sample.node_id,
        "version": env!("CARGO_PKG_VERSION"),
        "timestampMs": sample.taken_ms,
        "live": sample.not_live.is_none(),
        "ready": sample.not_ready.is_none(),
        "reason": sample.not_ready,
        "clusterId": view.map(|view| &view.cluster_id),
        "directoryId": view.map(|view| view.directory_id.to_string()),
        "role": node.map(role),
        "leaderId": view.map(|view| view.leader_id).filter(|id| *id >= 0),
        "leaderEpoch": view.map(|view| view.epoch),
        "highWatermark": view.map(|view| view.high_watermark).filter(|offset| *offset >= 0),
        "logEndOffset": view.map(|view| view.log_end_offset),
        "appliedOffset": node.map(|node| node.applied.0),
        "findings": assessment.causes.iter().map(finding).collect::<Value>(),
        "verdict": verdict,
        "state": assessment.verdict.code(),
        "notChecked": assessment.not_checked,
        "toleratedFailures": assessment.tolerated_failures,
        "leaderPage": sample.leader_page.as_ref().map(|at| endpoint(&at.host, at.port)),
        "voters": node.map(|node| voters(sample, node)).unwrap_or_default(),
        "pool": view.and_then(|view| view.diagnostics()?.pool).as_ref().map(pool_as_json),
        "counts": overview.filter(|it| !it.statistics.has_failed).map(counts),
        "brokers": brokers.collect::<Value>(),
        "offlinePartitions": offline.collect::<Value>(),
        "plan": plan(sample).filter(|it| !it.state.is_empty()).map(plan_as_json),
        "elections": elections.collect::<Value>(),
        "lagHistory": sample.lag_history.iter().map(|it| lag_point(it)).collect::<Value>(),
    })
}

/// Returns the Raft role. As in Kafka, a follower that is no voter is an observer.
pub(super) fn role(node: &NodeStatistics) -> &str {
    match node.view.role.as_str() {
        "follower" if !node.view.is_voter => "observer",
        role => role,
    }
}

pub(super) fn broker_state(broker: &BrokerOverview) -> &'static str {
    match (broker.is_fenced, broker.in_controlled_shutdown) {
        (true, _) => "fenced",
        (false, true) => "controlled-shutdown",
        (false, false) => "active",
    }
}

/// Only the active controller reports its probes, and fenced brokers are never probed.
pub(super) fn is_probed(sample: &Sample, broker: &BrokerOverview) -> Option<bool> {
    let is_active = sample.overview.as_ref()?.statistics.is_active;
    (is_active && !broker.is_fenced).then_some(broker.is_probed)
}

pub(super) fn severity(finding: &Finding) -> &'static str {
    if finding.severity() == Severity::Warning { "warning" } else { "alarm" }
}

fn finding(finding: &Finding) -> Value {
    json!({
        "code": finding.kind.code(),
        "severity": severity(finding),
        "nodeId": finding.node,
        "message": finding.message,
    })
}

fn voters(sample: &Sample, node: &NodeStatistics) -> Vec<Value> {
    let voters = node.view.voters.iter().take(MAX_VOTERS).map(|voter| {
        let progress = sample.voters.iter().find(|it| it.id == voter.voter_id);
        json!({
            "id": voter.voter_id,
            "directoryId": voter.voter_directory_id.to_string(),
            "endpoint": voter.endpoints.first().map(|at| endpoint(&at.host, at.port)),
            "logEndOffset": progress.and_then(|it| it.log_end),
            "lag": progress.and_then(|it| it.lag),
            "lastFetchAgeMs": progress.and_then(|it| it.last_fetch).map(millis),
        })
    });
    voters.collect()
}

fn counts(overview: &Overview) -> Value {
    let counts = &overview.statistics;
    json!({
        "activeBrokers": counts.active_brokers,
        "fencedBrokers": counts.fenced_brokers,
        "topics": counts.topics,
        "partitions": counts.partitions,
        "offlinePartitions": counts.offline_partitions,
        "underMinIsrPartitions": overview.health.under_min_isr.as_ref().map(|it| it.count),
        "underReplicatedPartitions": overview.health.under_replicated.as_ref().map(|it| it.count),
    })
}

fn broker(sample: &Sample, broker: &BrokerOverview) -> Value {
    let fencing = broker.early_fencing.map(|it| {
        json!({
            "evidence": it.evidence.name(),
            "ageMs": millis(it.age + sample.overview_age),
            "falseAlarm": it.was_false,
        })
    });
    json!({
        "id": broker.id,
        "endpoint": broker.endpoint.as_ref().map(|(host, port)| endpoint(host, *port)),
        "rack": broker.rack.as_deref().map(escape),
        "state": broker_state(broker),
        "condition": broker.condition.name(),
        "ledPartitions": broker.led_partitions,
        "lastHeartbeatAgeMs": broker.heartbeat_age.map(|age| millis(age + sample.overview_age)),
        "replicas": broker.replicas,
        "draining": broker.is_draining,
        "demoted": broker.is_demoted,
        "probed": is_probed(sample, broker),
        "earlyFencing": fencing,
    })
}

/// Only the active controller has one. Its state is empty while no plan is stored.
pub(super) fn plan(sample: &Sample) -> Option<&DescribedPlan> {
    sample.overview.as_ref()?.health.moves.as_ref()
}

/// The form of a plan in `/status` and in `quorate moves --json`.
pub fn plan_as_json(plan: &DescribedPlan) -> Value {
    let moves = plan.moves.iter().map(|it| {
        json!({
            "topic": it.topic,
            "partition": it.partition,
            "from": it.from,
            "to": it.to,
            "size": it.size,
            "ageMs": it.age_ms,
            "overdue": it.is_overdue,
        })
    });
    let waits = plan
        .waits
        .iter()
        .map(|it| json!({ "reason": it.reason, "count": it.count, "example": it.example }));
    json!({
        "id": plan.id,
        "kind": plan.kind,
        "state": plan.state,
        "problem": Some(&plan.problem).filter(|it| !it.is_empty()),
        "rate": plan.rate,
        "total": plan.total,
        "done": plan.done,
        "skipped": plan.skipped,
        "running": plan.running,
        "totalBytes": plan.total_bytes,
        "doneBytes": plan.done_bytes,
        "moves": moves.collect::<Value>(),
        "waits": waits.collect::<Value>(),
    })
}

/// The form of a voter pool in `/status` and in `quorate quorum describe --json`.
pub fn pool_as_json(pool: &DescribedPool) -> Value {
    let members = pool.members.iter().map(|it| {
        json!({ "id": it.node_id, "zone": it.zone, "voter": it.is_voter, "problem": it.problem })
    });
    json!({
        "count": pool.count,
        "replaceAfterMs": pool.replace_after_ms,
        "members": members.collect::<Value>(),
        "nextStep": pool.next_step,
    })
}

fn election(election: &Election) -> Value {
    json!({
        "timestampMs": election.wall_ms,
        "leaderEpoch": election.epoch.0,
        "leaderId": election.leader.0,
        "previousLeaderId": election.previous_leader.map(|id| id.0),
        "reason": election.reason,
        "durationMs": millis(election.duration),
    })
}

fn lag_point(point: &LagPoint) -> Value {
    let lags: Map<_, _> = point.lags.iter().map(|(id, lag)| (id.to_string(), json!(lag))).collect();
    json!({ "timestampMs": point.taken_ms, "lags": lags })
}

fn endpoint(host: &str, port: u16) -> String {
    escape(&Endpoint::new(host, port).to_string()).into_owned()
}
