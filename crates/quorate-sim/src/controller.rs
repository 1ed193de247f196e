//! The Kafka controller under simulation, with simulated brokers and admin clients.
//!
//! Run [`SCENARIO`] with the [`Controllers`] workload. Every node then runs the real controller on
//! the real event loop, and the [`CHECKERS`] apply in addition to the Raft checkers.
//!
//! Requests to controllers are encoded as on the wire. Brokers read committed metadata with a lag
//! instead of fetching it, and replicate messages to each other through function calls.

mod admin;
mod broker;
mod checkers;
mod cluster;
mod evidence;
mod history;
pub mod incidents;
mod model;
mod plans;
mod probe;
mod replica;
mod rpc;
mod scenario;
mod settings;

use bytes::Bytes;
use quorate_controller::{Controller, ControllerConfig, Hooks};
use quorate_core::{Endpoints, NodeId};
use quorate_driver::service::{HostConfig, ServiceHost};
use quorate_metadata::BROKER_RESOURCE;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

pub use self::checkers::CHECKERS;
use self::cluster::Cluster;
pub use self::probe::Probe;
pub use self::scenario::{DISKS, FENCING, IMPAIRED, MOVES, SCENARIO};
use crate::machine::CLUSTER;
use crate::plan::Plan;
use crate::service::Simulation;
use crate::workload::Workload;

/// The workload in which every node runs the Kafka controller.
#[derive(Clone, Copy, Debug, Default)]
pub struct Controllers {
    has_early_fencing: bool,
    has_moves: bool,
    has_failover: bool,
    has_disks: bool,
}

impl Controllers {
    /// The workload of [`SCENARIO`], [`FENCING`], [`MOVES`], [`DISKS`] or [`IMPAIRED`].
    pub fn of(scenario: &str) -> Controllers {
        Controllers {
            has_early_fencing: scenario == FENCING.name,
            has_moves: scenario == MOVES.name,
            has_failover: scenario == IMPAIRED.name,
            has_disks: scenario == DISKS.name,
        }
    }

    /// The workload of [`FENCING`].
    pub fn with_early_fencing() -> Controllers {
        Controllers::of(FENCING.name)
    }
}

impl Workload for Controllers {
    type Machine = ServiceHost<Probe>;

    /// Creates a controller that only replays, for the snapshot checker.
    fn machine(&self, node: NodeId) -> ServiceHost<Probe> {
        let controller = Controller::new(
            ControllerConfig::new(node, CLUSTER, Endpoints::default()),
            Hooks::default(),
        );
        ServiceHost::new(Probe::new(controller, 0, None), HostConfig::new([0; 32]))
    }

    /// Builds a record that bypasses the controller, like those of `quorate run --workload`.
    fn command(&self, n: u64, size: usize) -> Bytes {
        let record = MetadataRecord::Config(ConfigRecord {
            resource_type: BROKER_RESOURCE,
            resource_name: "workload".to_owned(),
            name: (n % 3).to_string(),
            value: Some(format!("{n:<size$}")),
            ..Default::default()
        });
        record.encode(0).expect("the value is short")
    }

    fn digest(&self, machine: &ServiceHost<Probe>) -> u64 {
        machine.service().digest()
    }

    fn service(&self, plan: &Plan, seed: u64) -> Option<Simulation<ServiceHost<Probe>>> {
        let clients = Box::new(Cluster::new(plan, seed, *self));
        Some(Simulation { clients, host: |host| host })
    }
}
