//! Assembles the Raft node and the controller.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quorate_controller::{
    Controller, CredentialView, Hooks, Loggers, Statistics, UnsupportedLevel,
};
use quorate_core::{Epoch, ListenerName, NodeId};
use quorate_network::{Connector, Limits, ListenerSecurity};
use quorate_node::raw::{Directory, Node, NodeBuilder, OpenError, StartError};
use quorate_security::Finding;
use quorate_storage::fs::FileSystem;
use quorate_storage::{StorageError, repair};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::broker_monitor::Monitor;
use crate::config::security::weakness_alarm;
use crate::http::inspector::Inspector;
use crate::http::{HttpServer, Sources};
use crate::{Config, Error, ErrorKind, connections, exposure};

/// A running controller.
#[derive(Debug)]
pub struct Server {
    id: NodeId,
    node: Node,
    /// The latest epoch in which this node became the active controller.
    active: watch::Receiver<Option<Epoch>>,
    statistics: watch::Receiver<Statistics>,
    unsupported: watch::Receiver<Option<UnsupportedLevel>>,
    http: Option<HttpServer>,
}

impl Server {
    /// Opens the metadata log directory, binds the listeners and starts the controller's threads.
    ///
    /// Like the JVM, this raises the process's soft limit on open files to the hard limit.
    pub fn start(config: &Config, disk: impl FileSystem) -> Result<Server, Error> {
        Server::start_with_loggers(config, disk, None)
    }

    /// Like [`Server::start`], and lets clients read and change the levels of `loggers`.
    pub fn start_with_loggers(
        config: &Config,
        disk: impl FileSystem,
        loggers: Option<Box<dyn Loggers>>,
    ) -> Result<Server, Error> {
        let (on_active, active) = watch::channel(None);
        let (on_statistics, statistics) = watch::channel(Statistics::default());
        let (on_unsupported, unsupported) = watch::channel(None);
        let (on_overview, overview) = watch::channel((Instant::now(), Arc::default()));
        let (attach_monitor, monitored_node) = tokio::sync::oneshot::channel();
        let create_hooks = |limits: &Limits, has_http: bool| {
            let rejecting = limits.clone();
            let follow_limits = connections::follow(config.clone(), limits.clone())?;
            let mut hooks = Hooks {
                on_active: Some(Box::new(move |epoch| {
                    on_active.send_replace(Some(epoch));
                })),
                on_statistics: Some(Box::new(move |statistics| {
                    on_statistics.send_replace(statistics.clone());
                })),
                on_unsupported_level: Some(Box::new(move |level| {
                    on_unsupported.send_replace(Some(level));
                })),
                on_connection_limits: Some(Box::new(follow_limits)),
                loggers,
                broker_monitor: Some(Box::new(Monitor::start(limits.clone(), monitored_node)?)),
                worker: Some(Box::new(spawn_planner)),
                disk_reader: Some(crate::disk_reader::new(config.broker_client.clone())),
                rejection_source: Some(Box::new(move || rejecting.take_rejections())),
                ..Hooks::default()
            };
            // An overview costs a pass over the partitions.
            if has_http {
                hooks.on_overview = Some(Box::new(move |overview| {
                    on_overview.send_replace((Instant::now(), Arc::new(overview)));
                }));
            }
            Ok(hooks)
        };
        let Prepared { builder, controller, listeners, connector, mut http, .. } =
            Prepared::new(config, disk, HttpServer::start, create_hooks)?;
        if let Some(warning) = exposure::warning(&config.metadata_dir) {
            warn!("{warning}");
        }

        let node = builder
            .scrub(config.storage.scrub_bytes_per_second.into(), config.storage.scrub_interval)
            .pipelining(config.quorum.pipelining)
            .host_probes(config.quorum.host_probes)
            .start_service(controller);
        let node = node.map_err(start_error)?;
        drop(attach_monitor.send(node.handle().clone()));
        if let Some(http) = &mut http {
            let (node, default_listener) =
                (node.handle().clone(), config.default_listener().clone());
            http.attach(Sources { node, overview, listeners, default_listener, connector });
        }
        let id = config.node;
        info!(node = id.0, "started");
        Ok(Server { id, node, active, statistics, unsupported, http })
    }

    /// Returns the address of `quorate.http.listener`, if it is set. The listener closes when the
    /// server is dropped.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.address()
    }

    /// Returns the Raft node, to shut it down or wait for it to stop.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns a handle that describes this server's state.
    pub fn inspector(&self) -> Inspector {
        Inspector::new(self.node.handle().clone(), self.statistics(), self.http.as_ref())
    }

    /// Waits for a committed feature level above this node's range. The node then does not act as
    /// the controller, and the caller should shut it down. Returns `None` if it stops first.
    pub async fn unsupported_level(&self) -> Option<Error> {
        let level = self.unsupported.clone().wait_for(Option::is_some).await.ok()?.clone()?;
        let step = "keep the directory, and start the release of Kafka or Quorate that ran on it \
                    before, or a newer one that supports this level";
        Some(Error::config(level.reason).next(match level.is_unstable {
            true => format!(
                "{step}. If this is a test cluster, set unstable.feature.versions.enable=true"
            ),
            false => step.to_owned(),
        }))
    }

    /// Subscribes to the counts of brokers, topics and partitions in the committed metadata.
    pub fn statistics(&self) -> watch::Receiver<Statistics> {
        self.statistics.clone()
    }

    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Follows the latest epoch in which this node became the active controller.
    pub fn activations(&self) -> watch::Receiver<Option<Epoch>> {
        self.active.clone()
    }
}

fn spawn_planner(job: Box<dyn FnOnce() + Send>) {
    if let Err(error) = std::thread::Builder::new().name("quorate-planner".to_owned()).spawn(job) {
        warn!(%error, "cannot start a thread to plan moves");
    }
}

/// A node that is ready to start. A dry run takes the same steps, so whatever can refuse a start
/// belongs here or in [`NodeBuilder`].
pub(crate) struct Prepared<F: FileSystem> {
    pub(crate) builder: NodeBuilder<F>,
    pub(crate) controller: Controller,
    pub(crate) bootstrap_records: Vec<Bytes>,
    listeners: Vec<(ListenerName, ListenerSecurity)>,
    connector: Connector,
    http: Option<HttpServer>,
}

impl<F: FileSystem> Prepared<F> {
    pub(crate) fn new(
        config: &Config,
        disk: F,
        start_http: impl FnOnce(&Config) -> Result<Option<HttpServer>, Error>,
        create_hooks: impl FnOnce(&Limits, bool) -> Result<Hooks, Error>,
    ) -> Result<Prepared<F>, Error> {
        quorate_core::wording::use_controller_terms();
        config.check_can_run()?;
        config.directory_problems(&disk).into_iter().next().map_or(Ok(()), Err)?;
        let credentials = CredentialView::default();
        let listeners = config.listener_security(&credentials).collect::<Result<Vec<_>, _>>()?;
        let connector = config.connector()?;
        let findings = config.security_findings(&listeners, Some(&connector));
        findings.iter().for_each(Finding::log);
        let limits = connections::limits(config)?;
        let max_connections = limits.max_connections();
        // Probes get a response during the recovery of the directory, which can take a while.
        let http = start_http(config)?;
        repair_moved_log(config, &disk).map_err(|error| Error::new(ErrorKind::Directory, error))?;
        let directory = Directory::open(disk, config.storage_options())
            .map_err(|error| open_error(config, error))?;
        for note in directory.notes() {
            warn!("{note}");
        }
        let node_config = config.node_config(directory.id(), limits.clone())?;
        let (id, cluster) = (config.node, directory.cluster_id());
        info!(
            version = env!("CARGO_PKG_VERSION"),
            node = id.0,
            directory = %directory.id(),
            cluster,
            path = %config.metadata_dir.display(),
            max_connections,
            "starting"
        );

        let mut hooks = create_hooks(&limits, http.is_some())?;
        if listeners.iter().any(|(_, security)| security.protocol().has_sasl()) {
            hooks.credentials = Some(credentials);
        }
        let controller = controller(config, &directory, hooks)?;
        let bootstrap_records = directory.bootstrap_records().to_vec();
        let mut settings = config.shared_settings(directory.cluster_id());
        settings.status_page = http.as_ref().and_then(|it| it.advertised(config));
        let mut builder = Node::builder(directory, node_config)
            .shared_settings(settings)
            .voter_policy(config.voter_policy.clone())
            .connector(connector.clone())
            .weak_security(weakness_alarm(id, &findings));
        for (name, security) in listeners.iter().cloned() {
            builder = builder.listener_security(name, security);
        }
        Ok(Prepared { builder, controller, bootstrap_records, listeners, connector, http })
    }
}

/// Starts a repair if `metadata.log.dir` has changed, and the log was deleted instead of moved.
fn repair_moved_log(config: &Config, disk: &impl FileSystem) -> Result<(), StorageError> {
    let dir = &config.metadata_dir;
    let Some(former) = repair::former_directory(disk, dir, &config.directories)? else {
        return Ok(());
    };
    warn!(
        "{} has no metadata log, but this node's log was in {}; it does not vote until a leader \
         has restored the log",
        dir.display(),
        former.display()
    );
    repair::begin(disk, dir)
}

fn controller(
    config: &Config,
    directory: &Directory<impl FileSystem>,
    hooks: Hooks,
) -> Result<Controller, Error> {
    let mut controller = Controller::new(config.controller_config(directory.cluster_id())?, hooks);
    // Unusable bootstrap records do no harm once the log has records of its own.
    if !directory.has_data_records()
        && let Err(reason) = controller.set_bootstrap_records(directory.bootstrap_records())
    {
        let path = config.metadata_dir.display();
        let message = format!("{path}: the bootstrap metadata is invalid: {reason}");
        return Err(Error::new(ErrorKind::Directory, message).next(
            "the log has no metadata yet; move this directory aside and format a new one. If the \
             cluster already exists, format it as a replacement disk (see `quorate format --help`)",
        ));
    }
    Ok(controller)
}

/// An empty directory may be a replaced disk, which must not be formatted like the original.
fn open_error(config: &Config, error: OpenError) -> Error {
    let OpenError::Storage(StorageError::Unformatted { dir }) = &error else {
        return Error::new(ErrorKind::Directory, error);
    };
    let flag =
        if config.static_voters.is_empty() { "--no-initial-controllers" } else { "--repair" };
    let message = format!("{} is not formatted: it has no meta.properties", dir.display());
    Error::new(ErrorKind::Directory, message).next(format!(
        "check log.dirs, and that the disk is mounted. A new disk in an existing cluster needs \
         `quorate format {flag}`, or `quorate recover install` during a recovery; for a new \
         cluster, see `quorate format --help`"
    ))
}

pub(crate) fn start_error(error: StartError) -> Error {
    use quorate_core::StartError as Replica;
    let kind = match &error {
        StartError::Listen { .. }
        | StartError::Replica(Replica::NoPeers | Replica::NotAStaticVoter(_)) => ErrorKind::Config,
        StartError::Replica(_) | StartError::OtherNode { .. } | StartError::Storage(_) => {
            ErrorKind::Directory
        }
        StartError::Thread(_) => ErrorKind::Internal,
    };
    Error::new(kind, error)
}
