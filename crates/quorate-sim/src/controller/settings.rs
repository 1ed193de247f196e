//! The configuration of the controllers and brokers in one run.

use std::time::Duration;

use quorate_controller::{Controller, ControllerConfig, Hooks};
use quorate_metadata::bootstrap::feature_level;
use quorate_metadata::features::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION};

use super::incidents::shape::{Shape, UPGRADED_VERSION};
use super::model::MIN_ISR;
use crate::clock::{MS, Micros};
use crate::machine::{CLUSTER, endpoints, node_id};
use crate::random::Random;

/// KIP-858, 3.7-IV2.
const DIRECTORIES_SINCE: i16 = 17;
const MANY_DEMOTIONS: u64 = 25;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) metadata_version: i16,
    /// Whether the ELR feature is enabled at first.
    has_elr: bool,
    pub(super) brokers: usize,
    /// The log directories of each broker.
    pub(super) directories: usize,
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
    /// The percentage of broker faults that stop the whole cluster, if it is healthy.
    pub(super) outages: u64,
    /// The percentage of broker stops at which a working directory is lost.
    pub(super) lost_directories: u64,
    /// The percentage of admin requests that change the min ISR or the ELR feature.
    pub(super) reconfigurations: u64,
    /// The percentage of steps of long operations after which the active controller fails.
    pub(super) interruptions: u64,
    /// The percentage of operations that falsify what the controllers observe of a broker.
    pub(super) lies: u64,
    /// Whether each such lie closes connections, and each new topic can spare a broker.
    pub(super) favours_disconnections: bool,
    pub(super) has_silence_timeout: bool,
    /// Whether clients create the topic of the transaction coordinators.
    pub(super) has_transactions: bool,
    /// The percentage of admin requests that demote or promote a broker.
    pub(super) demotions: u64,
    /// The percentage of admin requests that store or change a plan. Above 0, healing is on.
    pub(super) plans: u64,
    /// The percentage of operations that impair a broker. Above 0, the failover from those is on.
    pub(super) impairments: u64,
    /// Whether lies or impairments are the only faults of brokers, and no session expires.
    pub(super) is_calm: bool,
    /// Whether this is the scenario `incidents`, whose faults are all fixed beforehand.
    pub(super) has_incidents: bool,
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
            directories: if metadata_version >= DIRECTORIES_SINCE {
                random.pick(&[1, 2, 2, 3])
            } else {
                1
            },
            has_elr,
            brokers: random.pick(&[3, 3, 4, 5]),
            racks: random.pick(&[0, 2, 3]),
            min_isr: random.pick(&[1, 2, 2]),
            heartbeat_interval,
            session_timeout: heartbeat_interval * random.pick(&[4, 6]),
            replica_lag: random.pick(&[600, 1500, 4000]) * MS,
            max_uncommitted_bytes: random.pick(&[1, 300, 2000, 4 << 20]),
            broker_faults: random.pick(&[5, 12, 25]),
            outages: random.pick(&[0, 16, 48]),
            lost_directories: random.pick(&[0, 5, 20]),
            reconfigurations: random.pick(&[0, 10, 30]),
            interruptions: random.pick(&[0, 5, 20]),
            lies: 0,
            favours_disconnections: false,
            has_silence_timeout: true,
            has_transactions: false,
            demotions: 0,
            plans: 0,
            impairments: 0,
            is_calm: false,
            has_incidents: false,
            step_partitions: random.pick(&[1, 1, 2, 5, 1000]),
            max_idle_interval: random.pick(&[0, 500, 1000]) * MS,
            election_interval: Duration::from_secs(random.pick(&[3, 300, 300])),
        }
    }

    /// Adds false evidence and demotions. Closed connections count only in a long session.
    pub(super) fn with_early_fencing(self, is_calm: bool, random: &mut Random) -> Settings {
        let settings = Settings {
            lies: random.pick(&[5, 15, 40]),
            demotions: random.pick(&[0, 10, MANY_DEMOTIONS]),
            session_timeout: random.pick(&[self.session_timeout, 4000 * MS, 5000 * MS]),
            ..self
        };
        if is_calm {
            let session_timeout = 5000 * MS;
            return Settings {
                is_calm,
                session_timeout,
                broker_faults: 0,
                interruptions: 0,
                ..settings
            };
        }
        if random.percent(75) {
            return settings;
        }
        // Closed connections also need most brokers present, and partitions that can spare one.
        Settings {
            favours_disconnections: true,
            session_timeout: 6000 * MS,
            brokers: 5,
            min_isr: 1,
            broker_faults: 3,
            outages: 0,
            reconfigurations: 0,
            ..settings
        }
    }

    /// Draws what limits early fencing. A calm run can judge the rule for transactions.
    pub(super) fn with_floors(self, random: &mut Random) -> Settings {
        Settings {
            has_silence_timeout: random.percent(75),
            has_transactions: random.percent(if self.is_calm { 60 } else { 30 }),
            ..self
        }
    }

    pub(super) fn with_moves(self, random: &mut Random) -> Settings {
        Settings {
            plans: random.pick(&[5, 30, 60]),
            brokers: random.pick(&[4, 5]),
            demotions: random.pick(&[0, 5]),
            ..self
        }
    }

    pub(super) fn with_disks(self, random: &mut Random) -> Settings {
        Settings {
            plans: random.pick(&[3, 10, 20]),
            brokers: 5,
            broker_faults: 0,
            interruptions: 0,
            lost_directories: 0,
            ..self
        }
    }

    pub(super) fn with_failover(self, is_calm: bool, random: &mut Random) -> Settings {
        let (impairments, replica_lag) = (random.pick(&[4, 8]), random.pick(&[1500, 3000]) * MS);
        let settings = Settings { impairments, is_calm, replica_lag, min_isr: 2, ..self };
        match is_calm {
            true => Settings {
                broker_faults: 0,
                interruptions: 0,
                session_timeout: 3000 * MS,
                ..settings
            },
            false => Settings { broker_faults: random.pick(&[1, 5]), ..settings },
        }
    }

    /// Takes the cluster and its timers from a shape, and turns all random faults off.
    pub(super) fn for_incidents(shape: &Shape) -> Settings {
        Settings {
            metadata_version: if shape.has_elr { UPGRADED_VERSION } else { 20 },
            has_elr: shape.has_elr,
            brokers: shape.brokers,
            directories: shape.directories,
            racks: shape.racks,
            min_isr: shape.min_isr,
            heartbeat_interval: shape.timers.heartbeat,
            session_timeout: shape.timers.session,
            replica_lag: shape.timers.lag,
            max_uncommitted_bytes: 4 << 20,
            broker_faults: 0,
            outages: 0,
            lost_directories: 0,
            reconfigurations: 0,
            interruptions: 0,
            lies: 0,
            favours_disconnections: false,
            has_silence_timeout: true,
            has_transactions: false,
            demotions: 0,
            plans: 0,
            impairments: 0,
            is_calm: false,
            has_incidents: true,
            step_partitions: 1000,
            max_idle_interval: shape.timers.heartbeat,
            election_interval: Duration::from_micros(shape.timers.rebalance_interval()),
        }
    }

    /// The last time at which a broker looked for lagging followers. Kafka does that twice in
    /// `replica.lag.time.max.ms`. The other scenarios do it all the time.
    pub(super) fn last_isr_check(&self, now: Micros, broker: i32) -> Micros {
        if !self.has_incidents {
            return now;
        }
        let period = self.replica_lag / 2;
        let phase = period * u64::from(broker.unsigned_abs() % 7) / 7;
        now.saturating_sub((now + phase) % period)
    }

    /// Whether elections know the brokers' conditions. The runs with the most demotions do without,
    /// so that the checkers can tell from the metadata alone where a demoted broker may lead.
    pub(super) fn ranks_candidates(&self) -> bool {
        self.demotions < MANY_DEMOTIONS
    }

    /// Whether Fetch and AlterPartition carry the followers' broker epochs (KIP-903, 3.5-IV1).
    pub(super) fn has_replica_epochs(&self) -> bool {
        self.metadata_version >= 10
    }

    /// Whether the metadata has the log directories of brokers and replicas.
    pub(super) fn has_directories(&self) -> bool {
        self.metadata_version >= DIRECTORIES_SINCE
    }

    /// Whether the ELR feature can be enabled (KIP-966, 4.0-IV1).
    pub(super) fn supports_elr(&self) -> bool {
        self.metadata_version >= 23
    }

    /// Whether controllers register (KIP-919, 3.7-IV0).
    pub(super) fn has_controller_registration(&self) -> bool {
        self.metadata_version >= 15
    }

    pub(super) fn config(&self, node: usize) -> ControllerConfig {
        let mut config = ControllerConfig::new(node_id(node), CLUSTER, endpoints(node));
        config.broker_session_timeout = Duration::from_micros(self.session_timeout);
        config.max_idle_interval = Duration::from_micros(self.max_idle_interval);
        config.leader_imbalance_check_interval = self.election_interval;
        config.unclean_election_interval = self.election_interval;
        let (lag, fails_over) =
            ((self.replica_lag / MS).to_string(), (self.impairments > 0).to_string());
        config.set("replica.lag.time.max.ms", &lag).expect("the time is valid");
        config.set("quorate.broker.impaired.failover.enable", &fails_over).expect("it is a flag");
        config.ranks_candidates = self.ranks_candidates();
        config.step_partitions = self.step_partitions;
        config.atomic_partitions = self.step_partitions * 2 - 1;
        config.set(MIN_ISR, &self.min_isr.to_string()).expect("the min ISR is positive");
        let silence_ms = if self.has_silence_timeout { "1000" } else { "0" };
        config.set("quorate.broker.silence.timeout.ms", silence_ms).expect("the timeout is valid");
        if self.plans > 0 {
            config.set("quorate.broker.heal.after.ms", "500").expect("the time is valid");
            config.set("quorate.broker.heal.rate", "4096").expect("the rate is valid");
        }
        config
    }

    pub(super) fn controller(&self, config: ControllerConfig, hooks: Hooks) -> Controller {
        let elr = self.has_elr.then_some((ELIGIBLE_LEADER_REPLICAS, 1));
        let levels = [(METADATA_VERSION, self.metadata_version)].into_iter().chain(elr);
        let encode = |(name, level)| feature_level(name, level).expect("the name is short");
        let records: Vec<_> = levels.map(encode).collect();
        let mut controller = Controller::new(config, hooks);
        controller.set_bootstrap_records(&records).expect("the levels are supported");
        controller
    }
}
