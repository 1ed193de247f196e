//! An active controller whose appends commit at once, and whose clock stands still.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use bytes::Bytes;
use quorate_controller::{Controller, ControllerConfig, Hooks};
use quorate_core::{Endpoint, Epoch, Instant, ListenerName, NodeId};
use quorate_driver::service::{
    HostConfig, ReplyId, RequestContext, ServiceAction, ServiceHost, ServiceInput, ServiceRequest,
};
use quorate_driver::{CommittedBatch, LeaderToken, Leadership, StateMachine};
use quorate_wire::Uuid;
use quorate_wire::batch::{Batch, encode_data};
use quorate_wire::frame::{SIZE_LEN, encode_request};
use quorate_wire::message::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, RegisteredFeature, RegisteredListener,
    Request,
};

const CLUSTER_ID: &str = "fMCL8kv1SWm87L_Md-I2hg";
const LISTENER: &str = "CONTROLLER";
const NODE: NodeId = NodeId(3000);
const EPOCH: Epoch = Epoch(1);

pub(crate) struct Leader {
    host: ServiceHost<Controller>,
    log: Vec<Bytes>,
    end_offset: i64,
}

/// Creates a standby controller with the default settings.
pub(crate) fn controller() -> Controller {
    let endpoints = [(ListenerName::new(LISTENER), Endpoint::new("127.0.0.1", 9093))];
    Controller::new(ControllerConfig::new(NODE, CLUSTER_ID, endpoints.into()), Hooks::default())
}

impl Leader {
    pub(crate) fn new() -> Result<Leader> {
        let mut controller = controller();
        controller.set_bootstrap_records(&[])?;
        let mut host = ServiceHost::new(controller, HostConfig::new([7; 32]));
        let token = Some(LeaderToken::new(EPOCH));
        host.leader_changed(&Leadership { epoch: EPOCH, leader: Some(NODE), token });
        let mut leader = Leader { host, log: Vec::new(), end_offset: 0 };
        leader.run()?;
        Ok(leader)
    }

    pub(crate) fn controller(&self) -> &Controller {
        self.host.service()
    }

    pub(crate) fn log(&self) -> &[Bytes] {
        &self.log
    }

    /// Registers and unfences a broker, and returns its heartbeat.
    pub(crate) fn add_broker(&mut self, id: i32) -> Result<BrokerHeartbeatRequest> {
        let features = self.controller().image().latest().features();
        let features = features.map(|(name, level)| RegisteredFeature {
            name: name.to_owned(),
            max_supported_version: level,
            ..Default::default()
        });
        let unique = Uuid([id.try_into()?; 16]);
        let registration = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: CLUSTER_ID.to_owned(),
            incarnation_id: unique,
            listeners: vec![RegisteredListener {
                name: "PLAINTEXT".to_owned(),
                ..Default::default()
            }],
            features: features.collect(),
            log_dirs: vec![unique],
            ..Default::default()
        };
        self.send(&registration)?;
        let broker = self.controller().image().latest().broker(id);
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: broker.context("the registration was refused")?.epoch(),
            current_metadata_offset: self.end_offset,
            ..Default::default()
        };
        self.send(&heartbeat)?;
        Ok(heartbeat)
    }

    /// Handles a request, and all work that follows from it. The caller checks the resulting state.
    pub(crate) fn send<R: Request>(&mut self, request: &R) -> Result<()> {
        let frame = encode_request(*R::VERSIONS.end(), 0, "bench", request)?.concat();
        let listener = ListenerName::new(LISTENER);
        let context =
            RequestContext::anonymous(listener, Ipv4Addr::LOCALHOST.into(), Instant::default());
        let request = ServiceRequest::parse(Bytes::from(frame).slice(SIZE_LEN..), context)?;
        self.host.push(ServiceInput::Request { id: ReplyId::new(0), request });
        self.run()
    }

    fn run(&mut self) -> Result<()> {
        let now = Instant::default();
        while self.host.deadline().is_some_and(|deadline| deadline <= now) {
            self.host.poll(now);
            for action in self.host.take_actions().collect::<Vec<_>>() {
                let ServiceAction::Append { ticket, records, .. } = action else { continue };
                let bytes = encode_data(self.end_offset, EPOCH.0, 0, &records);
                let batch =
                    CommittedBatch::new(Batch::parse(&bytes)?.0).context("a control batch")?;
                let offsets = batch.base_offset()..batch.end_offset();
                self.end_offset = offsets.end.0;
                self.log.push(bytes);
                self.host.push(ServiceInput::Appended { ticket, offsets });
                self.host.apply(&batch);
            }
        }
        Ok(())
    }
}
