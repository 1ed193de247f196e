//! The configuration of the controllers and brokers in one run.

use std::time::Duration;

use quorate_controller::{Controller, ControllerConfig};
use quorate_metadata::bootstrap::feature_level;
use quorate_metadata::features::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION};

use super::model::MIN_ISR;
use crate::clock::{MS, Micros};
use crate::machine::{CLUSTER, endpoints, node_id};
use crate::random::Random;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) metadata_version: i16,
    pub(super) has_elr: bool,
    pub(super) brokers: usize,
    /// The log directories of each broker.
    pub(super) directories: u32,
    pub(super) racks: usize,
    pub(super) min_isr: usize,
    pub(super) heartbeat_interval: Micros,
    pub(super) session_timeout: Micros,
    /// `replica.lag.time.max.ms`.
    pub(super) replica_lag: Micros,
    /// The size of uncommitted appends at which back-pressure starts.
    pub(super) max_uncommitted_bytes: usize,
    /// The percentage of operations that are broker faults.
    pub(super) broker_faults: u64,
    /// The percentage of steps of long operations after which the active controller fails.
    pub(super) interruptions: u64,
    step_partitions: usize,
    max_idle_interval: Micros,
    /// The period of preferred and unclean leader elections.
    election_interval: Duration,
}

impl Settings {
    pub(super) fn draw(random: &mut Random) -> Settings {
        let has_elr = random.percent(60);
        let versions: &[i16] = if has_elr { &[23, 27, 30, 33] } else { &[7, 11, 14, 17, 25, 33] };
        let heartbeat_interval = random.pick(&[200, 400]) * MS;
        let metadata_version = random.pick(versions);
        Settings {
            metadata_version,
            // KIP-858, 3.7-IV2.
            directories: if metadata_version >= 17 { random.pick(&[1, 2, 2]) } else { 1 },
            has_elr,
            brokers: random.pick(&[3, 3, 4, 5]),
            racks: random.pick(&[0, 2, 3]),
            min_isr: random.pick(&[1, 2, 2]),
            heartbeat_interval,
            session_timeout: heartbeat_interval * random.pick(&[4, 6]),
            replica_lag: random.pick(&[600, 1500, 4000]) * MS,
            max_uncommitted_bytes: random.pick(&[1, 300, 2000, 4 << 20]),
            broker_faults: random.pick(&[5, 12, 25]),
            interruptions: random.pick(&[0, 5, 20]),
            step_partitions: random.pick(&[1, 1, 2, 5, 1000]),
            max_idle_interval: random.pick(&[0, 500, 1000]) * MS,
            election_interval: Duration::from_secs(random.pick(&[3, 300, 300])),
        }
    }

    /// Whether Fetch and AlterPartition carry the followers' broker epochs (KIP-903, 3.5-IV1).
    pub(super) fn has_replica_epochs(&self) -> bool {
        self.metadata_version >= 10
    }

    /// Whether controllers register (KIP-919, 3.7-IV0).
    pub(super) fn has_controller_registration(&self) -> bool {
        self.metadata_version >= 15
    }

    pub(super) fn controller(&self, node: usize) -> Controller {
        let mut config = ControllerConfig::new(node_id(node), CLUSTER, endpoints(node));
        config.broker_session_timeout = Duration::from_micros(self.session_timeout);
        config.max_idle_interval = Duration::from_micros(self.max_idle_interval);
        config.leader_imbalance_check_interval = self.election_interval;
        config.unclean_election_interval = self.election_interval;
        config.step_partitions = self.step_partitions;
        config.set(MIN_ISR, &self.min_isr.to_string()).expect("the min ISR is positive");
        let elr = self.has_elr.then_some((ELIGIBLE_LEADER_REPLICAS, 1));
        let levels = [(METADATA_VERSION, self.metadata_version)].into_iter().chain(elr);
        let encode = |(name, level)| feature_level(name, level).expect("the name is short");
        let records: Vec<_> = levels.map(encode).collect();
        let mut controller = Controller::new(config);
        controller.set_bootstrap_records(&records).expect("the levels are supported");
        controller
    }
}
