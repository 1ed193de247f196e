//! Runs the brokers: heartbeats, metadata, producers, replication and faults.

use super::Cluster;
use super::network::Caller;
use crate::clock::{MS, SECOND};
use crate::controller::broker::{Outages, Phase, broker_id, broker_index};
use crate::controller::model::{Model, NO_LEADER};
use crate::controller::replica::Fetch;
use crate::controller::rpc::{Response, code};
use crate::counters::Extra;
use crate::facts::Facts;
use crate::random::Random;

#[derive(Clone, Copy, Debug)]
enum Fault {
    ControlledShutdown,
    /// A clean stop with `controlled.shutdown.enable=false`.
    Stop,
    Kill,
    PowerCut,
    /// A log directory fails, and the operator restarts the broker later.
    DiskFailure,
    NoController,
    NoMetadata,
    NoReplication,
    /// Neither the controller nor new metadata is reachable, so a deposed leader carries on.
    Zombie,
}

impl Cluster {
    pub(super) fn tick_brokers(&mut self, facts: &Facts) {
        let now = self.now;
        for index in 0..self.brokers.len() {
            if self.is_quiet() {
                self.brokers[index].outages = Outages::default();
            }
            let broker = &mut self.brokers[index];
            if broker.phase == Phase::Down {
                if broker.outages.process <= now {
                    broker.start();
                    self.note(0, || format!("broker {} starts", broker_id(index)));
                }
                continue;
            }
            if broker.failed_directory.is_some() && broker.outages.directory <= now {
                self.stop_broker(index, true);
                continue;
            }
            if broker.outages.metadata <= now && self.random.percent(50) {
                // Any node's high watermark is a batch boundary, and some of them lag.
                let end = facts.nodes[self.random.index(facts.nodes.len())].high_watermark;
                broker.learn(now, end, self.timeline.at(end));
            }
            if broker.next_heartbeat <= now && !self.network.is_busy(Caller::Heartbeat(index)) {
                let is_eager = matches!(broker.phase, Phase::CatchingUp | Phase::ShuttingDown);
                let interval = if is_eager { 100 * MS } else { self.settings.heartbeat_interval };
                broker.next_heartbeat = now + interval;
                let request = broker.heartbeat(&self.settings, &mut self.random);
                self.call(facts, Caller::Heartbeat(index), request);
            }
            if self.brokers[index].is_serving() && self.random.percent(40) {
                self.follow(index);
                self.lead(facts, index);
                if self.random.percent(20)
                    && let Some(request) = self.brokers[index].assign_directories()
                {
                    self.call(facts, Caller::Directories(index), request);
                }
            }
        }
    }

    /// Sends one Fetch for each partition that a broker follows.
    fn follow(&mut self, index: usize) {
        let now = self.now;
        let metadata = self.brokers[index].metadata.clone();
        for (key, state) in metadata.partitions.iter().filter(|(_, it)| it.leader != NO_LEADER) {
            let pair = self.brokers.get_disjoint_mut([index, broker_index(state.leader)]);
            if let Ok([follower, leader]) = pair
                && follower.outages.replication.max(leader.outages.replication) <= now
                && let Some(replica) = follower.replicas.get_mut(key)
                && !replica.is_offline
                && let Some(source) = leader.replicas.get_mut(key)
            {
                let epoch = follower.epoch.filter(|_| self.settings.has_replica_epochs());
                let (broker, broker_epoch) = (follower.id, epoch.unwrap_or(-1));
                let fetch = Fetch { broker, broker_epoch, leader_epoch: state.leader_epoch };
                if replica.fetch(now, &fetch, source) {
                    self.count(Extra::MessagesTruncated);
                    self.check_messages(*key);
                }
            }
        }
    }

    /// Appends and acknowledges messages, and maintains the ISRs, where a broker believes it leads.
    fn lead(&mut self, facts: &Facts, index: usize) {
        let broker = &mut self.brokers[index];
        let mut advanced = Vec::new();
        for (key, replica) in &mut broker.replicas {
            if self.random.percent(25) {
                replica.produce(self.now);
            }
            if let new @ [_, ..] = replica.acknowledge() {
                self.messages.on_acknowledged(*key, new);
                advanced.push(*key);
            }
        }
        if self.random.percent(2) {
            broker.flush();
        }
        if !self.network.is_busy(Caller::AlterPartition(index))
            && let Some(request) = broker.alter_partition(self.now, &self.settings)
        {
            self.call(facts, Caller::AlterPartition(index), request);
        }
        for key in advanced {
            self.count(Extra::MessagesAcknowledged);
            self.check_messages(key);
        }
    }

    pub(super) fn on_broker_response(&mut self, index: usize, response: &Response) {
        let broker = &mut self.brokers[index];
        match response {
            Response::Register(it) if it.error_code == code::NONE => {
                broker.on_registered(it.broker_epoch);
            }
            Response::Heartbeat(it) if it.should_shut_down => {
                self.count(Extra::ControlledShutdown);
                self.stop_broker(index, true);
            }
            Response::Heartbeat(it) if it.error_code == code::NONE => {
                broker.on_heartbeat(self.now, it);
            }
            // A delayed registration of an earlier incarnation has replaced this one. Kafka's
            // broker never registers again, so the operator restarts it.
            Response::Heartbeat(it) if it.error_code == code::STALE_BROKER_EPOCH => {
                let registered = self.timeline.latest().brokers.get(&broker.id);
                if registered.map(|it| it.epoch) > broker.epoch {
                    self.stop_broker(index, true);
                }
            }
            Response::AlterPartition(it) => broker.on_altered(it),
            _ => {}
        }
    }

    fn stop_broker(&mut self, index: usize, is_clean: bool) {
        self.note(0, || format!("broker {} stops, clean={is_clean}", broker_id(index)));
        self.brokers[index].stop(is_clean);
        self.network.cancel_calls(index);
    }

    /// Injects a fault into one broker, or sometimes into several, which empties ISRs.
    pub(super) fn disturb_brokers(&mut self, first: usize, random: &mut Random) {
        use Fault::*;
        let brokers = self.brokers.len();
        for index in (first..).take(random.pick(&[1, 1, 1, 1, 2, 3])).map(|it| it % brokers) {
            let fault = match random.percent(60) {
                true => random.pick(&[ControlledShutdown, PowerCut, DiskFailure]),
                false => {
                    random.pick(&[Stop, Kill, NoController, NoMetadata, NoReplication, Zombie])
                }
            };
            let longest = random.pick(&[300 * MS, 2 * SECOND, 5 * SECOND]);
            let until = self.now + random.below(longest);
            if self.brokers[index].phase == Phase::Down {
                continue;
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
                    broker.has_lost_power |= matches!(fault, PowerCut) && broker.is_serving();
                    self.stop_broker(index, !matches!(fault, Kill | PowerCut));
                }
                DiskFailure => {
                    broker.outages.directory = until;
                    broker.fail_directory(random);
                }
                NoController => broker.outages.controller = until,
                NoMetadata => broker.outages.metadata = until,
                NoReplication => broker.outages.replication = until,
                Zombie => (broker.outages.controller, broker.outages.metadata) = (until, until),
            }
        }
    }

    /// Applies a power cut to a broker's logs when its next registration is committed. The
    /// controller cannot know of the loss earlier, and the broker has not opened its logs yet.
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
            if !state.candidates().eq([id]) && state.last_known_elr != [id] {
                has_lost |= replica.flushed < replica.log.len();
                replica.log.truncate(replica.flushed);
            }
        }
        if has_lost {
            self.count(Extra::MessagesLost);
        }
    }
}
