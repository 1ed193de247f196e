//! Runs the brokers: heartbeats, metadata, producers and replication.

use quorate_wire::message::BrokerRegistrationRequest;

use super::Cluster;
use super::network::Caller;
use crate::clock::{MS, Micros};
use crate::controller::broker::{Outages, Phase, broker_id, broker_index};
use crate::controller::model::NO_LEADER;
use crate::controller::replica::Fetch;
use crate::controller::rpc::{Response, code};
use crate::counters::Extra;
use crate::facts::Facts;

/// A follower that has less work left than this confirms the messages within the same tick.
const FETCH_ROUND: Micros = 250 * MS;

impl Cluster {
    pub(super) fn tick_brokers(&mut self, facts: &Facts) {
        let now = self.now;
        for index in 0..self.brokers.len() {
            if self.is_quiet() {
                self.brokers[index].outages = Outages::default();
            }
            let stays_away = self.is_quiet() && self.absent == Some(index);
            let broker = &mut self.brokers[index];
            if broker.phase == Phase::Down {
                if broker.outages.process <= now && !stays_away {
                    broker.start();
                    self.absent.take_if(|absent| *absent == index);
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
            self.send_heartbeat(facts, index);
            let broker = &self.brokers[index];
            if broker.is_serving() && broker.outages.writes <= now && self.random.percent(40) {
                self.follow(index);
                self.lead(index);
                self.maintain_isrs(facts, index);
                if self.random.percent(20)
                    && let Some(request) = self.brokers[index].assign_directories()
                {
                    self.call(facts, Caller::Directories(index), request);
                }
            }
        }
    }

    /// Sends a running broker's heartbeat or registration, if that is due.
    pub(super) fn send_heartbeat(&mut self, facts: &Facts, index: usize) {
        let now = self.now;
        let broker = &mut self.brokers[index];
        if broker.phase == Phase::Assigning && broker.assign_directories().is_none() {
            (broker.phase, broker.next_heartbeat) = (Phase::Running, 0);
        }
        if broker.next_heartbeat <= now && !self.network.is_busy(Caller::Heartbeat(index)) {
            let is_eager = matches!(broker.phase, Phase::CatchingUp | Phase::ShuttingDown);
            let interval = if is_eager { 100 * MS } else { self.settings.heartbeat_interval };
            broker.next_heartbeat = now + interval;
            let request = broker.heartbeat(&self.settings, &mut self.random);
            self.call(facts, Caller::Heartbeat(index), request);
        }
    }

    /// Sends one Fetch for each partition that a broker follows.
    pub(super) fn follow(&mut self, index: usize) {
        let now = self.now;
        let metadata = self.brokers[index].metadata.clone();
        let neglected = self.brokers[index].neglected_leaders(FETCH_ROUND);
        for (key, state) in metadata.partitions.iter().filter(|(_, it)| it.leader != NO_LEADER) {
            let pair = self.brokers.get_disjoint_mut([index, broker_index(state.leader)]);
            if let Ok([follower, leader]) = pair
                && follower.reaches(now, leader)
                && !neglected.contains(&state.leader)
                && let Some(replica) = follower.replicas.get_mut(key)
                && !replica.is_offline
                // In the middle of a delta, the replica can be ahead of the broker's metadata.
                && replica.leader.is_none()
                && replica.missing_bytes == 0
                && !self.disks.as_ref().is_some_and(|it| it.is_copying(follower.id, *key))
                && let Some(source) = leader.replicas.get_mut(key)
            {
                let epoch = follower.epoch.filter(|_| self.settings.has_replica_epochs());
                let (broker, broker_epoch) = (follower.id, epoch.unwrap_or(-1));
                let fetch = Fetch { broker, broker_epoch, leader_epoch: state.leader_epoch };
                let last_epoch = replica.last_epoch();
                if replica.fetch(now, &fetch, source) {
                    self.count(Extra::MessagesTruncated);
                    self.check_messages(*key);
                } else if replica.last_epoch() != last_epoch {
                    follower.on_copied_epoch(state.leader);
                }
            }
        }
    }

    /// Proposes the changes of ISRs that are due, where a broker believes it leads.
    pub(super) fn maintain_isrs(&mut self, facts: &Facts, index: usize) {
        if !self.network.is_busy(Caller::AlterPartition(index))
            && let Some(request) = self.brokers[index].alter_partition(self.now, &self.settings)
        {
            self.call(facts, Caller::AlterPartition(index), request);
        }
    }

    /// Appends and acknowledges messages, where a broker believes it leads.
    pub(super) fn lead(&mut self, index: usize) {
        let broker = &mut self.brokers[index];
        let mut advanced = Vec::new();
        for (key, replica) in &mut broker.replicas {
            if self.random.percent(if self.settings.has_incidents { 100 } else { 25 }) {
                replica.produce(self.now);
            }
            if let new @ [_, ..] = replica.acknowledge() {
                self.messages.on_acknowledged(*key, new);
                replica.acknowledged_at = self.now;
                advanced.push(*key);
            }
        }
        if self.random.percent(2) {
            broker.flush();
        }
        // Such a run has too many messages to check them all at each acknowledgement. They are still
        // checked at each truncation, and at each change of their partition.
        if self.settings.has_incidents {
            return;
        }
        for key in advanced {
            self.count(Extra::MessagesAcknowledged);
            self.check_messages(key);
        }
    }

    /// A controller removes a broker from ISRs and ELRs before it writes the registration.
    pub(super) fn on_registration_request(&mut self, request: &BrokerRegistrationRequest) {
        let (model, id) = (self.timeline.latest(), request.broker_id);
        let Some(registered) = model.brokers.get(&id) else { return };
        let is_current = request.incarnation_id == self.brokers[broker_index(id)].incarnation();
        if !is_current || request.incarnation_id != registered.incarnation {
            let is_clean = is_current && request.previous_broker_epoch == registered.epoch;
            self.history.on_registration(model, id, is_clean, &request.log_dirs);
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
                broker.on_heartbeat(self.now, it, &mut self.random);
            }
            // A delayed registration of an earlier incarnation has replaced this one. Kafka's
            // broker never registers again, so the operator restarts it.
            Response::Heartbeat(it) if it.error_code == code::STALE_BROKER_EPOCH => {
                let registered = self.timeline.latest().brokers.get(&broker.id);
                if registered.map(|it| it.epoch) > broker.epoch {
                    self.stop_broker(index, true);
                }
            }
            // The protocol does not tolerate a leader that learns of a smaller ISR before it learns
            // of a higher min ISR. It would acknowledge messages that the ELR lacks.
            Response::AlterPartition(it)
                if broker.metadata_end >= self.timeline.latest().min_isr_end =>
            {
                broker.on_altered(it, &self.settings);
            }
            _ => {}
        }
    }
}
