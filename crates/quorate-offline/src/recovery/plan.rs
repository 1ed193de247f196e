//! Turns the surviving metadata into the first snapshot of a new quorum.

use bytes::Bytes;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::retired::{RECOVERY_EPOCH_MARGIN, RECOVERY_OFFSET_MARGIN};
use quorate_core::voters::VoterSet;
use quorate_core::{Endpoint, Epoch, ListenerName, NodeId};
use quorate_metadata::{BROKER_RESOURCE, Metadata, TOPIC_RESOURCE, encode_record};
use quorate_rpc::records::control_out;
use quorate_server::{split_host_port, uuid};
use quorate_storage::SnapshotContent;
use quorate_wire::metadata::{
    MetadataRecord, ProducerIdsRecord, RegisterBrokerRecord, UnregisterControllerRecord,
};
use serde::Serialize;

use super::file::{Manifest, NewVoter, PlanFile};
use super::inventory::Directory;
use super::partitions::{Reconciler, config};
use super::risks::{Kind, Risks};
use super::{Base, Position};
use crate::ErrorKind::{Damaged, Invalid, Mismatch};
use crate::format::voters::voter;
use crate::replay::Replay;
use crate::{Error, Result, clock};

pub(super) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";
const PRODUCER_ID_MARGIN: i64 = 1_000_000_000;

/// The amounts by which counters advance beyond the highest known values.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Margins {
    pub offset: i64,
    pub epoch: i32,
    /// Applies to leader epochs and to partition epochs.
    pub partition_epochs: i32,
    pub producer_ids: i64,
}

impl Margins {
    /// Multiplies the default margins.
    pub fn times(factor: u8) -> Margins {
        Margins {
            offset: RECOVERY_OFFSET_MARGIN * i64::from(factor),
            epoch: RECOVERY_EPOCH_MARGIN * i32::from(factor),
            partition_epochs: 1_000_000 * i32::from(factor),
            producer_ids: PRODUCER_ID_MARGIN * i64::from(factor),
        }
    }
}

/// The operator's choices.
#[allow(missing_docs)]
pub struct PlanOptions<'a> {
    pub voters: &'a [(NodeId, Endpoint)],
    pub listener: ListenerName,
    pub directories: &'a [Directory],
    pub margins: Margins,
}

/// A plan, with the facts that the operator reviews.
#[allow(missing_docs)]
pub struct Plan {
    pub file: PlanFile,
    /// The end of the old log that the plan builds on.
    pub base: Position,
    pub risks: Risks,
    /// Changes to the metadata that lose nothing.
    pub changes: Vec<String>,
    pub topics: usize,
    pub partitions: usize,
}

/// Parses `--voters`.
pub fn parse_voters(entries: &[String]) -> Result<Vec<(NodeId, Endpoint)>> {
    let mut voters: Vec<(NodeId, Endpoint)> = Vec::new();
    for entry in entries {
        let parsed = entry.trim().split_once('@').and_then(|(id, address)| {
            let id = id.parse().ok().filter(|id| *id >= 0)?;
            let (host, port) = split_host_port(address)?;
            (!host.is_empty() && port > 0).then(|| (NodeId(id), Endpoint::new(host, port)))
        });
        let (id, endpoint) = parsed.ok_or_else(|| {
            Invalid
                .error(format!("--voters has {entry}, which is not ID@HOST:PORT"))
                .next("for example 1@c1:9093,2@c2:9093,3@c3:9093; the directory ids are generated")
        })?;
        if voters.iter().any(|other| other.0 == id || other.1 == endpoint) {
            return Err(Invalid.error(format!("--voters repeats the id or the address of {entry}")));
        }
        voters.push((id, endpoint));
    }
    Ok(voters)
}

/// The controller listener of the new quorum: the given one, or else that of the old quorum.
pub fn listener(replay: &Replay, given: Option<&str>) -> Result<ListenerName> {
    let recorded = replay.quorum.voters.iter().flat_map(|it| &it.endpoints).map(|it| &it.name);
    let registered = replay.metadata().controllers().flat_map(|it| &it.end_points);
    let mut names: Vec<_> = recorded.map(|name| ListenerName::new(name)).collect();
    if names.is_empty() {
        names.extend(registered.map(|it| ListenerName::new(&it.name)));
    }
    names.dedup();
    match (given, &names[..]) {
        (Some(name), _) => Ok(ListenerName::new(name)),
        (None, [name]) => Ok(name.clone()),
        // A static quorum does not record it.
        _ if replay.quorum.kraft_version == 0 => Ok(ListenerName::new("CONTROLLER")),
        _ => Err(Invalid
            .error("the old voters do not have exactly one listener")
            .next("name the first of controller.listener.names with --listener")),
    }
}

/// Reconciles the metadata with the brokers' inventories. It reads and writes no file.
pub fn build(mut base: Base, wanted: &PlanOptions<'_>) -> Result<Plan> {
    wanted.directories.iter().try_for_each(|dir| review_inventory(&mut base, dir))?;
    let Base { cluster_id, mut replay, highest, newest_log, is_complete, mut risks, .. } = base;
    let (base, margins) = (Position::from(replay.end), wanted.margins);
    let known = wanted.directories.iter().filter_map(|dir| dir.metadata_end);
    let newest_log = newest_log.map(|end| known.fold(end, Ord::max));
    let start = start(highest, margins)?;

    let metadata = replay.metadata();
    let version =
        metadata.metadata_version().ok_or_else(|| Damaged.error("there is no metadata"))?;
    let mut changes = Vec::new();
    let generations = start.generation() - base.generation();
    let next_producer_id = next_producer_id(metadata, generations, wanted)?;
    let mut records = cluster_records(metadata, next_producer_id, &mut changes);
    let mut reconciler = Reconciler {
        metadata,
        directories: wanted.directories,
        voters: wanted.voters.iter().map(|(id, _)| id.0).collect(),
        epoch_margin: margins.partition_epochs,
        is_complete,
        risks: &mut risks,
        changes: &mut changes,
    };
    records.extend(reconciler.records()?);
    let id = start.into();
    for record in records {
        let value = encode_record(&record, version).map_err(|it| Damaged.error(it))?;
        replay.image.apply(id, [(replay.end.offset, &value[..])])?;
    }

    let (mut voters, mut set) = (Vec::new(), VoterSet::default());
    for (node, endpoint) in wanted.voters {
        let directory = uuid::random()?;
        set = set.with(*node, voter(directory, &wanted.listener, endpoint.clone()));
        let (directory_id, address) = (directory.to_string(), endpoint.to_string());
        voters.push(NewVoter { id: node.0, directory_id, address });
    }
    let kraft_version = replay.quorum.kraft_version;
    let mut control = Vec::new();
    if kraft_version > 0 {
        let version = ControlRecord::KRaftVersion(KRaftVersion(kraft_version));
        control.extend([version, ControlRecord::Voters(set)].iter().map(control_out));
    }
    let now_ms = clock::now_ms();
    let values = replay.image.snapshot().ok_or_else(|| Damaged.error("there is no metadata"))?;
    let mut snapshot = Vec::new();
    let content = SnapshotContent { id, last_contained_log_timestamp: now_ms, control };
    for batch in content.batches(values, || now_ms) {
        snapshot.extend_from_slice(&batch.map_err(|it| Damaged.error(it))?);
    }
    let manifest = Manifest {
        id: format!("{:016x}", u64::from_be_bytes(uuid::random_bytes()?)),
        created_ms: now_ms,
        cluster_id,
        start,
        newest_log,
        kraft_version,
        listener: wanted.listener.to_string(),
        voters,
    };
    let file = PlanFile { manifest, snapshot: Bytes::from(snapshot) };
    let (topics, partitions) =
        (replay.metadata().topic_count(), replay.metadata().partition_count());
    Ok(Plan { file, base, risks, changes, topics, partitions })
}

/// Refuses an inventory that does not fit the metadata, and adds what it knows to `base`.
fn review_inventory(base: &mut Base, dir: &Directory) -> Result<()> {
    let (broker, taken) = (dir.node_id, clock::utc(dir.taken_ms));
    let name = format!("{} of broker {broker}", dir.path);
    if dir.cluster_id != base.cluster_id {
        let (theirs, ours) = (&dir.cluster_id, &base.cluster_id);
        return Err(Mismatch.error(format!("{name} belongs to cluster {theirs}, not to {ours}")));
    }
    dir.damage().for_each(|item| base.risks.add(Kind::DamagedReplicas, item));
    base.highest.cover(dir.last_recovery.unwrap_or_default());
    let Some(end) = dir.metadata_end else { return Ok(()) };
    if let Some((_, later)) = base.source_ends.iter().find(|it| it.0 == broker && it.1 > end) {
        return Err(Mismatch
            .error(format!(
                "the inventory of {name} from {taken} is outdated: its metadata ends at {end}, but \
             a --source of that broker reaches {later}"
            ))
            .next("take a new inventory of every broker"));
    }
    base.highest.cover(end);
    let newest = Position::from(base.replay.end);
    if end > newest {
        base.is_complete = false;
        base.risks.add(Kind::NewerMetadata, format!("{name} has {end}"));
    }
    // A broker is unfenced only after it has read its registration, whose offset is its epoch.
    // This is no proof, because a power failure can shorten the broker's metadata log.
    let registration = base.replay.metadata().broker(broker);
    let ran_later = registration.is_some_and(|it| !it.is_fenced() && it.epoch() > end.offset);
    if ran_later || (end.offset > 0 && end.generation() < newest.generation()) {
        let item = format!("{name}: its inventory from {taken} seems outdated; it ends at {end}");
        base.risks.add(Kind::UncheckedReplicas, item);
    }
    Ok(())
}

/// Skips one margin for each generation since the metadata, because the quorum of each may have
/// issued ids. It also stays a margin above the ids on the brokers' disks.
fn next_producer_id(
    metadata: &Metadata,
    generations: i64,
    wanted: &PlanOptions<'_>,
) -> Result<i64> {
    let recorded = metadata.next_producer_id();
    let replicas = wanted.directories.iter().flat_map(|dir| &dir.replicas);
    let used = replicas.filter_map(|it| it.producer_id).fold(recorded, i64::max);
    let by_generation = recorded.checked_add(generations * PRODUCER_ID_MARGIN);
    let both = by_generation.zip(used.checked_add(wanted.margins.producer_ids));
    both.map(|(a, b)| a.max(b)).ok_or_else(|| overflow(&format!("producer id {used}")))
}

/// The id of the new snapshot. A random part keeps two plans from sharing it.
fn start(highest: Position, margins: Margins) -> Result<Position> {
    let random = i64::from(u32::from_be_bytes(uuid::random_bytes()?));
    let offset = highest.offset.checked_add(margins.offset + random);
    let offset = offset.filter(|offset| offset.checked_add(RECOVERY_OFFSET_MARGIN).is_some());
    let epoch = highest.epoch.checked_add(margins.epoch);
    let epoch = epoch.filter(|epoch| *epoch <= Epoch::MAX.0 - RECOVERY_EPOCH_MARGIN);
    Ok(Position {
        offset: offset.ok_or_else(|| overflow(&format!("offset {}", highest.offset)))?,
        epoch: epoch.ok_or_else(|| overflow(&format!("epoch {}", highest.epoch)))?,
    })
}

/// The changes to everything but topics and partitions.
fn cluster_records(
    metadata: &Metadata,
    next_producer_id: i64,
    changes: &mut Vec<String>,
) -> Vec<MetadataRecord> {
    let producer_ids = ProducerIdsRecord { next_producer_id, ..Default::default() };
    let mut records = vec![MetadataRecord::ProducerIds(producer_ids)];
    records.extend(metadata.brokers().map(|broker| {
        let record = broker.record().clone();
        let fenced = RegisterBrokerRecord { fenced: true, in_controlled_shutdown: false, ..record };
        MetadataRecord::RegisterBroker(fenced)
    }));
    // The new controllers register themselves. A lost one would block feature upgrades.
    records.extend(metadata.controllers().map(|controller| {
        let controller_id = controller.controller_id;
        let record = UnregisterControllerRecord { controller_id, ..Default::default() };
        MetadataRecord::UnregisterController(record)
    }));
    // Otherwise the first broker to start would lead, whatever its log lacks.
    for (kind, noun) in [(TOPIC_RESOURCE, "topic"), (BROKER_RESOURCE, "node")] {
        for resource in metadata.config_resources(kind) {
            let value = metadata.config(kind, resource, UNCLEAN_ELECTION);
            if value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
                records.push(config(kind, resource, UNCLEAN_ELECTION, "false"));
                let name = if resource.is_empty() { "defaults" } else { resource };
                changes.push(format!(
                    "{noun} {name}: {UNCLEAN_ELECTION} becomes false; set it again afterwards"
                ));
            }
        }
    }
    records
}

pub(super) fn overflow(what: &str) -> Error {
    Invalid
        .error(format!("{what} is too high to be advanced by its margin"))
        .next("lower --margin-factor, or leave out a source whose value is damaged")
}
