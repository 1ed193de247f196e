//! A controller in a [`ServiceHost`], with a log, a clock and a standby that must stay equal to it.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use quorate_controller::{Controller, ControllerConfig, Hooks};
use quorate_core::{Endpoint, Epoch, Instant, ListenerName, NodeId};
use quorate_driver::service::{
    HostConfig, Principal, ReplyId, RequestContext, ServiceAction, ServiceHost, ServiceInput,
    ServiceRequest,
};
use quorate_driver::{CommittedBatch, LeaderToken, Leadership, SnapshotReader, StateMachine};
use quorate_metadata::features::LATEST_PRODUCTION;
use quorate_metadata::{ApplyError, Metadata, MetadataImage, bootstrap, encode_record};
use quorate_wire::Message;
use quorate_wire::batch::{Batch, encode_data};
use quorate_wire::frame::encode_request;
use quorate_wire::message::{Request, ResponseHeader, response_header_version};
use quorate_wire::metadata::MetadataRecord;

pub(crate) const CLUSTER_ID: &str = "fMCL8kv1SWm87L_Md-I2hg";
pub(crate) const NODE: i32 = 3000;
pub(crate) const OTHER_NODE: i32 = 3001;
pub(crate) const FEATURES: &[(&str, i16)] =
    &[("metadata.version", 33), ("eligible.leader.replicas.version", 1)];

/// A request in flight.
pub(crate) struct Sent<R> {
    id: ReplyId,
    version: i16,
    api: PhantomData<R>,
}

pub(crate) struct Harness {
    pub(crate) host: ServiceHost<Controller>,
    /// The responses so far. `None` is a closed connection.
    pub(crate) replies: BTreeMap<ReplyId, Option<Bytes>>,
    /// The actions other than appends and responses.
    pub(crate) actions: Vec<ServiceAction>,
    /// Unless this is set, a resignation fails the test.
    pub(crate) may_resign: bool,
    /// Whether batches get the controller's time. Otherwise their timestamps are 0.
    pub(crate) dates_batches: bool,
    /// The sender of direct requests.
    pub(crate) principal: Principal,
    standby: Controller,
    now: Instant,
    epoch: Epoch,
    requests: u64,
    committed_end: i64,
    end: i64,
    uncommitted: Vec<CommittedBatch>,
    appended: Vec<Vec<MetadataRecord>>,
}

/// Returns the default configuration, without NoOps.
pub(crate) fn config() -> ControllerConfig {
    let endpoints = [(ListenerName::new("CONTROLLER"), Endpoint::new("controller.test", 9093))];
    let mut config = ControllerConfig::new(NodeId(NODE), CLUSTER_ID, endpoints.into());
    config.max_idle_interval = Duration::ZERO;
    config
}

/// Creates a controller whose directory was formatted with these features.
pub(crate) fn formatted(features: &[(&str, i16)], config: ControllerConfig) -> Controller {
    hooked(features, config, Hooks::default())
}

/// Like [`formatted`], with hooks.
pub(crate) fn hooked(
    features: &[(&str, i16)],
    config: ControllerConfig,
    hooks: Hooks,
) -> Controller {
    let records = features.iter().map(|(name, level)| bootstrap::feature_level(name, *level));
    let mut controller = Controller::new(config, hooks);
    controller.bootstrap(&records.collect::<Result<Vec<_>, _>>().unwrap());
    controller
}

/// Encodes a request without the size prefix. Its correlation id is its API key.
pub(crate) fn request_frame<R: Request>(version: i16, request: &R) -> Bytes {
    let parts = encode_request(version, R::API.code().into(), "test", request).unwrap();
    Bytes::from(parts.concat()).slice(4..)
}

/// Decodes the response to a [`request_frame`].
pub(crate) fn decode_response<R: Request>(version: i16, mut frame: Bytes) -> R::Response {
    let header = ResponseHeader::decode(response_header_version(R::API, version), &mut frame);
    assert_eq!(header.unwrap().correlation_id, i32::from(R::API.code()));
    R::Response::decode_exact(version, frame).unwrap()
}

impl Harness {
    /// Creates an active controller with [`FEATURES`].
    pub(crate) fn new() -> Harness {
        Harness::with(FEATURES, |_| {})
    }

    /// Creates an active controller whose first records are committed and already taken.
    pub(crate) fn with(
        features: &[(&str, i16)],
        configure: impl FnOnce(&mut ControllerConfig),
    ) -> Harness {
        let mut config = config();
        configure(&mut config);
        let mut harness = Harness::start(formatted(features, config), 8 << 20);
        harness.elect();
        harness.take_batches();
        harness
    }

    /// Hosts a controller with an empty log and no leader.
    pub(crate) fn start(controller: Controller, max_batch_bytes: usize) -> Harness {
        crate::logs::capture();
        let mut host = HostConfig::new([7; 32]);
        host.max_batch_bytes = max_batch_bytes;
        Harness {
            host: ServiceHost::new(controller, host),
            replies: BTreeMap::new(),
            actions: Vec::new(),
            may_resign: false,
            dates_batches: false,
            principal: Principal::anonymous(),
            standby: Controller::new(config(), Hooks::default()),
            now: Instant::default(),
            epoch: Epoch(0),
            requests: 0,
            committed_end: 0,
            end: 0,
            uncommitted: Vec::new(),
            appended: Vec::new(),
        }
    }

    pub(crate) fn controller(&self) -> &Controller {
        self.host.service()
    }

    /// The committed metadata.
    pub(crate) fn state(&self) -> Metadata {
        self.controller().image().committed()
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.end
    }

    /// Leaves a gap for control records before the next append.
    pub(crate) fn skip_offsets(&mut self, count: i64) {
        self.end += count;
    }

    /// Returns the appends since the last call, committed or not.
    pub(crate) fn take_batches(&mut self) -> Vec<Vec<MetadataRecord>> {
        std::mem::take(&mut self.appended)
    }

    pub(crate) fn take_records(&mut self) -> Vec<MetadataRecord> {
        self.take_batches().into_iter().flatten().collect()
    }

    /// Sends a request at its highest version, and settles.
    pub(crate) fn call<R: Request>(&mut self, request: &R) -> R::Response {
        self.call_at(*R::VERSIONS.end(), request)
    }

    pub(crate) fn call_at<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let sent = self.send_at(version, request);
        self.settle();
        self.response(&sent).expect("a response")
    }

    /// Queues a request at its highest version.
    pub(crate) fn send<R: Request>(&mut self, request: &R) -> Sent<R> {
        self.send_at(*R::VERSIONS.end(), request)
    }

    pub(crate) fn send_at<R: Request>(&mut self, version: i16, request: &R) -> Sent<R> {
        let id = self.send_frame(request_frame(version, request)).expect("a valid header");
        Sent { id, version, api: PhantomData }
    }

    /// Queues a request frame, if its header decodes.
    pub(crate) fn send_frame(&mut self, frame: Bytes) -> Option<ReplyId> {
        self.send_frame_from(self.now, frame)
    }

    /// Queues a request frame that arrived earlier.
    pub(crate) fn send_frame_from(&mut self, arrival: Instant, frame: Bytes) -> Option<ReplyId> {
        let listener = ListenerName::new("CONTROLLER");
        let mut context = RequestContext::anonymous(listener, Ipv4Addr::LOCALHOST.into(), arrival);
        context.principal = self.principal.clone();
        let request = ServiceRequest::parse(frame, context).ok()?;
        self.requests += 1;
        let id = ReplyId::new(self.requests);
        self.host.push(ServiceInput::Request { id, request });
        Some(id)
    }

    pub(crate) fn response<R: Request>(&self, sent: &Sent<R>) -> Option<R::Response> {
        let frame = self.replies.get(&sent.id)?.clone().expect("an open connection");
        Some(decode_response::<R>(sent.version, frame))
    }

    /// Runs one round of the host.
    pub(crate) fn step(&mut self) {
        self.host.poll(self.now);
        self.carry_out_actions();
    }

    /// Runs until the host is idle, without committing.
    pub(crate) fn run(&mut self) {
        for _ in 0..1_000_000 {
            if self.host.deadline().is_none_or(|deadline| deadline > self.now) {
                return;
            }
            self.step();
        }
        panic!("the controller is in a busy loop");
    }

    /// Commits all appends so far.
    pub(crate) fn commit(&mut self) {
        self.commit_first(self.uncommitted.len());
    }

    /// Commits the oldest `count` uncommitted appends.
    pub(crate) fn commit_first(&mut self, count: usize) {
        for batch in self.uncommitted.drain(..count) {
            self.host.apply(&batch);
            self.standby.apply(&batch);
            self.committed_end = batch.end_offset().0;
        }
        self.carry_out_actions();
        assert_eq!(self.state().difference(self.standby.image().latest()), None);
    }

    /// Checks that a node which loads a snapshot gets the state of one that replayed the log.
    pub(crate) fn check_snapshot(&self) {
        let snapshot = self.standby.image().snapshot().unwrap();
        let mut loaded = MetadataImage::default();
        loaded.load(snapshot.id(), snapshot.map(Ok::<_, ApplyError>)).unwrap();
        assert_eq!(loaded.latest().difference(&self.state()), None);
    }

    /// Replaces a standby with a new process that has the default configuration, and that knows
    /// only a snapshot of the committed state.
    pub(crate) fn restart_from_snapshot(&mut self) {
        let snapshot = self.standby.image().snapshot().unwrap();
        let id = snapshot.id();
        let mut batches = std::iter::once(Ok(snapshot.collect::<Vec<_>>()));
        self.host =
            ServiceHost::new(Controller::new(config(), Hooks::default()), HostConfig::new([7; 32]));
        self.host.load(&mut SnapshotReader::new(id, 0, &mut batches));
    }

    /// Runs and commits until nothing is left to do at the current time.
    pub(crate) fn settle(&mut self) {
        self.run();
        while !self.uncommitted.is_empty() {
            self.commit();
            self.run();
        }
    }

    /// Moves the clock, and settles at every deadline on the way.
    pub(crate) fn advance(&mut self, duration: Duration) {
        let target = self.now + duration;
        self.settle();
        while self.now < target {
            self.now = self.host.deadline().map_or(target, |deadline| deadline.min(target));
            self.settle();
        }
    }

    /// Moves the clock without running the controller.
    pub(crate) fn jump(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    /// Makes [`OTHER_NODE`] the leader. Uncommitted appends are lost.
    pub(crate) fn depose(&mut self) {
        self.begin_epoch(OTHER_NODE);
        self.run();
    }

    /// Makes this node the leader, and settles.
    pub(crate) fn elect(&mut self) {
        self.begin_epoch(NODE);
        self.settle();
    }

    pub(crate) fn failover(&mut self) {
        self.depose();
        self.elect();
    }

    /// Starts an epoch without running the controller. Uncommitted appends are lost.
    pub(crate) fn begin_epoch(&mut self, leader: i32) {
        self.uncommitted.clear();
        self.end = self.committed_end;
        self.skip_offsets(1);
        self.epoch.0 += 1;
        let (epoch, token) = (self.epoch, (leader == NODE).then(|| LeaderToken::new(self.epoch)));
        self.host.leader_changed(&Leadership { epoch, leader: Some(NodeId(leader)), token });
        self.carry_out_actions();
        let latest = self.controller().image().latest();
        assert_eq!(latest.difference(self.standby.image().latest()), None);
    }

    /// Takes over from another leader that has committed these records.
    pub(crate) fn inherit(&mut self, records: &[MetadataRecord]) {
        self.depose();
        self.replicate(records);
        self.elect();
    }

    /// Commits a batch that the controller has not written.
    pub(crate) fn replicate(&mut self, records: &[MetadataRecord]) {
        let version = self.state().metadata_version().unwrap_or(LATEST_PRODUCTION);
        let values = records.iter().map(|record| encode_record(record, version).unwrap());
        self.append(&values.collect::<Vec<_>>());
        self.commit();
        assert_eq!(self.controller().image().failure(), None);
    }

    /// Adds an uncommitted batch to the log.
    pub(crate) fn append(&mut self, values: &[Bytes]) -> &CommittedBatch {
        let bytes = encode_data(self.end, self.epoch.0, self.wall_ms(), values);
        let (batch, _) = Batch::parse(&bytes).unwrap();
        self.end = batch.end_offset();
        self.uncommitted.extend(CommittedBatch::new(batch));
        self.uncommitted.last().unwrap()
    }

    fn wall_ms(&self) -> i64 {
        let elapsed = self.now.since(Instant::default()).as_millis();
        if self.dates_batches { elapsed.try_into().unwrap() } else { 0 }
    }

    fn carry_out_actions(&mut self) {
        for action in self.host.take_actions().collect::<Vec<_>>() {
            match action {
                ServiceAction::Append { ticket, records, .. } => {
                    let batch = self.append(&records);
                    let offsets = batch.base_offset()..batch.end_offset();
                    self.host.push(ServiceInput::Appended { ticket, offsets });
                    let decode = |value| MetadataRecord::decode(value).unwrap().0;
                    self.appended.push(records.into_iter().map(decode).collect());
                }
                ServiceAction::Reply { id, response } => {
                    assert!(self.replies.insert(id, response).is_none(), "a second response");
                }
                ServiceAction::Resign { .. } if !self.may_resign => panic!("the leader resigned"),
                action => self.actions.push(action),
            }
        }
    }
}
