//! What `--json` prints: DescribeQuorum's fields in lower camel case, one object.

use quorate_admin::{Finding, QuorumDescription, Survey};
use quorate_wire::Uuid;
use quorate_wire::message::{
    DescribeReplicaResponse, DescribedDownload, DescribedSnapshot, Listener, ReplicaState,
};
use serde::Serialize;

use super::membership::Membership;

/// The quorum as its leader sees it; with no leader `leader_id` is -1 and the lists of replicas are empty.
/// `replicas` and `unreachable` have what each node says of itself, if there is any that does.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) cluster_id: Option<String>,
    pub(super) leader_id: i32,
    pub(super) leader_epoch: i32,
    pub(super) high_watermark: i64,
    pub(super) current_voters: Vec<Replica>,
    pub(super) observers: Vec<Replica>,
    pub(super) nodes: Vec<Node>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) membership: Option<Membership>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replicas: Option<Vec<View>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unreachable: Option<Vec<Unreachable>>,
    pub(super) findings: Vec<serde_json::Value>,
    pub(super) cluster_warnings: Vec<serde_json::Value>,
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Replica {
    pub(super) replica_id: i32,
    #[serde(serialize_with = "as_text")]
    pub(super) replica_directory_id: Uuid,
    pub(super) log_end_offset: i64,
    pub(super) last_fetch_timestamp: i64,
    pub(super) last_caught_up_timestamp: i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Node {
    pub(super) node_id: i32,
    pub(super) listeners: Vec<Address>,
}

#[derive(Debug, Serialize)]
pub(super) struct Address {
    pub(super) name: String,
    pub(super) host: String,
    pub(super) port: u16,
}

/// A node's own view, with the fields of Quorate's DescribeReplica.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View {
    node_id: i32,
    #[serde(serialize_with = "as_text")]
    directory_id: Uuid,
    endpoint: String,
    software_version: String,
    role: String,
    epoch: i32,
    leader_id: i32,
    voted_id: i32,
    is_voter: bool,
    log_start_offset: i64,
    earliest_snapshot: Option<Snapshot>,
    latest_snapshot: Option<Snapshot>,
    download: Option<Download>,
    log_end_offset: i64,
    log_end_epoch: i32,
    durable_end_offset: i64,
    high_watermark: i64,
    kraft_version: i16,
    voters: Vec<i32>,
    voters_offset: i64,
    removed_at: Option<i64>,
    leaderless_ms: i64,
    last_round: Option<Round>,
    integrity_fault: Option<String>,
    unreachable: Vec<Peer>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Snapshot {
    end_offset: i64,
    epoch: i32,
    size: i64,
}

/// A snapshot that a node receives; what is not known is null.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Download {
    end_offset: i64,
    epoch: i32,
    position: i64,
    size: Option<i64>,
    percent: Option<i64>,
    bytes_per_second: Option<i64>,
    left_ms: Option<i64>,
    age_ms: i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Round {
    epoch: i32,
    pre_vote: bool,
    log_end_offset: i64,
    log_end_epoch: i32,
    outcome: String,
    answers: Vec<Answer>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    voter_id: i32,
    kind: String,
    error_code: i16,
    epoch: i32,
    leader_id: i32,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Peer {
    node_id: i32,
    reason: String,
    since_ms: i64,
}

/// A node that gave no answer.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Unreachable {
    node_id: Option<i32>,
    endpoint: String,
    reason: String,
}

impl Report {
    pub(super) fn new(
        survey: &Survey,
        account: Option<&QuorumDescription>,
        findings: &[Finding],
    ) -> Report {
        let findings = findings.iter().map(super::findings::as_json).collect();
        let cluster_id = survey.views().map(|(_, view)| view.cluster_id.clone()).next();
        let endpoint =
            |(endpoint, view): (&quorate_core::Endpoint, _)| View::new(endpoint.to_string(), view);
        let replicas: Vec<View> = survey.views().map(endpoint).collect();
        let silent = survey.unreachable.iter().map(|silent| Unreachable {
            node_id: silent.node,
            endpoint: silent.endpoint.to_string(),
            reason: silent.reason.clone(),
        });
        let unreachable: Vec<Unreachable> = silent.collect();
        let Some(account) = account else {
            let epoch = survey.views().map(|(_, view)| view.epoch).max().unwrap_or(-1);
            return Report {
                cluster_id,
                leader_id: -1,
                leader_epoch: epoch,
                high_watermark: -1,
                replicas: Some(replicas),
                unreachable: Some(unreachable),
                findings,
                ..Report::default()
            };
        };
        let partition = &account.partition;
        let nodes = account
            .nodes
            .iter()
            .map(|node| Node { node_id: node.node_id, listeners: addresses(&node.listeners) });
        Report {
            cluster_id,
            leader_id: partition.leader_id,
            leader_epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            current_voters: partition.current_voters.iter().map(Replica::new).collect(),
            observers: partition.observers.iter().map(Replica::new).collect(),
            nodes: nodes.collect(),
            membership: Some(Membership::new(survey, account)),
            replicas: (!replicas.is_empty()).then_some(replicas),
            unreachable: (!unreachable.is_empty()).then_some(unreachable),
            findings,
            ..Report::default()
        }
    }
}

impl Snapshot {
    fn new(snapshot: &DescribedSnapshot) -> Snapshot {
        let DescribedSnapshot { end_offset, epoch, size, .. } = *snapshot;
        Snapshot { end_offset, epoch, size }
    }
}

impl Download {
    fn new(download: &DescribedDownload) -> Download {
        let known = |number: i64| (number >= 0).then_some(number);
        Download {
            end_offset: download.end_offset,
            epoch: download.epoch,
            position: download.position,
            size: known(download.size),
            percent: percent(download),
            bytes_per_second: known(download.bytes_per_second),
            left_ms: known(download.left_ms),
            age_ms: download.age_ms,
        }
    }
}

/// How much of it is there, if its size is known.
pub(super) fn percent(download: &DescribedDownload) -> Option<i64> {
    let (position, size) = (i128::from(download.position), i128::from(download.size));
    (size > 0).then(|| i64::try_from((position * 100 / size).clamp(0, 100)).unwrap_or(100))
}

impl Replica {
    fn new(state: &ReplicaState) -> Replica {
        Replica {
            replica_id: state.replica_id,
            replica_directory_id: state.replica_directory_id,
            log_end_offset: state.log_end_offset,
            last_fetch_timestamp: state.last_fetch_timestamp,
            last_caught_up_timestamp: state.last_caught_up_timestamp,
        }
    }
}

impl View {
    fn new(endpoint: String, view: &DescribeReplicaResponse) -> View {
        View {
            node_id: view.node_id,
            directory_id: view.directory_id,
            endpoint,
            software_version: view.software_version.clone(),
            role: view.role.clone(),
            epoch: view.epoch,
            leader_id: view.leader_id,
            voted_id: view.voted_id,
            is_voter: view.is_voter,
            log_start_offset: view.log_start_offset,
            earliest_snapshot: view.earliest_snapshot.as_ref().map(Snapshot::new),
            latest_snapshot: view.latest_snapshot.as_ref().map(Snapshot::new),
            download: view.download.as_ref().map(Download::new),
            log_end_offset: view.log_end_offset,
            log_end_epoch: view.log_end_epoch,
            durable_end_offset: view.durable_end_offset,
            high_watermark: view.high_watermark,
            kraft_version: view.kraft_version,
            voters: view.voters.iter().map(|voter| voter.voter_id).collect(),
            voters_offset: view.voters_offset,
            removed_at: (view.removed_at >= 0).then_some(view.removed_at),
            leaderless_ms: view.leaderless_ms,
            last_round: view.last_round.as_ref().map(|round| Round {
                epoch: round.epoch,
                pre_vote: round.pre_vote,
                log_end_offset: round.log_end_offset,
                log_end_epoch: round.log_end_epoch,
                outcome: round.outcome.clone(),
                answers: round
                    .answers
                    .iter()
                    .map(|answer| Answer {
                        voter_id: answer.voter_id,
                        kind: answer.kind.clone(),
                        error_code: answer.error_code,
                        epoch: answer.epoch,
                        leader_id: answer.leader_id,
                    })
                    .collect(),
            }),
            integrity_fault: view.integrity_fault.clone(),
            unreachable: view
                .unreachable
                .iter()
                .map(|peer| Peer {
                    node_id: peer.node_id,
                    reason: peer.reason.clone(),
                    since_ms: peer.since_ms,
                })
                .collect(),
        }
    }
}

fn addresses(listeners: &[Listener]) -> Vec<Address> {
    let address = |listener: &Listener| Address {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
    };
    listeners.iter().map(address).collect()
}

pub(super) fn as_text<S: serde::Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}
