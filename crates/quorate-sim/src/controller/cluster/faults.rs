//! The faults of brokers and their disks, and outages of the whole cluster.

use quorate_wire::Uuid;

use super::{Cluster, Timer};
use crate::clock::{MS, Micros, SECOND};
use crate::controller::broker::{Phase, Repair, broker_id, broker_index};
use crate::controller::history::Condition;
use crate::controller::model::Model;
use crate::counters::Extra;
use crate::plan::Action;
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    ControlledShutdown,
    /// A clean stop with `controlled.shutdown.enable=false`.
    Stop,
    Kill,
    PowerCut,
    /// A log directory fails, and the operator restarts the broker later.
    DiskFailure,
    /// Replicas move to another log directory.
    Move,
    NoController,
    NoMetadata,
    NoReplication,
    /// Neither the controller nor new metadata is reachable, so a deposed leader carries on.
    Zombie,
}

impl Cluster {
    /// Injects a fault into one broker, or sometimes into several, which empties ISRs.
    pub(super) fn disturb_brokers(&mut self, first: usize, random: &mut Random) {
        use Fault::*;
        let is_healthy = self.brokers.iter().all(|it| it.is_active(self.timeline.latest()));
        if random.percent(self.settings.outages / if is_healthy { 1 } else { 8 }) {
            // If sessions expire together, the first broker is the likeliest to miss the ELRs.
            let absent = random.pick(&[0, first]);
            return self.stop_cluster(absent, random);
        }
        let brokers = self.brokers.len();
        for index in (first..).take(random.pick(&[1, 1, 1, 1, 2, 3])).map(|it| it % brokers) {
            let fault = match random.percent(60) {
                true => random.pick(&[ControlledShutdown, PowerCut, DiskFailure]),
                false => random.pick(&[
                    Stop,
                    Kill,
                    Move,
                    NoController,
                    NoMetadata,
                    NoReplication,
                    Zombie,
                ]),
            };
            let longest = random.pick(&[300 * MS, 2 * SECOND, 5 * SECOND]);
            let until = self.now + random.below(longest);
            self.inject(index, fault, until, random);
        }
    }

    /// Stops a broker or fails one of its directories, often for long enough to be healed.
    pub(super) fn stop_or_damage(&mut self, index: usize, random: &mut Random) {
        let fault = random.pick(&[Fault::Kill, Fault::ControlledShutdown, Fault::DiskFailure]);
        let until = self.now + random.pick(&[100 * MS, 3 * SECOND, 15 * SECOND]);
        self.inject(index, fault, until, random);
    }

    /// Stops all brokers, usually with the controllers. One broker often stays away for longer.
    fn stop_cluster(&mut self, absent: usize, random: &mut Random) {
        let fault = random.pick(&[Fault::PowerCut, Fault::PowerCut, Fault::Kill, Fault::Stop]);
        if random.percent(70) {
            self.after(0, Timer::Fault(Action::Blackout { down: random.within(MS, 300 * MS) }));
        }
        self.count(Extra::ClusterOutage);
        let longest = random.pick(&[SECOND, 3 * self.settings.session_timeout]);
        for index in 0..self.brokers.len() {
            let until = self.now + random.below(longest);
            self.inject(index, fault, until, random);
        }
        if self.absent.is_none() && random.percent(70) {
            self.absent = Some(absent);
            self.brokers[absent].outages.process = self.now + random.within(4, 12) * SECOND;
        }
    }

    fn inject(&mut self, index: usize, fault: Fault, until: Micros, random: &mut Random) {
        use Fault::*;
        if self.brokers[index].phase == Phase::Down {
            return;
        }
        self.note(0, || format!("broker {}: {fault:?} until {until} us", broker_id(index)));
        let broker = &mut self.brokers[index];
        match fault {
            ControlledShutdown if broker.is_serving() => {
                (broker.phase, broker.next_heartbeat) = (Phase::ShuttingDown, 0);
                broker.outages.process = until;
            }
            ControlledShutdown | Stop | Kill | PowerCut => {
                broker.outages.process = until;
                broker.has_lost_power |= fault == PowerCut && broker.is_serving();
                self.stop_broker(index, !matches!(fault, Kill | PowerCut));
            }
            DiskFailure => {
                broker.outages.directory = until;
                if let Some(failed) = broker.fail_directory(random) {
                    self.history.on_failed_directory(self.timeline.latest(), broker, failed);
                }
            }
            Move => {
                if broker.is_serving() && broker.move_replicas(random) {
                    self.count(Extra::ReplicasMoved);
                }
            }
            NoController => broker.outages.controller = until,
            NoMetadata => broker.outages.metadata = until,
            NoReplication => broker.outages.replication = until,
            Zombie => (broker.outages.controller, broker.outages.metadata) = (until, until),
        }
    }

    pub(super) fn stop_broker(&mut self, index: usize, is_clean: bool) {
        self.note(0, || format!("broker {} stops, clean={is_clean}", broker_id(index)));
        self.brokers[index].stop(is_clean);
        self.network.cancel_calls(index);
        if self.settings.has_directories() && !self.settings.has_incidents {
            self.maintain_directories(index);
        }
    }

    /// Repairs the failed directory of a stopped broker, or lets the broker run without it first.
    /// If none has failed, the operator sometimes takes one away, or makes up for a removed one.
    fn maintain_directories(&mut self, index: usize) {
        use Repair::*;
        let postpones = !self.is_quiet() && self.random.percent(25);
        let (broker, random) = (&mut self.brokers[index], &mut self.random);
        if postpones && broker.failed_directory.is_some() {
            let start = broker.outages.process.max(self.now);
            broker.outages.directory = start + random.within(SECOND, 4 * SECOND);
            return;
        }
        let directories = broker.directories();
        let (directory, repair) = match broker.failed_directory.take() {
            Some(failed) => (failed, random.pick(&[Remount, Empty, Remove, Remove, Replace])),
            None if random.percent(self.settings.lost_directories) => {
                (random.pick(&directories), random.pick(&[Remove, Replace]))
            }
            None if directories.len() < self.settings.directories && random.percent(50) => {
                return broker.add_directory();
            }
            None => return,
        };
        broker.repair_directory(directory, repair);
        self.note(0, || format!("broker {}: {repair:?} {directory}", broker_id(index)));
    }

    /// Takes the replicas in removed directories from a broker, when a registration without those
    /// directories is committed. The controller cannot know of the loss earlier, and the broker has
    /// not opened its logs yet.
    ///
    /// The protocol does not tolerate the loss of a possible leader that the metadata does not place
    /// in a removed directory. Such a copy moves to another directory instead.
    pub(super) fn lose_directories(&mut self, id: i32, model: &Model) {
        let broker = &mut self.brokers[broker_index(id)];
        let (configured, registered) = (broker.directories(), &model.brokers[&id].directories);
        let is_removed = |it: &Uuid| !configured.contains(it) && !registered.contains(it);
        let lost: Vec<_> =
            broker.replicas.extract_if(.., |_, replica| is_removed(&replica.directory)).collect();
        for (key, mut replica) in lost {
            let Some(state) = model.partitions.get(&key) else { continue };
            let can_lead = state.is_candidate(id) || state.last_known_elr == [id];
            if can_lead && !model.is_offline(state, id) {
                let broker = &mut self.brokers[broker_index(id)];
                replica.directory = broker.choose_directory(key, state.directory(id));
                broker.replicas.insert(key, replica);
            } else {
                self.history.worsen(key, id, Condition::Gone);
                self.count(Extra::CopyLost);
            }
        }
    }

    /// Applies a power cut to a broker's logs when its next registration is committed.
    ///
    /// Two kinds of loss are not injected, because the protocol does not tolerate them: on the last
    /// replica that can lead (KIP-966), and before broker epochs protect AlterPartition (KIP-903).
    pub(super) fn lose_unflushed(&mut self, id: i32, model: &Model) {
        let broker = &mut self.brokers[broker_index(id)];
        if !std::mem::take(&mut broker.has_lost_power) || !self.settings.has_replica_epochs() {
            return;
        }
        let mut has_lost = false;
        for (key, replica) in &mut broker.replicas {
            let Some(state) = model.partitions.get(key) else { continue };
            if state.isr != [id] && !state.candidates().eq([id]) && state.last_known_elr != [id] {
                has_lost |= replica.flushed < replica.log.len();
                replica.log.truncate(replica.flushed);
            }
        }
        if has_lost {
            self.count(Extra::MessagesLost);
        }
    }
}
