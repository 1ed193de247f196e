//! Request frames for an active controller with an authorizer, three brokers and a topic.
//!
//! The input is a sequence of steps: a byte of flags, a two-byte length, and a frame. Each request
//! must end exactly once, in bounded memory. The controller must stay active, and a standby must
//! replay its records to the same state.

use std::time::Duration;

use bytes::Bytes;
use quorate_controller::{Controller, ControllerConfig, Hooks};
use quorate_core::{Endpoints, Epoch, Instant, ListenerName, NodeId};
use quorate_driver::service::{
    CallError, HostConfig, ReplyId, RequestContext, ServiceAction, ServiceHost, ServiceInput,
    ServiceRequest,
};
use quorate_driver::{CommittedBatch, LeaderToken, Leadership, StateMachine};
use quorate_metadata::features::{LATEST_PRODUCTION, supported_ranges};
use quorate_metadata::{BROKER_RESOURCE, Metadata, bootstrap, encode_record};
use quorate_wire::Uuid;
use quorate_wire::batch::{Batch, encode_data};
use quorate_wire::frame::encode_request;
use quorate_wire::message::{
    CreatableTopic, CreateTopicsRequest, EnvelopeRequest, RegisteredFeature, Request,
};
use quorate_wire::metadata::{MetadataRecord, RegisterBrokerRecord};

use crate::source::{Source, within_bounds};

const NODE: NodeId = NodeId(3000);
const EPOCH: Epoch = Epoch(1);

/// Flag: a broker forwards the frame for a client that is not a super user.
const FORWARD: u8 = 1;
/// Flag: five seconds pass first.
const WAIT: u8 = 2;

/// The memory for a full batch or response, with the standby's copy.
const FIXED_BYTES: u64 = 96 << 20;
/// An input ends at this many records, which bounds its time.
const MAX_RECORDS: i64 = 2000;

/// Runs one input.
pub fn run(data: &[u8]) {
    let (mut source, mut quorum) = (Source::new(data), Quorum::new());
    while !source.is_empty() && quorum.end < MAX_RECORDS {
        let (flags, mut request) = (source.byte(), Bytes::copy_from_slice(source.take_counted()));
        if flags & WAIT != 0 {
            quorum.now = quorum.now + Duration::from_secs(5);
        }
        if flags & FORWARD != 0 {
            request = frame(&EnvelopeRequest {
                request_data: request,
                request_principal: Some(Bytes::from_static(b"\0\0\x05User\x04app\0\0")),
                client_host_address: Bytes::from_static(&[10, 0, 0, 1]),
                ..Default::default()
            });
        }
        within_bounds(request.len(), FIXED_BYTES, || quorum.call(request));
    }
    let (active, replayed) = (quorum.host.service(), quorum.standby.image().latest());
    assert!(active.statistics().is_active);
    assert_eq!(active.image().latest().difference(replayed), None);
    assert_eq!(replayed.check_indexes(), Ok(()));
}

/// Sends one frame to a new controller.
pub(crate) fn call(frame: Bytes) {
    let mut quorum = Quorum::new();
    within_bounds(frame.len(), FIXED_BYTES, || quorum.call(frame));
}

struct Quorum {
    host: ServiceHost<Controller>,
    standby: Controller,
    now: Instant,
    end: i64,
}

impl Quorum {
    fn new() -> Quorum {
        let mut config = ControllerConfig::new(NODE, "fMCL8kv1SWm87L_Md-I2hg", Endpoints::new());
        for (key, value) in [
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
            ("allow.everyone.if.no.acl.found", "true"),
            ("delegation.token.secret.key", "secret"),
            ("delegation.token.expiry.check.interval.ms", "5000"),
        ] {
            config.set(key, value).expect("a valid setting");
        }
        let mut quorum = Quorum {
            host: ServiceHost::new(
                Controller::new(config.clone(), Hooks::default()),
                HostConfig::new([7; 32]),
            ),
            standby: Controller::new(config, Hooks::default()),
            now: Instant::default(),
            end: 0,
        };
        let features = [("metadata.version", 33), ("eligible.leader.replicas.version", 1)];
        quorum.commit(
            &features
                .map(|(name, level)| bootstrap::feature_level(name, level).expect("a short name")),
        );
        quorum.commit(&[1, 2, 3].map(broker));
        let token = Some(LeaderToken::new(EPOCH));
        quorum.host.leader_changed(&Leadership { epoch: EPOCH, leader: Some(NODE), token });
        quorum.settle();
        let topic = CreatableTopic {
            name: "a".into(),
            num_partitions: 2,
            replication_factor: 2,
            ..Default::default()
        };
        quorum.call(frame(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }));
        assert_eq!(quorum.standby.statistics().partitions, 2);
        quorum
    }

    fn call(&mut self, frame: Bytes) {
        let listener = ListenerName::new("CONTROLLER");
        let context = RequestContext::anonymous(listener, [127, 0, 0, 1].into(), self.now);
        if let Ok(request) = ServiceRequest::parse(frame, context) {
            self.host.push(ServiceInput::Request { id: ReplyId::new(1), request });
            assert_eq!(self.settle(), 1, "a request ends once");
        }
    }

    /// Runs until the controller is idle, and returns the number of responses.
    fn settle(&mut self) -> usize {
        let mut responses = 0;
        for _ in 0..10_000 {
            self.host.poll(self.now);
            let actions: Vec<_> = self.host.take_actions().collect();
            if actions.is_empty() && self.host.deadline().is_none_or(|due| due > self.now) {
                return responses;
            }
            for action in actions {
                match action {
                    ServiceAction::Append { ticket, records, .. } => {
                        let batch = self.commit(&records);
                        let offsets = batch.base_offset()..batch.end_offset();
                        self.host.push(ServiceInput::Appended { ticket, offsets });
                    }
                    ServiceAction::CallRaft { call, .. } => {
                        let response = Err(CallError::NoLeader);
                        self.host.push(ServiceInput::Response { call, response });
                    }
                    ServiceAction::Reply { .. } => responses += 1,
                    ServiceAction::Resign { .. } => panic!("the controller resigned"),
                    _ => {}
                }
            }
        }
        panic!("the controller is in a busy loop");
    }

    fn commit(&mut self, values: &[Bytes]) -> CommittedBatch {
        for value in values {
            let (record, _) = MetadataRecord::decode(value.clone()).expect("a valid record");
            assert!(java_can_replay(self.standby.image().latest(), &record), "{record:?}");
        }
        let (batch, _) = Batch::parse(&encode_data(self.end, EPOCH.0, 0, values)).expect("a batch");
        self.end = batch.end_offset();
        let batch = CommittedBatch::new(batch).expect("a data batch");
        self.host.apply(&batch);
        self.standby.apply(&batch);
        assert_eq!(self.standby.image().failure(), None);
        batch
    }
}

/// Checks the conditions that stop a Java node but not the metadata image.
fn java_can_replay(state: &Metadata, record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::AccessControlEntry(acl) => {
            acl.principal.contains(':') && !state.acls().contains(&acl.clone().into())
        }
        MetadataRecord::RemoveUserScramCredential(removal) => {
            state.scram_credential(removal.mechanism, &removal.name).is_some()
        }
        MetadataRecord::Config(config) if config.resource_type == BROKER_RESOURCE => {
            config.resource_name.is_empty() || config.resource_name.parse::<i32>().is_ok()
        }
        MetadataRecord::UnregisterBroker(removal) => state.broker(removal.broker_id).is_some(),
        _ => true,
    }
}

fn broker(id: i32) -> Bytes {
    let features = supported_ranges().map(|(name, range)| RegisteredFeature {
        name: name.to_owned(),
        min_supported_version: *range.start(),
        max_supported_version: *range.end(),
        ..Default::default()
    });
    let record = RegisterBrokerRecord {
        broker_id: id,
        fenced: false,
        features: features.collect(),
        log_dirs: vec![Uuid((1000 + i128::from(id)).to_be_bytes())],
        ..Default::default()
    };
    encode_record(&MetadataRecord::RegisterBroker(record), LATEST_PRODUCTION).expect("a record")
}

fn frame<R: Request>(request: &R) -> Bytes {
    let parts = encode_request(*R::VERSIONS.end(), 0, "fuzz", request).expect("a valid request");
    Bytes::from(parts.concat()).slice(4..)
}
