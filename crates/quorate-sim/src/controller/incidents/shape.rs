//! The cluster of one seed: its timers, brokers, topics and additions to Kafka.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use quorate_controller::ControllerConfig;

use crate::clock::{MS, Micros, SECOND};
use crate::controller::model::{MIN_ISR, TRANSACTION_TOPIC};
use crate::plan::Plan;
use crate::random::Random;

pub(crate) const MIB: u64 = 1 << 20;
/// The topic that every cluster has.
pub(crate) const MAIN_TOPIC: &str = "orders";
/// A `metadata.version` that has eligible leader replicas.
pub(crate) const UPGRADED_VERSION: i16 = 30;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    /// The factor by which the long timers are shorter than the real ones.
    divisor: NonZeroU32,
    pub(crate) heartbeat: Micros,
    pub(crate) session: Micros,
    /// `replica.lag.time.max.ms`. The times of the script are multiples of it.
    pub(crate) lag: Micros,
    /// The interval in which brokers work and producers write.
    pub(crate) tick: Micros,
}

impl Timers {
    pub(crate) const REAL: Timers = Timers {
        divisor: NonZeroU32::MIN,
        heartbeat: 2 * SECOND,
        session: 9 * SECOND,
        lag: 30 * SECOND,
        tick: 500 * MS,
    };

    /// The session shrinks less than the rest, because closed connections count only after 3 s.
    pub(crate) const SHORT: Timers = Timers {
        divisor: NonZeroU32::new(6).expect("it is not zero"),
        heartbeat: SECOND,
        session: 4500 * MS,
        lag: 5 * SECOND,
        tick: 250 * MS,
    };

    /// The time after an orderly shutdown in which a broker may be away without a warning.
    pub(crate) fn restart(self) -> Micros {
        20 * self.lag
    }

    /// The time in which a controller sees that a broker is late with a heartbeat or a record.
    pub(crate) fn notice(self) -> Micros {
        3 * self.heartbeat + 2 * SECOND
    }

    pub(crate) fn rebalance_interval(self) -> Micros {
        4 * self.lag
    }

    /// The time after the end of the faults by which every documented wait has expired.
    pub(crate) fn longest_rest(self) -> Micros {
        40 * self.lag
    }

    /// The number of partitions that are as much work, beside these timers, as `short` are beside the
    /// short ones.
    pub(crate) fn partitions(self, short: u64) -> usize {
        let factor = Timers::SHORT.divisor.get() / self.divisor;
        usize::try_from(short * u64::from(factor)).expect("there are few partitions")
    }
}

/// Something that Quorate does by itself, and Kafka does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Addition {
    EarlyFencing,
    Failover,
    Healing,
    Spares,
    Pacing,
    /// Elections pass over stalled and unstable brokers.
    Ranking,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: &'static str,
    pub(crate) partitions: usize,
    pub(crate) factor: usize,
    /// The index of the broker that leads all its partitions, if they are not spread.
    pub(crate) leader: Option<usize>,
    pub(crate) allows_unclean_election: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Shape {
    pub(crate) timers: Timers,
    pub(crate) additions: BTreeSet<Addition>,
    /// The addition that the reference run lacks. With `None`, it lacks all.
    pub(crate) compared: Option<Addition>,
    pub(crate) brokers: usize,
    /// The number of brokers that have replicas at first.
    pub(crate) used_brokers: usize,
    pub(crate) racks: usize,
    pub(crate) directories: usize,
    pub(crate) has_elr: bool,
    /// The value in the brokers' files, and that in the controllers' files.
    pub(crate) min_isr: usize,
    pub(crate) controller_min_isr: usize,
    pub(crate) topics: Vec<Topic>,
    /// The time of one sync on a healthy broker.
    pub(crate) sync_time: Micros,
    /// The bytes per second by which a returning broker catches up, and the rate of plans.
    pub(crate) catch_up_rate: u64,
    pub(crate) move_rate: u64,
    /// Selects the sizes of partitions and disks.
    pub(crate) size_seed: u64,
    /// Whether the controllers have an HTTP listener. Only then do standbys follow the replicas.
    pub(crate) has_http: bool,
    pub(crate) has_client_file: bool,
    has_probes: bool,
    has_silence_timeout: bool,
}

impl Shape {
    pub(crate) fn draw(timers: Timers, plan: &Plan, seed: u64) -> Shape {
        let random = &mut Random::new(seed);
        let mut additions = BTreeSet::new();
        for (addition, percent) in [
            (Addition::EarlyFencing, 80),
            (Addition::Failover, 60),
            (Addition::Healing, 50),
            (Addition::Pacing, 80),
            // It has no switch that an operator could use, and `can-stop` relies on it.
            (Addition::Ranking, 100),
        ] {
            if random.percent(percent) {
                additions.insert(addition);
            }
        }
        if plan.schedule.iter().any(|(_, action)| action.as_pool().is_some()) {
            additions.insert(Addition::Spares);
        }
        let one = random.pick(&Vec::from_iter(additions.iter().copied()));
        let compared = random.percent(75).then_some(one);
        let brokers = random.pick(&[3, 3, 4, 5, 6]);
        let has_new_broker = random.percent(25) && brokers > 3;
        let used_brokers = brokers - usize::from(has_new_broker);
        let mut shape = Shape {
            timers,
            additions,
            compared,
            brokers,
            used_brokers,
            racks: random.pick(&[0, 0, 3]),
            directories: random.pick(&[1, 1, 2]),
            has_elr: random.percent(60),
            min_isr: random.pick(&[1, 2, 2]),
            controller_min_isr: 1,
            topics: draw_topics(timers, used_brokers, random),
            sync_time: random.pick(&[1, 1, 5, 23, 45]) * MS,
            catch_up_rate: random.pick(&[4, 50]) * MIB,
            move_rate: random.pick(&[5, 20]) * MIB,
            size_seed: random.number(),
            has_http: random.percent(40),
            has_client_file: random.percent(60),
            has_probes: random.percent(80),
            has_silence_timeout: random.percent(40),
        };
        if random.percent(35) {
            shape.topics.push(Topic {
                name: TRANSACTION_TOPIC,
                partitions: 1,
                factor: 3,
                leader: None,
                allows_unclean_election: false,
            });
        }
        // With eligible leader replicas, the controllers' value is that of the cluster.
        if random.percent(40) || shape.has_elr {
            shape.controller_min_isr = shape.min_isr;
        }
        shape
    }

    /// Returns the shape of the reference run.
    pub(crate) fn of_reference(&self) -> Shape {
        let mut shape = self.clone();
        shape.additions.retain(|addition| self.compared.is_some_and(|one| one != *addition));
        shape
    }

    pub(crate) fn has(&self, addition: Addition) -> bool {
        self.additions.contains(&addition)
    }

    /// Whether every acknowledged message has a second copy, so that a disk may be lost for good.
    pub(crate) fn has_second_copies(&self) -> bool {
        self.min_isr > 1 && self.topics.iter().all(|topic| topic.factor > 1)
    }

    pub(crate) fn configure(&self, config: &mut ControllerConfig) {
        config.time_divisor = self.timers.divisor;
        config.paces_rebalance = self.has(Addition::Pacing);
        config.ranks_candidates = self.has(Addition::Ranking);
        let fences_early = self.has(Addition::EarlyFencing);
        let silence_ms = if fences_early && self.has_silence_timeout { 2000 } else { 0 };
        let heal_ms = if self.has(Addition::Healing) { 4 * self.timers.lag / MS } else { 0 };
        for (key, value) in [
            (MIN_ISR, self.controller_min_isr.to_string()),
            ("quorate.broker.early.fencing.enable", fences_early.to_string()),
            ("quorate.broker.probes.enable", self.has_probes.to_string()),
            ("quorate.broker.silence.timeout.ms", silence_ms.to_string()),
            ("quorate.broker.impaired.failover.enable", self.has(Addition::Failover).to_string()),
            ("quorate.broker.heal.after.ms", heal_ms.to_string()),
            ("quorate.broker.heal.rate", self.move_rate.to_string()),
        ] {
            assert!(config.set(key, &value).expect("the value is valid"), "{key} is known");
        }
    }
}

fn draw_topics(timers: Timers, brokers: usize, random: &mut Random) -> Vec<Topic> {
    let spread = |name, partitions, factor| Topic {
        name,
        partitions: timers.partitions(partitions),
        factor,
        leader: None,
        allows_unclean_election: false,
    };
    let mut topics = vec![spread(MAIN_TOPIC, random.pick(&[6, 12, 18]), 3)];
    if random.percent(25) {
        let leader = Some(random.index(brokers));
        topics.push(Topic { leader, ..spread("skewed", random.within(40, 90), 3) });
    }
    if random.percent(20) {
        topics.push(spread("pairs", 4, 2));
    }
    if random.percent(10) {
        topics.push(spread("single", 2, 1));
    }
    if random.percent(10) {
        topics.push(Topic { allows_unclean_election: true, ..spread("unclean", 3, 3) });
    }
    topics
}
