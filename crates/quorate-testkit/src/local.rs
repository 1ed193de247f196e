//! Nodes inside the test's own process, on real sockets, with any state machine.
//!
//! Unlike the rest of the kit, this module is async and panics on failure. Its waits have no
//! timeout of their own: [`run`] bounds the whole test.

mod recorder;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::message::{KRaftVersion, ReplicaDescription};
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{Endpoint, Endpoints, ListenerName, NodeId};
use quorate_node::raw::{
    Directory, LeaderToken, Node, NodeConfig, StartError, StateMachine, StopReason,
    random_directory_id,
};
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{FileSystem, Options, RealFs, RollLimits};
use tempfile::TempDir;

pub use self::recorder::{Behavior, Event, Recorder, Snapshots, Step};
use crate::{TIMEOUT, end_empty_wait, free_port};

/// The id of every local cluster.
pub const CLUSTER_ID: &str = "QuorateLocalCluster00A";
/// The name of every node's listener.
pub const LISTENER: &str = "CONTROLLER";

const HOST: &str = "127.0.0.1";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs an async test, which fails if it takes longer than [`TIMEOUT`].
pub fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let bounded = async { tokio::time::timeout(TIMEOUT, test).await };
    runtime.expect("a runtime").block_on(bounded).expect("the test timed out")
}

/// Waits until a condition holds.
pub async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until one of these nodes may append and the running voters among them follow it. Until
/// then, a slow candidate can still depose it. No node may be under repair, as a new voter is that
/// was slower than the first election. Returns the leader's id and token.
pub async fn settled_leader(nodes: &[&Node]) -> (i32, LeaderToken) {
    loop {
        let mut views = Vec::new();
        let mut has_repair = false;
        for node in nodes {
            let token = node.handle().leadership().borrow().token.clone();
            views.extend(node.handle().describe().await.map(|view| (view, token)));
            let health = node.handle().storage_health().await;
            has_repair |= health.is_some_and(|health| health.repair.is_some());
        }
        for (leader, token) in &views {
            let follows = |view: &ReplicaDescription| {
                !leader.voters.ids().any(|id| id == view.key.id)
                    || (view.epoch, view.leader) == (leader.epoch, Some(leader.key.id))
                        && matches!(view.role, "leader" | "follower")
            };
            if let Some(token) = token.as_ref().filter(|token| token.epoch() == leader.epoch)
                && views.iter().all(|(view, _)| follows(view))
                && !has_repair
            {
                return (leader.key.id.0, token.clone());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the endpoints of a node that listens on `port`.
pub fn endpoints(port: u16) -> Endpoints {
    Endpoints::from([(ListenerName::new(LISTENER), Endpoint::new(HOST, port))])
}

/// Builds a static voter set from pairs of node id and port.
pub fn static_voters(voters: impl IntoIterator<Item = (i32, u16)>) -> VoterSet {
    let kraft_versions = (KRaftVersion(0), KRaftVersion(0));
    let voter = |(id, port)| {
        (NodeId(id), Voter { directory: None, endpoints: endpoints(port), kraft_versions })
    };
    VoterSet::new(voters.into_iter().map(voter)).expect("a valid voter set")
}

/// A static quorum of nodes 1, 2, ... that store their data in `F`.
///
/// Elections are quick, but the fetch timeout is long, so that a leader stays on a busy machine.
///
/// `M` is a state machine whose clones share their state, such as a [`Recorder`]. Leave it
/// as `()` if nodes are started with [`LocalCluster::start_with`].
pub struct LocalCluster<M = (), F = RealFs> {
    members: BTreeMap<i32, Member<M, F>>,
    voters: i32,
    limits: RollLimits,
    configure: Box<dyn Fn(&mut NodeConfig) + Send + Sync>,
    _dir: Option<TempDir>,
}

struct Member<M, F> {
    fs: F,
    path: PathBuf,
    port: u16,
    node: Option<Node>,
    machine: Option<M>,
}

impl<M> LocalCluster<M> {
    /// Formats `count` voters in a temporary directory, without starting them.
    pub fn new(count: i32) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster = LocalCluster::on_disks(count, |id| {
            let path = dir.path().join(id.to_string());
            std::fs::create_dir(&path).expect("a node's directory");
            (RealFs, path)
        });
        LocalCluster { _dir: Some(dir), ..cluster }
    }

    /// Deletes a stopped node's data and formats it with a new directory id.
    pub fn wipe(&self, id: i32) {
        std::fs::remove_dir_all(self.path(id)).expect("the directory is deleted");
        std::fs::create_dir(self.path(id)).expect("a node's directory");
        format(&RealFs, self.path(id), id);
    }
}

impl<M, F: FileSystem> LocalCluster<M, F> {
    /// Formats `count` voters. `disk` returns a node's file system and an empty directory in it.
    pub fn on_disks(count: i32, disk: impl Fn(i32) -> (F, PathBuf)) -> Self {
        let member = |id| {
            let (fs, path) = disk(id);
            format(&fs, &path, id);
            let port = free_port().expect("a free port");
            (id, Member { fs, path, port, node: None, machine: None })
        };
        LocalCluster {
            members: (1..=count).map(member).collect(),
            voters: count,
            limits: RollLimits::default(),
            configure: Box::new(|_| {}),
            _dir: None,
        }
    }

    /// Makes only the first `count` nodes static voters. The rest bootstrap from node 1.
    pub fn voters(self, count: i32) -> Self {
        LocalCluster { voters: count, ..self }
    }

    /// Sets the limits of log segments.
    pub fn limits(self, limits: RollLimits) -> Self {
        LocalCluster { limits, ..self }
    }

    /// Adds a change to the default configuration, applied each time a node starts.
    pub fn configure(self, change: impl Fn(&mut NodeConfig) + Send + Sync + 'static) -> Self {
        let earlier = self.configure;
        let configure = Box::new(move |config: &mut NodeConfig| {
            earlier(config);
            change(config);
        });
        LocalCluster { configure, ..self }
    }

    /// Lets these formatted voters vote without the others; see [`end_empty_wait`].
    pub fn end_empty_wait(&self, ids: &[i32]) {
        for id in ids {
            end_empty_wait(self.fs(*id), self.path(*id), *id).expect("an unused directory");
        }
    }

    /// Starts a node by passing its opened directory and its configuration to `launch`.
    pub fn start_with(
        &mut self,
        id: i32,
        launch: impl FnOnce(Directory<F>, NodeConfig) -> Result<Node, StartError>,
    ) {
        let options =
            Options { dir: self.path(id).to_owned(), node: NodeId(id), limits: self.limits };
        let directory = Directory::open(self.fs(id).clone(), options).expect("the directory opens");
        let mut config = NodeConfig::new(directory.id(), id, LISTENER, HOST, self.port(id));
        if id <= self.voters {
            config.core.static_voters =
                static_voters((1..=self.voters).map(|id| (id, self.port(id))));
        } else {
            config.core.bootstrap_servers = vec![self.endpoint(1)];
        }
        config.core.seed = id.unsigned_abs().into();
        config.core.election_timeout = Duration::from_millis(300);
        config.core.fetch_timeout = Duration::from_secs(10);
        (self.configure)(&mut config);
        self.member(id).node = Some(launch(directory, config).expect("the node starts"));
    }

    /// Shuts a node down, which must succeed.
    pub async fn stop(&mut self, id: i32) {
        let reason = self.take(id).shutdown().await;
        assert!(matches!(reason, StopReason::ShutDown), "node {id}: {reason:?}");
    }

    /// Takes over a running node. It counts as stopped from then on.
    pub fn take(&mut self, id: i32) -> Node {
        self.member(id).node.take().expect("the node is running")
    }

    /// Returns a running node.
    pub fn node(&self, id: i32) -> &Node {
        self.members[&id].node.as_ref().expect("the node is running")
    }

    /// Returns a node's file system.
    pub fn fs(&self, id: i32) -> &F {
        &self.members[&id].fs
    }

    /// Returns a node's directory.
    pub fn path(&self, id: i32) -> &Path {
        &self.members[&id].path
    }

    /// Returns a node's port.
    pub fn port(&self, id: i32) -> u16 {
        self.members[&id].port
    }

    /// Changes a node's port for all nodes that start from now on, for example to a fake peer's.
    pub fn set_port(&mut self, id: i32, port: u16) {
        self.member(id).port = port;
    }

    /// Returns a node's endpoint.
    pub fn endpoint(&self, id: i32) -> Endpoint {
        Endpoint::new(HOST, self.port(id))
    }

    /// Returns a running node's own view.
    pub async fn describe(&self, id: i32) -> ReplicaDescription {
        self.node(id).handle().describe().await.expect("the node is running")
    }

    /// Waits for a leader that may append, and returns its id and token.
    pub async fn leader(&self) -> (i32, LeaderToken) {
        loop {
            for (id, member) in &self.members {
                if let Some(node) = &member.node
                    && let Some(token) = node.handle().leadership().borrow().token.clone()
                {
                    return (*id, token);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for a leader that all running voters follow, and returns its id and token.
    pub async fn settled(&self) -> (i32, LeaderToken) {
        let nodes = self.members.values().filter_map(|member| member.node.as_ref());
        settled_leader(&nodes.collect::<Vec<_>>()).await
    }

    fn member(&mut self, id: i32) -> &mut Member<M, F> {
        self.members.get_mut(&id).expect("the node exists")
    }
}

impl<M: StateMachine + Clone, F: FileSystem> LocalCluster<M, F> {
    /// Starts a node with an empty state machine.
    pub fn start(&mut self, id: i32)
    where
        M: Default,
    {
        self.start_machine(id, M::default());
    }

    /// Starts every node with an empty state machine.
    pub fn started(mut self) -> Self
    where
        M: Default,
    {
        (1..).take(self.members.len()).for_each(|id| self.start(id));
        self
    }

    /// Starts a node with this state machine.
    pub fn start_machine(&mut self, id: i32, machine: M) {
        self.member(id).machine = Some(machine.clone());
        self.start_with(id, |directory, config| Node::start(directory, config, machine));
    }

    /// Returns the state machine of a node's latest start.
    pub fn machine(&self, id: i32) -> &M {
        self.members[&id].machine.as_ref().expect("the node was started with a state machine")
    }
}

fn format(fs: &impl FileSystem, path: &Path, id: i32) {
    let directory = Some(random_directory_id().expect("a directory id"));
    let meta = MetaProperties { cluster: CLUSTER_ID.to_owned(), node: NodeId(id), directory };
    meta_properties::write(fs, path, &meta, 0).expect("meta.properties is written");
}
