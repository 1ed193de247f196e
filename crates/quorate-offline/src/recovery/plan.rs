//! Turns the surviving metadata into the first snapshot of a new quorum.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::retired::{RECOVERY_EPOCH_MARGIN, RECOVERY_OFFSET_MARGIN};
use quorate_core::voters::VoterSet;
use quorate_core::{Endpoint, Epoch, ListenerName, NodeId};
use quorate_maintenance::plans;
use quorate_maintenance::plans::StoredPlan;
use quorate_metadata::{BROKER_RESOURCE, Metadata, TOPIC_RESOURCE, encode_record};
use quorate_rpc::records::control_out;
use quorate_server::{split_host_port, uuid};
use quorate_storage::SnapshotContent;
use quorate_wire::Uuid;
use quorate_wire::metadata::{
    ConfigRecord, MetadataRecord, ProducerIdsRecord, RegisterBrokerRecord,
    UnregisterControllerRecord,
};
use serde::Serialize;

use super::evidence::{self, Knowledge, Origin, View};
use super::file::{Manifest, NewVoter, PlanFile};
use super::history::History;
use super::inventory::Directory;
use super::late::{Basis, Logs};
use super::risks::{Kind, Risks};
use super::topics::Reconciler;
use super::{Base, Position, cleanup};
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
    /// The id that a topic name keeps. `None` leaves out a topic that only brokers have.
    pub topics: &'a [(String, Option<Uuid>)],
    /// Uninspected brokers that keep their recorded leaderships.
    pub wait_for: &'a [i32],
    /// Topics that had tiered storage, where the disks leave that open.
    pub tiered: &'a [String],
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
    /// The topics for which the plan turns on tiered storage.
    pub tiered: Vec<String>,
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

/// Parses `--topic`.
pub fn parse_topics(entries: &[String]) -> Result<Vec<(String, Option<Uuid>)>> {
    let mut topics: Vec<(String, Option<Uuid>)> = Vec::new();
    for entry in entries {
        let parsed = entry.split_once('=').and_then(|(name, id)| match id {
            "none" => Some((name.to_owned(), None)),
            _ => Some((name.to_owned(), Some(id.parse().ok()?))),
        });
        let topic = parsed.ok_or_else(|| {
            Invalid
                .error(format!("--topic has {entry}, which is not NAME=ID or NAME=none"))
                .next("the dry run lists the topic ids")
        })?;
        if topics.iter().any(|other| other.0 == topic.0) {
            return Err(Invalid.error(format!("--topic repeats {}", topic.0)));
        }
        topics.push(topic);
    }
    Ok(topics)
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
    let Base {
        cluster_id, mut replay, highest, newest_log, is_complete, removed, mut risks, ..
    } = base;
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
    if let Some(items) = risks.0.get_mut(&Kind::DamagedLog) {
        let kept = removed.iter().filter_map(|id| metadata.topic(*id));
        items.extend(
            kept.map(|it| {
                format!("topic {} is kept, but an unusable record deletes it", it.name())
            }),
        );
    }
    let origin = Origin { end: base, is_complete };
    let view = View::new(base, true, Some(metadata), &removed);
    let (topics, tiered, basis) =
        reconcile(metadata, origin, start, &view, wanted, &mut risks, &mut changes)?;
    records.extend(topics);
    records.extend(cleanup::records(&basis.history.suspended));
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
    let file = PlanFile { manifest, basis: Some(basis), snapshot: Bytes::from(snapshot) };
    let (topics, partitions) =
        (replay.metadata().topic_count(), replay.metadata().partition_count());
    Ok(Plan { file, base, risks, changes, tiered, topics, partitions })
}

/// Returns the changes to topics and partitions, the newly tiered topics, and the plan's basis.
fn reconcile(
    metadata: &Metadata,
    origin: Origin,
    start: Position,
    view: &View,
    options: &PlanOptions<'_>,
    risks: &mut Risks,
    changes: &mut Vec<String>,
) -> Result<(Vec<MetadataRecord>, Vec<String>, Basis)> {
    let inspected = origin.knowledge(options.directories);
    let mut uninspected: BTreeSet<i32> = metadata.brokers().map(|it| it.id()).collect();
    uninspected.extend(metadata.partitions(None).flat_map(|it| it.replicas()));
    uninspected.retain(|id| !inspected.contains_key(id));
    if let Some(id) = options.wait_for.iter().find(|id| !uninspected.contains(id)) {
        return Err(Invalid
            .error(format!("--wait-for-broker has {id}, which is no uninspected broker"))
            .next(format!(
                "the brokers without an inventory are {:?}",
                Vec::from_iter(uninspected)
            )));
    }
    // A broker that has seen later configs may have kept messages that the recorded ones delete.
    let may_be_newer = inspected.values().any(|it| *it >= Knowledge::Anything);
    let is_suspended = !origin.is_complete && (may_be_newer || !uninspected.is_empty());

    let views = options.directories.iter().filter_map(|dir| dir.metadata.as_ref());
    let views: Vec<&View> = views.chain([view]).collect();
    // The history of a later recovery replaces that of an earlier one.
    let mut earlier: Vec<_> = options.directories.iter().collect();
    earlier.sort_by_key(|dir| dir.last_recovery);
    let remembered = earlier.iter().flat_map(|dir| &dir.history.views);
    let mut condensed = evidence::condense(&Vec::from_iter(remembered.chain(views.clone())));
    let deleted = &evidence::deleted_topics(&condensed);
    let mut reconciler = Reconciler {
        metadata,
        options,
        is_complete: origin.is_complete,
        inspected,
        uninspected,
        deleted,
        risks,
        changes,
        logs: Logs::default(),
        tiered_ids: BTreeSet::new(),
        newly_tiered: BTreeSet::new(),
    };
    let records = reconciler.records()?;
    if let Some(newest) = evidence::newest(&views).filter(|it| it.end > origin.end) {
        reconciler.report_missing(newest);
    }
    let Reconciler { logs, tiered_ids, newly_tiered, .. } = reconciler;
    let is_kept = |id: Uuid| logs.partition_count(&id.to_string()) > 0;
    let earlier = earlier.iter().flat_map(|dir| &dir.history.suspended);
    let earlier: BTreeMap<_, _> = earlier.map(|it| (&it.topic_id, it)).collect();
    let suspended = metadata.topics(None).filter(|topic| is_kept(topic.id())).filter_map(|topic| {
        let earlier = earlier.get(&topic.id().to_string()).copied();
        cleanup::suspend(
            metadata,
            &topic,
            earlier,
            is_suspended || newly_tiered.contains(topic.name()),
        )
    });
    condensed.push(View::at_start(start, logs.topic_ids()));
    let history = History { views: condensed, suspended: suspended.collect() };
    let basis = Basis::new(origin, options.directories, deleted, logs, tiered_ids, history);
    Ok((records, Vec::from_iter(newly_tiered), basis))
}

/// Refuses an inventory that does not fit the metadata, and adds what it knows to `base`.
fn review_inventory(base: &mut Base, dir: &Directory) -> Result<()> {
    let (broker, taken) = (dir.node_id, clock::utc(dir.taken_ms));
    let name = format!("{} of broker {broker}", dir.path);
    if dir.cluster_id != base.cluster_id && !dir.cluster_id.is_empty() {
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
    // A broker that has missed a recovery has the old log, and never registered afterwards.
    let generation = |offset| Position { offset, ..end }.generation();
    let has_joined = registration.is_some_and(|it| generation(it.epoch()) > end.generation());
    if ran_later || (end.offset > 0 && has_joined) {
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
    if StoredPlan::read(metadata).is_some() {
        records.push(MetadataRecord::Config(plans::State::Recovered.record()));
        changes.push("the plan of partition moves is paused; run `quorate moves cancel` once all brokers are back".to_owned());
    }
    // The new controllers register themselves. A lost one would block feature upgrades.
    records.extend(metadata.controllers().map(|controller| {
        let controller_id = controller.controller_id;
        let record = UnregisterControllerRecord { controller_id, ..Default::default() };
        MetadataRecord::UnregisterController(record)
    }));
    // Otherwise the first broker to start would lead, whatever its log lacks. The cluster-wide
    // default takes precedence over the controllers' files and overrides.
    if metadata.config(BROKER_RESOURCE, "", UNCLEAN_ELECTION).is_none() {
        changes.push(format!(
            "the cluster-wide default of {UNCLEAN_ELECTION} becomes false; once all brokers are \
             back, remove it with `kafka-configs.sh --bootstrap-server HOST:PORT --alter \
             --entity-type brokers --entity-default --delete-config {UNCLEAN_ELECTION}`"
        ));
    }
    records.push(config(BROKER_RESOURCE, "", UNCLEAN_ELECTION, "false"));
    for (kind, noun) in [(TOPIC_RESOURCE, "topic"), (BROKER_RESOURCE, "node")] {
        for resource in metadata.config_resources(kind) {
            if is_true(metadata.config(kind, resource, UNCLEAN_ELECTION)) {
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

pub(super) fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

pub(super) fn overflow(what: &str) -> Error {
    Invalid
        .error(format!("{what} is too high to be advanced by its margin"))
        .next("lower --margin-factor, or leave out a source whose value is damaged")
}

pub(super) fn config(resource_type: i8, resource: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type,
        resource_name: resource.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })
}
