//! Starts and stops a node's threads and runtime.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use quorate_core::config::Recovered;
use quorate_core::contradiction::RELEASE_VARIABLE;
use quorate_core::wording::term;
use quorate_core::{DirectoryId, NodeId};
use quorate_driver::apply::{Applier, ApplyQueue};
use quorate_driver::driver::{Driver, DriverConfig, StopReason};
use quorate_driver::service::{HostConfig, Service, ServiceHost};
use quorate_driver::{Directory, Leadership, Limits, StateMachine};
use quorate_network::{
    ExtensionCalls, Listener, ListenerConfig, Peers, PeersConfig, Resolver, response_max_bytes,
};
use quorate_rpc::server::ServerContext;
use quorate_storage::fs::FileSystem;
use quorate_storage::{StorageError, Store, meta_properties};
use tokio::sync::{mpsc, watch};

use crate::config::NodeConfig;
use crate::handle::Handle;
use crate::raw::VoterPolicy;
use crate::rivals::Rivals;
use crate::runtime::apply::ApplyThread;
use crate::runtime::clock::{Clock, wall_ms};
use crate::runtime::diagnosis::Diagnosis;
use crate::runtime::disk::Disk;
use crate::runtime::driver::{Channels, DriverThread};
use crate::runtime::extension_link::{self, ExtensionLink, LinkChannels};
use crate::runtime::leadership::Publisher;
use crate::runtime::monitor::Monitor;
use crate::runtime::service_link::{Plain, ServiceLink};
use crate::security::Security;
use crate::statistics::Meters;

/// A running node.
#[derive(Debug)]
pub struct Node {
    handle: Handle,
    stopped: watch::Receiver<Option<StopReason>>,
    shutdown_timed_out: Arc<AtomicBool>,
    blocked: Arc<OnceLock<&'static str>>,
    /// The runtime of the driver's thread.
    pub(crate) runtime: tokio::runtime::Handle,
    pub(crate) addresses: Vec<std::net::SocketAddr>,
    /// The clock that the service sees.
    pub(crate) clock: Clock,
}

/// The reason why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The directory belongs to another node.
    #[error(
        "the directory belongs to node {directory}, but {} is {configured}",
        term("node.id", "`Config::node`")
    )]
    OtherNode {
        /// `node.id` in `meta.properties`.
        directory: NodeId,
        /// `node.id` in the configuration.
        configured: NodeId,
    },
    /// The configuration does not match the contents of the directory.
    #[error(transparent)]
    Replica(#[from] quorate_core::StartError),
    /// A listener cannot be bound.
    #[error(
        "cannot listen on {}: {source}; free the port, or correct {}",
        term(format!("{listener} ({address})"), address.clone()),
        term("`listeners`", "the address")
    )]
    Listen {
        /// The listener name.
        listener: String,
        /// `host:port`.
        address: String,
        /// The cause.
        source: std::io::Error,
    },
    /// Storage cannot start, or the configured directory id differs from the one on disk
    /// ([`StorageError::Foreign`]).
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The operating system refused a thread or another resource. If the error's kind is
    /// [`InvalidInput`](std::io::ErrorKind::InvalidInput), a setting is out of range.
    #[error("cannot start the node: {0}")]
    Thread(#[from] std::io::Error),
}

/// How many requests wait for the driver; more wait on their sockets.
const MAX_WAITING_REQUESTS: usize = 1024;

/// How many wishes for snapshots wait for the driver.
const MAX_WAITING_WISHES: usize = 64;

impl Node {
    /// Starts a node on a directory. The node has its own threads, and can be used from any
    /// runtime.
    ///
    /// The state machine must be empty. The node loads the latest snapshot into it, if there is
    /// one, and then applies all later batches. See [`StateMachine`] for state that persists.
    ///
    /// # Errors
    /// See [`StartError`]. The directory is closed.
    pub fn start<F: FileSystem>(
        directory: Directory<F>,
        config: NodeConfig,
        state_machine: impl StateMachine,
    ) -> Result<Node, StartError> {
        Node::builder(directory, config).start(state_machine)
    }

    /// Prepares a node on a directory, for a state machine or a service.
    pub fn builder<F: FileSystem>(directory: Directory<F>, config: NodeConfig) -> NodeBuilder<F> {
        NodeBuilder {
            directory,
            config,
            resolver: Resolver::default(),
            limits: Limits::default(),
            security: Security::default(),
            voter_policy: None,
            spare_id: None,
            listed_voters: None,
        }
    }

    /// Returns the handle for appending to and controlling this node.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Waits until the node has stopped, after a shutdown or a failure.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.stopped.clone();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Died),
            Err(_) => StopReason::Died,
        }
    }

    /// Stops the node and waits until its directory is closed. A leader first hands over to another
    /// voter. A state machine that does not return delays this by at most 15 seconds; see
    /// [`blocked_call`](Node::blocked_call).
    pub async fn shutdown(&self) -> StopReason {
        self.handle.shut_down().await;
        self.stopped().await
    }

    /// Whether the node has stopped because `shutdown_timeout` passed before another voter became
    /// leader. The stop reason is still [`StopReason::ShutDown`], and no data is lost.
    pub fn shutdown_timed_out(&self) -> bool {
        self.shutdown_timed_out.load(Ordering::Relaxed)
    }

    /// Describes the call into the state machine or its snapshot that had not returned 15 seconds
    /// after the node stopped, if there was one. The stop reason is then [`StopReason::Died`],
    /// unless storage had failed. The listeners are closed and no data is lost, but the directory
    /// stays locked until the call returns or the process exits.
    pub fn blocked_call(&self) -> Option<&'static str> {
        self.blocked.get().copied()
    }
}

/// A node that has not started yet. See [`Node::builder`].
#[must_use = "a builder does nothing until it is started"]
pub struct NodeBuilder<F: FileSystem> {
    directory: Directory<F>,
    config: NodeConfig,
    pub(crate) limits: Limits,
    resolver: Resolver,
    pub(crate) security: Security,
    voter_policy: Option<VoterPolicy>,
    /// See [`Driver::give_up_borrowed_id`].
    pub(crate) spare_id: Option<DirectoryId>,
    /// See [`Driver::set_listed_voters`].
    pub(crate) listed_voters: Option<Vec<NodeId>>,
}

impl<F: FileSystem> NodeBuilder<F> {
    /// Replaces the system's resolver for the host names that Raft requests are sent to.
    pub fn resolver(self, resolver: Resolver) -> NodeBuilder<F> {
        NodeBuilder { resolver, ..self }
    }

    /// Sets the read rate of the background scrub, and the pause before each pass over the latest
    /// snapshot and the log. The defaults are 1 MiB/s and one minute. A rate of 0 turns it off.
    pub fn scrub(mut self, bytes_per_second: u64, interval: Duration) -> Self {
        self.limits.scrub_bytes_per_second = bytes_per_second;
        self.limits.scrub_interval = interval;
        self
    }

    /// Sets whether a leader sends records without waiting for the acknowledgement of earlier ones.
    /// It is on by default, and takes effect between two voters that both have it on.
    pub fn pipelining(mut self, is_enabled: bool) -> Self {
        self.limits.pipelining = is_enabled;
        self
    }

    /// Sets whether this node, as a voter, probes the leader's host. The voters then replace a
    /// leader whose host acknowledges no packet for 0.2 s, instead of waiting for the fetch timeout.
    /// A paused process does not cause that, but a frozen virtual machine does. It is on by default,
    /// and works only on Linux.
    pub fn host_probes(mut self, is_enabled: bool) -> Self {
        self.limits.host_probes = is_enabled;
        self
    }

    /// Sets the pool from which the leader chooses the voters. It turns auto-join off.
    pub fn voter_policy(mut self, voter_policy: Option<VoterPolicy>) -> Self {
        self.config.core.auto_join &= voter_policy.is_none();
        NodeBuilder { voter_policy, ..self }
    }

    /// Starts the node with an empty state machine, as [`Node::start`] does.
    ///
    /// # Errors
    /// See [`StartError`]. The directory is closed.
    pub fn start(self, state_machine: impl StateMachine) -> Result<Node, StartError> {
        self.start_service(Plain(state_machine))
    }

    /// Starts the node with an empty [`Service`], whose APIs are served on all listeners.
    ///
    /// # Errors
    /// See [`StartError`]. The directory is closed.
    pub fn start_service(mut self, service: impl Service) -> Result<Node, StartError> {
        self.validate()?;
        let rivals = Rivals::new(&self.config.core, &self.security.connector);
        let (commands, inbox) = mpsc::channel(self.config.max_waiting_proposals);
        let (leadership, leadership_view) = watch::channel(Leadership::default());
        let (channels, calls, applied) = LinkChannels::new();
        let (stop, stopped) = watch::channel(None);
        let groups = Arc::new(AtomicU64::new(0));
        let (started, ready) = std::sync::mpsc::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let blocked = Arc::new(OnceLock::new());
        let (counted, blocked_call) = (groups.clone(), blocked.clone());
        thread::Builder::new().name("quorate-driver".to_owned()).spawn(move || {
            // Reports the stop even if this thread panics.
            let stop = StopOnDrop(Some(stop));
            let built =
                runtime.block_on(build(self, service, inbox, channels, leadership, counted));
            match built {
                Ok(driver) => {
                    let addresses = driver.listeners.iter().map(Listener::address).collect();
                    let timed_out = driver.monitor.shutdown_timed_out.clone();
                    let parts = (timed_out, runtime.handle().clone(), addresses, driver.clock);
                    if started.send(Ok(parts)).is_ok() {
                        let (reason, abandoned) = runtime.block_on(driver.run());
                        // Close the sockets first, so that the address is free after the stop.
                        drop(runtime);
                        let Some(abandoned) = abandoned else { return stop.send(reason) };
                        blocked_call.get_or_init(|| abandoned.call);
                        stop.send(reason);
                        abandoned.close();
                    }
                }
                Err(error) => {
                    let _ = started.send(Err(error));
                }
            }
        })?;
        // Blocks until the listeners are bound.
        match ready.recv() {
            Ok(Ok((shutdown_timed_out, runtime, addresses, clock))) => {
                let handle =
                    Handle { commands, leadership: leadership_view, groups, calls, applied };
                runtime.spawn(rivals.watch(handle.clone()));
                Ok(Node { handle, stopped, shutdown_timed_out, blocked, runtime, addresses, clock })
            }
            Ok(Err(error)) => Err(error),
            Err(_) => Err(StartError::Thread(std::io::Error::other("the driver thread panicked"))),
        }
    }

    /// Takes the steps of a start that can be refused, without running the node. Listeners are bound
    /// to a free port instead of their own.
    pub fn check(mut self) -> Result<(), StartError> {
        self.validate()?;
        start_driver(self.directory, &self.config, self.limits, self.voter_policy)?;
        for listener in self.config.listeners.iter().filter(|listener| !listener.host.is_empty()) {
            quorate_network::bind_host(&listener.host, 0)
                .map_err(|source| listen_error(listener, source))?;
        }
        Ok(())
    }

    fn validate(&mut self) -> Result<(), StartError> {
        let NodeBuilder { directory, config, security, .. } = self;
        if directory.node() != config.core.node {
            return Err(StartError::OtherNode {
                directory: directory.node(),
                configured: config.core.node,
            });
        }
        // Otherwise this disk could vote for a voter whose records it does not have.
        if directory.id() != config.core.directory {
            return Err(StartError::Storage(StorageError::Foreign {
                field: "directory.id",
                found: directory.id().to_string(),
                expected: config.core.directory.to_string(),
                next: "check that the right disk is mounted, and configure `Directory::id()`",
                path: meta_properties::FILE_NAME.into(),
            }));
        }
        config.prepare()?;
        security.check(&config.listeners)?;
        Ok(())
    }
}

fn start_driver<F: FileSystem>(
    mut directory: Directory<F>,
    config: &NodeConfig,
    limits: Limits,
    voter_policy: Option<VoterPolicy>,
) -> Result<(Driver<Channels>, ApplyQueue, Store<F>), StartError> {
    directory.guard_empty_voter(&config.core.static_voters).map_err(StartError::Storage)?;
    let mut driver_config = DriverConfig::new(config.core.clone());
    driver_config.limits = limits;
    driver_config.limits.tail_bytes = config.tail_bytes;
    driver_config.formatted_ms = directory.formatted_ms();
    driver_config.voter_policy = voter_policy;
    let (mut recovered, mut store) = directory.into_parts();
    release_contradiction(&mut recovered, &mut store).map_err(StartError::Storage)?;
    let (driver, queue) = Driver::start(driver_config, recovered, store.reader(), wall_ms())?;
    Ok((driver, queue, store))
}

/// Removes a stored contradiction that the environment names. That is the way out for a container
/// in which the operator cannot delete the file.
fn release_contradiction<F: FileSystem>(
    recovered: &mut Recovered,
    store: &mut Store<F>,
) -> Result<(), StorageError> {
    let Ok(released) = std::env::var(RELEASE_VARIABLE) else { return Ok(()) };
    let Some(stored) = recovered.contradiction else { return Ok(()) };
    let id = stored.name();
    if !released.split(',').any(|name| name.trim().eq_ignore_ascii_case(&id)) {
        tracing::warn!(id, "{RELEASE_VARIABLE} does not name this node's file two-histories");
        return Ok(());
    }
    tracing::warn!(id, "removing the file two-histories, as {RELEASE_VARIABLE} requests");
    recovered.contradiction = None;
    store.release_contradiction()
}

fn listen_error(listener: &ListenerConfig, source: std::io::Error) -> StartError {
    let address = format!("{}:{}", listener.host, listener.port);
    StartError::Listen { listener: listener.name.to_string(), address, source }
}

struct StopOnDrop(Option<watch::Sender<Option<StopReason>>>);

impl StopOnDrop {
    fn send(mut self, reason: StopReason) {
        if let Some(stop) = self.0.take() {
            stop.send_replace(Some(reason));
        }
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        if let Some(stop) = self.0.take() {
            stop.send_replace(Some(StopReason::Died));
        }
    }
}

async fn build<F: FileSystem>(
    builder: NodeBuilder<F>,
    service: impl Service,
    commands: mpsc::Receiver<crate::handle::Command>,
    LinkChannels { calls, applied }: LinkChannels,
    leadership: watch::Sender<Leadership>,
    groups: Arc<AtomicU64>,
) -> Result<DriverThread, StartError> {
    let NodeBuilder {
        directory,
        config,
        limits,
        resolver,
        security,
        voter_policy,
        spare_id,
        listed_voters,
    } = builder;
    let cluster = directory.cluster_id().to_owned();
    let bootstrap = directory.bootstrap_records().to_vec();
    let (fs, options) = directory.opened_with();
    let was_damaged_at_start = directory.is_damaged();
    let leadership = Publisher::new(leadership);
    let monitor = Monitor::new(&config, options.dir.clone(), leadership.clone());
    let clock = Clock::start();
    let (mut driver, queue, store) = start_driver(directory, &config, limits, voter_policy)?;
    if let Some(spare_id) = spare_id {
        driver.give_up_borrowed_id(spare_id);
    }
    driver.set_listed_voters(listed_voters);
    let snapshots = store.snapshots();

    let (context, context_view) = watch::channel(ServerContext {
        cluster_id: cluster.clone(),
        kraft_version: driver.replica().kraft_version(),
        listeners: config.core.endpoints.clone(),
    });
    let (requests_in, requests) = mpsc::channel(MAX_WAITING_REQUESTS);
    let (wishes_in, snapshot_wishes) = mpsc::channel(MAX_WAITING_WISHES);
    let (link, route) = ServiceLink::new(&service, &config, clock, security.connector.clone());
    let (route, extension_requests) = extension_link::serve(route);
    let mut host_config = HostConfig::with_random_seed()?;
    host_config.max_batch_bytes = config.core.max_batch_bytes;
    host_config.wall_clock = Some(crate::runtime::clock::wall_ms);
    let host = ServiceHost::new(service, host_config);
    let mut listeners = Vec::new();
    for listener in &config.listeners {
        let bound = Listener::bind(
            listener.clone(),
            config.limits.clone(),
            context_view.clone(),
            requests_in.clone(),
            wishes_in.clone(),
            Some(route.clone()),
            security.of(&listener.name),
        )
        .await;
        listeners.push(bound.map_err(|source| listen_error(listener, source))?);
    }
    let peers_config = PeersConfig {
        request_timeout: config.core.request_timeout,
        response_max_bytes: response_max_bytes(
            usize::try_from(config.core.fetch_max_bytes).unwrap_or(usize::MAX),
        ),
        ..PeersConfig::new(&format!("raft-client-{}", config.core.node), &cluster)
    };
    let leader =
        ExtensionCalls::new(peers_config.clone(), resolver.clone(), security.connector.clone());
    let extensions = ExtensionLink::new(calls, extension_requests, leader, applied.subscribe());
    let (peers, peer_events) = Peers::new(peers_config, resolver, security.connector.clone());
    let (logs, reopened_logs) = std::sync::mpsc::channel();
    let (reader, retention) = (store.reader(), config.retention);
    let applier = Applier::new(host, reader, snapshots, bootstrap, config.snapshots);
    let meters = Arc::new(Meters::default());
    let disk = Disk { fs, options, retention, clock, groups, meters: meters.clone(), logs };
    let threads = disk.start(store)?;
    let (apply_thread, reports) = ApplyThread::start(
        applier,
        reopened_logs,
        queue,
        (clock, meters.clone()),
        leadership,
        link.sender.clone(),
        applied,
    )?;
    Ok(DriverThread {
        appends: 0,
        committed_appends: 0,
        driver,
        clock,
        disk: threads,
        reopen: Box::new(move |driver| disk.reopen(driver)),
        requests,
        snapshot_requests: snapshot_wishes,
        fetch_progress: peers.fetch_progress(),
        monitor,
        meters,
        was_damaged_at_start,
        peers,
        peer_events,
        commands,
        apply_thread,
        reports,
        service: link,
        extensions,
        diagnosis: Diagnosis::new(config.core.default_listener.clone()),
        context,
        listeners,
        security,
    })
}
