//! The settings of a node, and its start.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_app::{LATEST_FORMAT, Machine, Proposal, Scratch, Writer};
use quorate_core::{Endpoint, Endpoints, ListenerName};
use quorate_driver::service::Authorizer;
use quorate_driver::{Directory, OpenError, random_directory_id};
use quorate_network::{Connector, ListenerSecurity};
use quorate_storage::{Options, RealFs, RollLimits, meta_properties, reseed};

use super::error::parse_address;
use super::join::{Membership, become_voter, must_join};
use super::link::Link;
use super::replicated::Inner;
use super::rival::RivalCheck;
use super::sender::Sender;
use super::{
    App, FormatError, LISTENER, Replicated, StartError, VoterPool, initial_state, replaced,
    timeouts,
};
use crate::raw::{Node, NodeConfig};
use crate::readiness::Readiness;

const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);
const MIN_SNAPSHOT_INTERVAL_BYTES: u64 = 32 << 20;
const MIN_SEGMENT_BYTES: u64 = 16 << 10;
/// The default time between two snapshots of a small state, whose deleted values would otherwise
/// stay in the log. The nanosecond tells it from an hour that `configure` has set.
const SMALL_STATE_INTERVAL: Duration = Duration::new(3600, 1);

type Configure = Box<dyn FnOnce(&mut NodeConfig) + Send>;

/// The settings of a node that has not started yet. See [`Replicated::builder`].
#[must_use = "a builder does nothing until it is started"]
pub struct Builder<A> {
    dir: PathBuf,
    listen: Option<String>,
    advertise: Option<String>,
    peers: Vec<String>,
    membership: Option<Membership>,
    pool: Option<VoterPool>,
    timeout: Duration,
    failure_timeout: Option<Duration>,
    snapshot_bytes: Option<u64>,
    max_sessions: u32,
    max_format: u8,
    upgrade_format: bool,
    ignore_snapshot_digest: bool,
    serve_when_outvoted: bool,
    pipelining: bool,
    host_probes: bool,
    digest_interval: Duration,
    connector: Connector,
    security: Option<ListenerSecurity>,
    authorizer: Option<Arc<dyn Authorizer>>,
    configure: Vec<Configure>,
    scratch: Option<Scratch<A>>,
}

impl<A: App> Builder<A> {
    pub(super) fn new(dir: PathBuf) -> Builder<A> {
        Builder {
            dir,
            listen: None,
            advertise: None,
            peers: Vec::new(),
            membership: None,
            pool: None,
            timeout: Duration::from_secs(10),
            failure_timeout: None,
            snapshot_bytes: None,
            max_sessions: 10_000,
            max_format: LATEST_FORMAT,
            upgrade_format: false,
            ignore_snapshot_digest: false,
            serve_when_outvoted: false,
            pipelining: true,
            host_probes: true,
            digest_interval: Duration::from_secs(60),
            connector: Connector::default(),
            security: None,
            authorizer: None,
            configure: Vec::new(),
            scratch: None,
        }
    }

    /// Lets the start create the cluster named `cluster`, or join it, as node `node`. Pass the same
    /// voters, each an id and a `host:port`, on every node and at every start. It replaces
    /// [`format()`](super::format()), and is safe on a lost disk.
    ///
    /// | The directory | The node |
    /// |---|---|
    /// | Is this node's | Starts as usual. If it is listed and was never a voter, it becomes one. |
    /// | Is empty, and so are those of **all** other listed voters | Creates the cluster with them, once all are running. |
    /// | Is empty, and another node has records | Copies the log, and then replaces its old disk among the voters. |
    /// | Is empty, and no node responded at the start | Waits. Once it finds a leader, it copies the log and replaces its old disk too, but only after all other voters have responded. |
    /// | Is empty, and `node` is not listed | Joins as an observer. |
    ///
    /// A first voter that the others outpace at the creation of the cluster also counts as a new disk.
    /// So an [`authorizer`](Builder::authorizer) must let the listed nodes remove and add voters.
    ///
    /// Nothing else records that a cluster has existed. So keep the list current, or name the other
    /// nodes in [`peers`](Builder::peers): each of them must then respond before a cluster is
    /// created. A voter that was [removed](Replicated::remove_voter) stays out while it has its disk.
    ///
    /// **A shorter list removes no voter.** Call [`remove_voter`](Replicated::remove_voter) first.
    pub fn create_or_join(
        self,
        cluster: &str,
        node: i32,
        voters: impl IntoIterator<Item = (i32, impl AsRef<str>)>,
    ) -> Self {
        let voters = voters.into_iter().map(|(id, at)| (id, at.as_ref().to_owned())).collect();
        let membership = Membership { cluster: cluster.to_owned(), node, voters };
        let advertise = self.advertise.clone().or(membership.address().cloned());
        Builder { membership: Some(membership), advertise, ..self }
    }

    /// Lets the leader replace dead voters with the other nodes of a pool. It is off by default.
    ///
    /// The members count as [`peers`](Builder::peers), so all of them must run when
    /// [`create_or_join`](Builder::create_or_join) creates the cluster. That list then names only
    /// the first voters: no node adds itself, and the leader also replaces lost disks.
    pub fn voter_pool(self, pool: VoterPool) -> Self {
        Builder { pool: Some(pool), ..self }
    }

    /// Sets the `host:port` to bind. The default is the advertised address.
    pub fn listen(self, address: impl AsRef<str>) -> Self {
        Builder { listen: Some(address.as_ref().to_owned()), ..self }
    }

    /// Sets the `host:port` at which other nodes reach this one. The default is the listening
    /// address, unless that is absent or `0.0.0.0`; then it is this node's address in the voter
    /// set. Its address in the [`voter_pool`](Builder::voter_pool) comes before both.
    pub fn advertise(self, address: impl AsRef<str>) -> Self {
        Builder { advertise: Some(address.as_ref().to_owned()), ..self }
    }

    /// Adds addresses at which to look for the leader, besides those of the known voters. A joining
    /// node needs at least one.
    pub fn peers(mut self, addresses: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.peers.extend(addresses.into_iter().map(|address| address.as_ref().to_owned()));
        self
    }

    /// Sets how long writes and reads wait, across elections. The default is 10 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        Builder { timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// Sets how long a leader may be silent before the voters replace it, and scales the other Raft
    /// timeouts with it. The default is 2 seconds, and the range is 100 ms to one hour. Use the same
    /// value on all nodes, and keep the [`timeout`](Builder::timeout) above twice this value.
    ///
    /// It should cover the longest sync, pause and round trip that must not cause an election. A
    /// crashed process and a [lost host](Builder::host_probes) are noticed sooner at any value.
    pub fn failure_timeout(self, failure_timeout: Duration) -> Self {
        Builder { failure_timeout: Some(failure_timeout), ..self }
    }

    /// Sets the amount of log between two snapshots. By default it is the size of the last
    /// snapshot, and at least 32 MiB, so that the cost of a write does not grow with the state.
    ///
    /// While the last snapshot is smaller than 32 MiB, the node also takes one each hour in which
    /// the log has grown. An interval from [`configure`](Builder::configure) applies at any size.
    ///
    /// With an explicit amount, a snapshot of 16 MiB or more delays the next one until writes pause
    /// for 100 ms. That delay ends after 30 seconds, or at four times the snapshot's size in log.
    /// "Disk space" in the manual gives the resulting size of the directory.
    pub fn snapshot_bytes(self, snapshot_bytes: u64) -> Self {
        Builder { snapshot_bytes: Some(snapshot_bytes), ..self }
    }

    /// Sets the number of sessions that the cluster keeps. The default is 10,000. The setting of
    /// the node that opens a session decides how many others that evicts.
    pub fn max_sessions(self, max_sessions: u32) -> Self {
        Builder { max_sessions, ..self }
    }

    /// Sets the newest stored format that this node agrees to. The default is the newest one, 3,
    /// in which a new cluster begins. Release 0.1.2 reads up to format 2.
    ///
    /// A cluster that release 0.1.1 created switches to format 2 a few seconds after its last node
    /// was upgraded, and that release cannot open it afterwards. Set 1 on all nodes to keep the way
    /// back open. The setting has no effect once the cluster has switched.
    pub fn max_format(self, max_format: u8) -> Self {
        Builder { max_format, ..self }
    }

    /// Lets this node, while it leads, switch an existing cluster to stored format 3 once all nodes
    /// read it. Snapshots then carry the [digest](App::digest), and there is no way back to release
    /// 0.1.2. By default, the cluster switches only for its first [deadline](App::next_deadline).
    pub fn upgrade_format(self, upgrade_format: bool) -> Self {
        Builder { upgrade_format, ..self }
    }

    /// Loads each new snapshot into an application that `scratch` creates, and compares the
    /// [digests](App::digest). If they differ, the snapshot fails and the node keeps its log.
    ///
    /// This needs the memory or disk space of a second state. A state on disk must use a temporary
    /// database of its own.
    pub fn trial_load(
        self,
        scratch: impl Fn() -> super::Result<A> + Send + Sync + 'static,
    ) -> Self {
        Builder { scratch: Some(Arc::new(scratch)), ..self }
    }

    /// If set, a snapshot whose [digest](App::digest) differs after the load is logged instead of
    /// stopping the node. **This accepts the loss of whatever the snapshot lacks.**
    ///
    /// It also lets a database replay a log although its initial state cannot be compared with the
    /// first leader's. **Rows of its own then stay, on this node alone.**
    pub fn ignore_snapshot_digest(self, ignore_snapshot_digest: bool) -> Self {
        Builder { ignore_snapshot_digest, ..self }
    }

    /// If set, this node serves reads and writes although a majority of the voters has another
    /// [digest](App::digest). By default, only [`Replicated::read_local`] works then.
    pub fn serve_when_outvoted(self, serve_when_outvoted: bool) -> Self {
        Builder { serve_when_outvoted, ..self }
    }

    /// Sets how often this node, while it leads, has all nodes compare their
    /// [digests](App::digest). The default is one minute. An idle cluster compares nothing.
    pub fn digest_interval(self, digest_interval: Duration) -> Self {
        Builder { digest_interval, ..self }
    }

    /// Sets whether a leader sends records without waiting for the acknowledgement of earlier ones.
    /// It is on by default, and takes effect between two voters that both have it on.
    pub fn pipelining(self, is_enabled: bool) -> Self {
        Builder { pipelining: is_enabled, ..self }
    }

    /// Sets whether this node, as a voter, probes the leader's host. The voters then replace a
    /// leader whose host acknowledges no packet for 0.2 s, instead of waiting for the fetch timeout.
    /// A paused process does not cause that, but a frozen virtual machine does. It is on by default,
    /// and works only on Linux.
    pub fn host_probes(self, is_enabled: bool) -> Self {
        Builder { host_probes: is_enabled, ..self }
    }

    /// Turns mutual TLS on, for this node's listener and its connections to the others. It replaces
    /// the [`connector`](Builder::connector) and the [listener's security](Builder::listener_security).
    #[cfg(feature = "security")]
    pub fn tls(self, tls: super::Tls) -> Self {
        self.connector(tls.connector).listener_security(tls.listener)
    }

    /// Sets how this node connects to the others. The default is plaintext.
    pub fn connector(self, connector: Connector) -> Self {
        Builder { connector, ..self }
    }

    /// Makes this node's listener require TLS, SASL or both. Set a matching
    /// [`connector`](Builder::connector) too.
    pub fn listener_security(self, security: ListenerSecurity) -> Self {
        Builder { security: Some(security), ..self }
    }

    /// Sets the authorizer of all requests to this node. Forwarded writes are
    /// [`ApiKey::Envelope`](crate::raw::ApiKey::Envelope). Without one, every client may do everything.
    pub fn authorizer(self, authorizer: impl Authorizer + 'static) -> Self {
        Builder { authorizer: Some(Arc::new(authorizer)), ..self }
    }

    /// Changes any other setting, such as a single Raft timeout. It runs after the settings above.
    pub fn configure(mut self, change: impl FnOnce(&mut NodeConfig) + Send + 'static) -> Self {
        self.configure.push(Box::new(change));
        self
    }

    /// Opens the directory and starts the node. `app` must be empty, unless it is
    /// [on disk](App::open). The call does not wait for a leader; writes and reads do.
    ///
    /// Between a [`Recovery`](super::Recovery) and its first write, the call asks the peers twice for
    /// [another recovery](StartError::OtherRecovery). A silent peer delays it by a few seconds.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start(self, app: A) -> Result<Replicated<A>, StartError> {
        let started = tokio::task::spawn_blocking(|| self.start_blocking(app)).await;
        let replicated =
            started.map_err(|error| crate::raw::StartError::Thread(error.into()))??;
        tokio::spawn(replicated.report_stop());
        Ok(replicated)
    }

    fn start_blocking(mut self, app: A) -> Result<Replicated<A>, StartError> {
        let open_session = Proposal::open_session(self.max_sessions).map_err(|_| {
            let limit = self.max_sessions;
            StartError::Setting(format!("max_sessions is {limit}, but must be from 1 to 1048576"))
        })?;
        if self.max_format == 0 {
            return Err(StartError::Setting("max_format is 0, but formats start at 1".to_owned()));
        }
        if let Some(failure_timeout) = self.failure_timeout {
            timeouts::check_failure_timeout(failure_timeout)?;
        }
        let policy = self.pool.as_ref().map(VoterPool::policy).transpose()?;
        self.peers.extend(self.pool.iter().flat_map(VoterPool::addresses));
        if let Some(membership) = &self.membership {
            membership.prepare(&self.dir, &self.peers, &self.connector, self.timeout)?;
            self.peers.extend(membership.voters.iter().map(|(_, address)| address.clone()));
        }
        let directory = self.open()?;
        if self.pool.is_some() {
            super::join::leave_to_pool(&self.dir)?;
        }
        let config = self.config(&directory)?;
        let random = random_directory_id().map_err(crate::raw::StartError::Thread)?;
        let writer = random.as_bytes()[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte));
        let cluster = directory.cluster_id();
        let writes = Writer::new(writer, cluster, config.core.max_batch_bytes);
        let mut link = Link::new(directory.node(), writes, self.timeout);
        link.serves_when_outvoted = self.serve_when_outvoted;
        let link = Arc::new(link);
        directory.voters().into_iter().for_each(|voters| link.set_voters(voters));
        let updates = link.clone();
        let report = move |update| updates.on_update(update);
        let mut machine =
            Machine::open(app, cluster, writer, |at| directory.has_position(at), report)?
                .with_authorizer(self.authorizer);
        link.deadlines.get_or_init(|| machine.deadlines());
        link.set_resumed(crate::raw::StateMachine::resumes_at(&machine));
        let (state, core) = (machine.state(), config.core.clone());
        let reports = machine.reports();
        reports.set_max_format(self.max_format.min(LATEST_FORMAT));
        if self.upgrade_format {
            reports.upgrade_format();
        }
        machine.check_snapshots(self.scratch, self.ignore_snapshot_digest)?;
        let (directory, marker) = initial_state::adopt(directory, &mut machine)?;
        let end_doubt = initial_state::remember_doubt(&self.dir, &machine);
        machine.save_replaced_rows(replaced::saver(&directory));
        let rival_check = RivalCheck::if_needed(&directory, &core, &self.connector)?;
        if let Some(check) = &rival_check {
            check.run()?;
            reports.set_starting(true);
        }
        // `configure` can set the interval too.
        let is_scaled = self.snapshot_bytes.is_none()
            && config.snapshots.bytes_between == MIN_SNAPSHOT_INTERVAL_BYTES;
        let has_default_interval = config.snapshots.interval == Some(SMALL_STATE_INTERVAL);
        let spare_id = match &self.membership {
            Some(membership) => membership.spare_id(&directory)?,
            None => None,
        };
        let mut builder = Node::builder(directory, config).connector(self.connector.clone());
        builder.spare_id = spare_id;
        // With a pool, the list names only the first voters.
        if self.pool.is_none()
            && let Some(membership) = &self.membership
        {
            builder.listed_voters = Some(membership.ids());
        }
        builder.limits.scales_snapshot_interval = is_scaled;
        builder.limits.times_only_small_snapshots = has_default_interval;
        builder.limits.pipelining = self.pipelining;
        builder.limits.host_probes = self.host_probes;
        builder = builder.voter_policy(policy);
        if let Some(security) = self.security {
            builder = builder.listener_security(ListenerName::new(LISTENER), security);
        }
        let node = Arc::new(builder.start_service(machine)?);
        // Two nodes that start together have missed each other so far. Now that this one listens,
        // at least one of them finds the other.
        if let Some(Err(error)) = rival_check.as_ref().map(RivalCheck::run) {
            drop(quorate_admin::block_on(async { Ok(node.shutdown().await) }));
            return Err(error);
        }
        reports.set_starting(false);
        let sender = Sender::new(
            &link,
            &node,
            &core,
            &self.connector,
            reports.clone(),
            self.digest_interval,
        );
        node.runtime.spawn(sender.run());
        if let Some(task) = end_doubt {
            node.runtime.spawn(task);
        }
        if let Some(marker) = marker {
            let (handle, status) = (node.handle().clone(), link.status.subscribe());
            node.runtime.spawn(initial_state::snapshot_after_first_batch(marker, handle, status));
        }
        let advertised = core.endpoints.get(&core.default_listener).cloned();
        let mut readiness = Readiness::new(core.fetch_timeout, "the application");
        let admin =
            quorate_admin::Admin::new(core.endpoints.into_values().chain(core.bootstrap_servers))
                .with_connector(self.connector);
        let must_join = must_join(&self.dir);
        let is_listed = self.membership.as_ref().is_some_and(|it| it.address().is_some());
        if let Some(address) = advertised.filter(|_| is_listed && self.pool.is_none()) {
            readiness.must_join = Some(must_join.clone());
            node.runtime.spawn(become_voter(
                self.dir,
                must_join,
                node.handle().clone(),
                admin.clone(),
                address,
            ));
        }
        let barriers = Default::default();
        Ok(Replicated(Arc::new(Inner {
            node,
            link,
            state,
            reports,
            barriers,
            admin,
            readiness: readiness.into(),
            open_session,
            keeps_format_1: self.max_format == 1,
        })))
    }

    fn interval_bytes(&self) -> u64 {
        self.snapshot_bytes.unwrap_or(MIN_SNAPSHOT_INTERVAL_BYTES)
    }

    fn open(&self) -> Result<Directory<RealFs>, StartError> {
        reseed::check_finished(&RealFs, &self.dir)
            .map_err(|_| FormatError::UnfinishedRecovery(self.dir.clone()))?;
        let meta = meta_properties::read(&RealFs, &self.dir).map_err(OpenError::Storage)?;
        let node = meta.ok_or_else(|| StartError::NotFormatted(self.dir.clone()))?.node;
        // Only whole segments are deleted, so they must be small beside a snapshot interval.
        let mut limits = RollLimits::default();
        limits.segment_bytes =
            (self.interval_bytes() / 4).clamp(MIN_SEGMENT_BYTES, limits.segment_bytes);
        limits.preallocate_bytes = limits.preallocate_bytes.min(limits.segment_bytes);
        let directory = Directory::open(RealFs, Options { dir: self.dir.clone(), node, limits })?;
        for note in directory.notes() {
            tracing::warn!(%note, "the log was recovered");
        }
        Ok(directory)
    }

    fn config(&mut self, directory: &Directory<RealFs>) -> Result<NodeConfig, StartError> {
        let (node, name) = (directory.node(), ListenerName::new(LISTENER));
        let voters = directory.voters().cloned().unwrap_or_default();
        let listen = self.listen.as_deref().map(parse_address).transpose()?;
        let in_pool = self.pool.as_ref().and_then(|pool| pool.address(node));
        let advertise = self.advertise.as_deref().or(in_pool).map(parse_address).transpose()?;
        let advertise = advertise
            .or_else(|| listen.clone().filter(is_reachable))
            .or_else(|| voters.endpoint(node, &name).cloned())
            .filter(is_reachable)
            .ok_or_else(|| {
                StartError::Setting(format!(
                    "node {node} has no address that others can reach; pass a host and a port \
                     to `listen` or `advertise`"
                ))
            })?;
        let listen = listen.unwrap_or_else(|| advertise.clone());
        let mut config =
            NodeConfig::new(directory.id(), node.0, LISTENER, &listen.host, listen.port);
        config.core.endpoints = Endpoints::from([(name.clone(), advertise)]);
        let servers = &mut config.core.bootstrap_servers;
        for peer in &self.peers {
            let peer = parse_address(peer)?;
            if !servers.contains(&peer) {
                servers.push(peer);
            }
        }
        for endpoint in voters.ids().filter_map(|id| voters.endpoint(id, &name)) {
            if !servers.contains(endpoint) {
                servers.push(endpoint.clone());
            }
        }
        if servers.is_empty() {
            let next = "pass the address of a running node to `peers`";
            return Err(StartError::Setting(format!("node {node} knows no other node; {next}")));
        }
        config.snapshots.bytes_between = self.interval_bytes();
        config.snapshots.interval = Some(SMALL_STATE_INTERVAL);
        config.retention.bytes = Some(self.interval_bytes());
        if let Some(failure_timeout) = self.failure_timeout {
            timeouts::scale(&mut config.core, failure_timeout);
        }
        self.configure.drain(..).for_each(|change| change(&mut config));
        config.check().map_err(StartError::Setting)?;
        timeouts::check(&config.core)?;
        if self.pool.is_some() && !config.core.static_voters.is_empty() {
            let problem = "a voter pool needs a dynamic quorum; leave `static_voters` empty";
            return Err(StartError::Setting(problem.to_owned()));
        }
        Ok(config)
    }
}

pub(super) fn is_reachable(endpoint: &Endpoint) -> bool {
    endpoint.port != 0 && !endpoint.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

impl<A> fmt::Debug for Builder<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("dir", &self.dir).finish_non_exhaustive()
    }
}
