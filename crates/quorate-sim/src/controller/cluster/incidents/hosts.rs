//! Runs the brokers' processes: starts and stops, the metadata log, heartbeats and replication.

use super::Run;
use crate::clock::{MS, Micros};
use crate::controller::broker::{Outages, Phase, Repair, broker_id};
use crate::controller::cluster::Cluster;
use crate::controller::cluster::network::Caller;
use crate::controller::evidence::Appearance;
use crate::controller::incidents::script::BrokerFault;
use crate::facts::Facts;

/// The time of one sync under [`BrokerFault::SlowDisk`].
const SLOW_SYNC: Micros = 300 * MS;
/// The supervisor kills a broker this many lag timeouts after SIGTERM. That is systemd's default.
const SHUTDOWN_TIMEOUT: u64 = 3;

/// The machine of one broker.
#[derive(Clone, Default)]
pub(super) struct Host {
    pub(super) terminated_at: Micros,
    pub(super) needs_new_disks: bool,
    /// The time of the broker's last Fetch request for the metadata log.
    pub(super) fetched_at: Micros,
    /// The last time at which it advanced in a delta without finishing it, or copied a backlog.
    pub(super) worked_at: Micros,
}

impl Cluster {
    pub(super) fn tick_hosts(&mut self, run: &mut Run, facts: &Facts) {
        let now = self.now;
        let mut has_changed = false;
        for index in 0..self.brokers.len() {
            if self.is_quiet() {
                self.brokers[index].outages = Outages::default();
            }
            self.supervise(run, index);
            if self.brokers[index].phase != Phase::Down {
                self.read_metadata(run, facts, index);
                self.send_heartbeat(facts, index);
            }
            let appearance = self.appearance(run, index);
            has_changed |= run.appearances.set(now, broker_id(index), appearance);
        }
        if has_changed {
            self.wake_controllers(facts);
        }
        let working = (0..self.brokers.len()).filter(|index| {
            let broker = &self.brokers[*index];
            broker.is_serving() && broker.outages.writes <= now
        });
        let working = Vec::from_iter(working);
        // The first Fetch copies the last tick's messages, and the second confirms them.
        for &index in working.iter().chain(&working) {
            self.follow(index);
        }
        for index in working {
            // Kafka adds a follower at its Fetch, before the next message leaves it behind again.
            self.maintain_isrs(facts, index);
            self.lead(index);
            if let Some(request) = self.brokers[index].assign_directories() {
                self.call(facts, Caller::Directories(index), request);
            }
        }
    }

    /// Starts a broker that may run again, and ends one that cannot shut down or needs a repair.
    fn supervise(&mut self, run: &mut Run, index: usize) {
        let now = self.now;
        let broker = &mut self.brokers[index];
        let is_repaired = broker.outages.directory <= now;
        let killed_at = run.hosts[index].terminated_at + SHUTDOWN_TIMEOUT * run.timers().lag;
        match broker.phase {
            // A broker with a hung disk cannot open its logs.
            Phase::Down if broker.outages.process.max(broker.outages.writes) <= now => {
                if let Some(failed) = broker.failed_directory.take_if(|_| is_repaired) {
                    broker.repair_directory(failed, Repair::Remount);
                }
                if std::mem::take(&mut run.hosts[index].needs_new_disks) {
                    broker.failed_directory = None;
                    for directory in broker.directories() {
                        broker.repair_directory(directory, Repair::Replace);
                    }
                }
                broker.start();
                run.timeline.add(now, "broker", format!("broker {} starts", broker.id));
            }
            Phase::ShuttingDown if killed_at <= now => {
                let text = format!("broker {} is killed in its shutdown", broker.id);
                run.timeline.add(now, "broker", text);
                self.stop_broker(index, false);
            }
            Phase::Running if broker.failed_directory.is_some() && is_repaired => {
                let text = format!("restarts broker {} with a repaired disk", broker.id);
                run.timeline.add(now, "operator", text);
                // Nobody has asked `can-stop`.
                run.faults.latest = Some(now);
                self.terminate(run, index, now);
            }
            _ => {}
        }
    }

    fn read_metadata(&mut self, run: &mut Run, facts: &Facts, index: usize) {
        let now = self.now;
        let broker = &mut self.brokers[index];
        let host = &mut run.hosts[index];
        let is_connected = broker.outages.controller <= now;
        if is_connected {
            host.fetched_at = now;
        }
        let source = facts.leader().filter(|_| is_connected && broker.outages.metadata <= now);
        let end = source.map_or(broker.metadata_end, |node| facts.nodes[node].high_watermark);
        let sync_time = if broker.outages.writes > now {
            None
        } else if run.faults.has(index, BrokerFault::SlowDisk, now) {
            Some(SLOW_SYNC)
        } else {
            Some(run.shape.sync_time)
        };
        broker.apply(now, run.shape.timers.tick, sync_time, end, self.timeline.at(end));
        if broker.is_working() && sync_time.is_some() {
            host.worked_at = now;
        }
    }

    fn appearance(&self, run: &Run, index: usize) -> Appearance {
        let broker = &self.brokers[index];
        if run.faults.has(index, BrokerFault::FalseRefusal, self.now) {
            Appearance::Refusing
        } else if self.now < broker.outages.controller {
            Appearance::Silent
        } else if broker.phase == Phase::Down {
            Appearance::Refusing
        } else {
            Appearance::Alive
        }
    }
}
