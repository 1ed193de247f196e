//! A machine: its disk and clocks, which outlive processes, and the process that runs on it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::config::Config;
use quorate_core::io::CorrelationId;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{DirectoryId, Endpoint, Endpoints, ListenerName, NodeId, ReplicaKey};
use quorate_rpc::ApiKey;
use quorate_rpc::records;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::{LOG_DIR, Options, RollLimits, checkpoint};
use quorate_wire::batch::{encode_control, encode_data};

use crate::clock::{Clock, Micros};
use crate::disk::SimFs;
use crate::plan::{Generation, Plan};
use crate::process::Process;

pub(crate) const CLUSTER: &str = "QuorateSimulatedClustA";
const DIR: &str = "/disk/meta";
const FIRST_PORT: u16 = 9001;

pub(crate) struct Machine<M> {
    pub(crate) disk: SimFs,
    pub(crate) clock: Clock,
    pub(crate) generation: Generation,
    pub(crate) directory: DirectoryId,
    /// How many disks it had before.
    pub(crate) past_disks: u8,
    /// Counts processes.
    pub(crate) boot: u64,
    pub(crate) process: Option<Box<Process<M>>>,
    pub(crate) paused_until: Micros,
    pub(crate) stuck_until: Micros,
    /// It accepts no connections until then.
    pub(crate) refuses_until: Micros,
    /// Its process ends in the middle of the next writes.
    pub(crate) doom: Option<Doom>,
    /// Its disk is damaged or under repair.
    pub(crate) is_rotten: bool,
    /// The files that the run has damaged.
    pub(crate) damaged_files: BTreeSet<PathBuf>,
    /// Whether it has ever lost its epoch, alone or with its disk.
    pub(crate) has_lost_epoch: bool,
    /// Kafka has run since the last start, or the repair of the votes is not finished.
    pub(crate) may_lose_votes: bool,
    /// The time of the last start, and `quorate-synced` at that time.
    pub(crate) found_synced: Option<(Micros, Vec<u8>)>,
    /// A start is under way.
    pub(crate) is_starting: bool,
    /// Whether the last process that ended closed its store with an exact committed offset. It
    /// is false after a failed start.
    pub(crate) stopped_cleanly: bool,
}

/// An end in the middle of writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doom {
    /// Unsynced writes may be lost with the power.
    pub(crate) power: bool,
    /// So many operations succeed.
    pub(crate) operations: u32,
    /// How long until it is started again.
    pub(crate) down: Micros,
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asker {
    pub(crate) node: usize,
    pub(crate) boot: u64,
    pub(crate) id: CorrelationId,
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
}

pub(crate) fn node_id(index: usize) -> NodeId {
    NodeId(i32::try_from(index + 1).unwrap_or(i32::MAX))
}

pub(crate) fn listener() -> ListenerName {
    ListenerName::new("CONTROLLER")
}

pub(crate) fn endpoint(index: usize) -> Endpoint {
    let port = FIRST_PORT.saturating_add(u16::try_from(index).unwrap_or(u16::MAX));
    Endpoint::new(&format!("h{}", index + 1), port)
}

/// The node that listens there.
pub(crate) fn index_of(endpoint: &Endpoint) -> usize {
    usize::from(endpoint.port.saturating_sub(FIRST_PORT))
}

pub(crate) fn endpoints(index: usize) -> Endpoints {
    Endpoints::from([(listener(), endpoint(index))])
}

/// So many directories a node may have, one after another.
pub(crate) const MAX_DISKS: u8 = 4;

/// The id of a node's n-th directory, a letter as in the core's scripts: from A on, from N on for the second one.
pub(crate) fn directory_id(index: usize, n: u8) -> DirectoryId {
    let first = b"ANan"[usize::from(n % MAX_DISKS)];
    let letter = first + u8::try_from(index % 13).unwrap_or(0);
    DirectoryId::from_bytes([letter; 16]).expect("it is not zero")
}

/// The voters that the cluster begins with.
pub(crate) fn voters(plan: &Plan) -> VoterSet {
    voter_set(plan, 0..plan.voters, 0)
}

/// These nodes as voters, each with its n-th directory.
pub(crate) fn voter_set(plan: &Plan, nodes: Range<usize>, n: u8) -> VoterSet {
    VoterSet::new(nodes.map(|index| {
        let level = KRaftVersion(i16::from(plan.is_dynamic));
        let voter = Voter {
            directory: plan.is_dynamic.then(|| directory_id(index, n)),
            endpoints: endpoints(index),
            kraft_versions: (KRaftVersion(0), level),
        };
        (node_id(index), voter)
    }))
    .expect("ids differ")
}

/// A node's configuration. `voters` are its static voters or bootstrap servers.
pub(crate) fn config(
    plan: &Plan,
    index: usize,
    directory: DirectoryId,
    voters: Range<usize>,
    seed: u64,
) -> Config {
    let mut config = Config::new(node_id(index), directory, listener());
    config.endpoints = endpoints(index);
    if is_recorded(plan, index, directory) {
        let servers = if plan.changes_voters { 0..plan.nodes() } else { voters };
        config.bootstrap_servers = servers.map(endpoint).collect();
    } else {
        config.static_voters = voter_set(plan, voters, 0);
    }
    config.auto_join = plan.joins.get(index).copied().unwrap_or(false);
    if !plan.hints.get(index).copied().unwrap_or(true) {
        config.hint_delay = Duration::ZERO;
    }
    let timeouts = &plan.timeouts;
    config.election_timeout = timeouts.election;
    config.election_backoff_max = timeouts.election_backoff_max;
    config.fetch_timeout = timeouts.fetch;
    config.request_timeout = timeouts.request;
    config.retry_backoff = timeouts.retry_backoff;
    config.fetch_max_wait = timeouts.fetch_max_wait;
    config.linger = timeouts.linger;
    config.high_watermark_linger = timeouts.high_watermark_linger;
    config.fetch_max_bytes = plan.disk.fetch_max_bytes;
    config.fetch_snapshot_max_bytes = plan.snapshots.slice_bytes;
    config.max_batch_bytes = plan.disk.max_batch_bytes;
    config.max_uncommitted_bytes = plan.disk.max_uncommitted_bytes;
    config.seed = seed;
    config
}

pub(crate) fn options(plan: &Plan, index: usize) -> Options {
    let limits = RollLimits { segment_bytes: plan.disk.segment_bytes, ..RollLimits::default() };
    Options { dir: PathBuf::from(DIR), node: node_id(index), limits }
}

pub(crate) fn data_dir() -> PathBuf {
    PathBuf::from(DIR)
}

pub(crate) fn log_dir() -> PathBuf {
    Path::new(DIR).join(LOG_DIR)
}

/// Whether this directory is formatted at kraft.version 1: also whoever comes to a quorum whose first voters are configured.
pub(crate) fn is_recorded(plan: &Plan, index: usize, directory: DirectoryId) -> bool {
    let is_first = index < plan.voters && directory == directory_id(index, 0);
    plan.is_dynamic || plan.changes_voters && !is_first
}

/// A formatted disk. Whoever is no voter from the start knows no voters.
pub(crate) fn formatted(
    plan: &Plan,
    index: usize,
    directory: DirectoryId,
    voters: &VoterSet,
    bootstrap: &[Bytes],
) -> SimFs {
    let log_dir = log_dir();
    let fs = MemFs::new([Path::new(DIR), &log_dir]);
    let meta = format!(
        "node.id={}\ndirectory.id={directory}\nversion=1\ncluster.id={CLUSTER}\n",
        node_id(index)
    );
    fs.install(&Path::new(DIR).join("meta.properties"), meta.as_bytes());
    if is_recorded(plan, index, directory) {
        let mut first = vec![
            ControlRecord::SnapshotHeader { last_contained_log_timestamp: 0 },
            ControlRecord::KRaftVersion(KRaftVersion(1)),
        ];
        if !voters.is_empty() {
            first.push(ControlRecord::Voters(voters.clone()));
        }
        let first: Vec<_> = first.iter().map(records::control_out).collect();
        let last = [records::control_out(&ControlRecord::SnapshotFooter)];
        let footer_at = i64::try_from(first.len()).unwrap_or(0);
        let batches = [
            encode_control(0, 0, 0, &first).expect("short names"),
            encode_control(footer_at, 0, 0, &last).expect("no names"),
        ];
        checkpoint::write(&fs, &log_dir, checkpoint::BOOTSTRAP, &batches).expect("a good disk");
    }
    if !bootstrap.is_empty() {
        let batch = encode_data(0, 0, 0, bootstrap);
        checkpoint::write_bootstrap(&fs, Path::new(DIR), &[batch]).expect("a good disk");
    }
    SimFs::new(fs)
}

impl<M> Machine<M> {
    pub(crate) fn is_up(&self, boot: u64) -> bool {
        self.process.is_some() && self.boot == boot
    }

    pub(crate) fn key(&self, index: usize) -> ReplicaKey {
        ReplicaKey::new(node_id(index), Some(self.directory))
    }
}
