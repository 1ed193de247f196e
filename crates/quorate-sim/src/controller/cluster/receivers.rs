//! Brokers that the controller cannot read, or that are stalled, and the check that moves avoid them.

use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_controller::{Hooks, Inquiry};
use quorate_wire::message::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use super::Cluster;
use crate::checkers::ensure;
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{Broker, broker_id, broker_index};
use crate::controller::model::{Model, PartitionKey};
use crate::controller::plans::PLAN;
use crate::counters::Extra;
use crate::random::Random;

/// The time in which a controller that reads a broker every second notices a failure.
const NOTICED: Micros = 3 * SECOND;
/// The longest pause before it reads a failing broker again, and two readings for the write rates.
const RECOVERY: Micros = 14 * SECOND;

#[derive(Clone, Default)]
struct Faults {
    unreadable: Range<Micros>,
    stalled_until: Micros,
    /// The commit time of the first record that the stall keeps it from applying.
    behind_since: Option<Micros>,
}

pub(super) struct Receivers {
    /// Whether the controllers log in to the brokers, so that a wrong password affects all.
    has_client_file: bool,
    /// Present if the controllers can read the brokers, but the run has no model of their disks.
    inquiries: Option<(Sender<Inquiry>, Receiver<Inquiry>)>,
    /// The percentage of operations that are such faults.
    pub(super) percent: u64,
    faults: Vec<Faults>,
}

impl Receivers {
    /// Without a model of the disks, the brokers are all empty, or never readable. The latter stops
    /// all healing, and leaves only the clients' plans by counts.
    pub(super) fn new(brokers: usize, has_disks: bool, random: &mut Random) -> Receivers {
        let has_client_file = random.percent(70);
        let is_readable = has_disks || has_client_file;
        let unreadable = 0..if is_readable { 0 } else { Micros::MAX - RECOVERY };
        Receivers {
            has_client_file,
            inquiries: (is_readable && !has_disks).then(channel),
            percent: random.pick(&[0, 2, 5]),
            faults: vec![Faults { unreadable, ..Faults::default() }; brokers],
        }
    }

    pub(super) fn attach(&self, hooks: &mut Hooks) {
        if let Some((sender, _)) = &self.inquiries {
            let sender = sender.clone();
            hooks.disk_reader = Some(Box::new(move |inquiry| drop(sender.send(inquiry))));
        }
    }

    pub(super) fn is_unreadable(&self, broker: i32, now: Micros) -> bool {
        self.faults[broker_index(broker)].unreadable.contains(&now)
    }

    /// Whether the controller may lack a broker's figures. A plan by counts then runs without them.
    pub(super) fn may_be_unread(&self, broker: i32, now: Micros) -> bool {
        let unreadable = &self.faults[broker_index(broker)].unreadable;
        !unreadable.is_empty() && now < unreadable.end + RECOVERY
    }

    pub(super) fn on_commit(&mut self, now: Micros) {
        for faults in &mut self.faults {
            if now < faults.stalled_until {
                faults.behind_since.get_or_insert(now);
            }
        }
    }
}

/// Describes a broker whose replicas are all empty, and whose directories have space for anything.
fn describe_empty(broker: &Broker, model: &Model) -> DescribeLogDirsResponse {
    let mut response = DescribeLogDirsResponse::default();
    for directory in broker.working_directories() {
        let mut result = DescribeLogDirsResult {
            log_dir: directory.to_string(),
            total_bytes: 1 << 40,
            usable_bytes: 1 << 40,
            ..Default::default()
        };
        for (key, _) in broker.replicas.iter().filter(|(_, own)| own.directory == directory) {
            let Some(known) = model.topics.get(&key.0) else { continue };
            let partition =
                DescribeLogDirsPartition { partition_index: key.1, ..Default::default() };
            let topic = DescribeLogDirsTopic {
                name: known.name.to_string(),
                partitions: vec![partition],
                ..Default::default()
            };
            result.topics.push(topic);
        }
        response.results.push(result);
    }
    response
}

impl Cluster {
    /// Responds to the controllers' inquiries, in a run without a model of the disks.
    pub(super) fn tick_receivers(&self) {
        let inquiries = self.receivers.iter().flat_map(|receivers| &receivers.inquiries);
        for inquiry in inquiries.flat_map(|(_, receiver)| receiver.try_iter()) {
            let broker = &self.brokers[broker_index(inquiry.broker_id)];
            inquiry.finish(if broker.is_serving() {
                Ok((describe_empty(broker, self.timeline.latest()), true))
            } else {
                Err("connection refused".to_owned())
            });
        }
    }

    /// Stalls a broker or makes it unreadable. A wrong password makes all brokers unreadable.
    pub(super) fn disturb_receiver(&mut self, index: usize, random: &mut Random) {
        let now = self.now;
        let until = (now + random.within(5, 25) * SECOND).min(self.quiet_at);
        let receivers = self.receivers.as_mut().expect("the scenario has plans");
        let fault = if self.disks.is_none() || random.percent(50) {
            let faults = &mut receivers.faults[index];
            if faults.stalled_until <= now {
                faults.behind_since = None;
            }
            faults.stalled_until = faults.stalled_until.max(until);
            self.brokers[index].outages.metadata = faults.stalled_until;
            "is stalled"
        } else {
            let is_password = receivers.has_client_file && random.percent(40);
            let victims = if is_password { 0..receivers.faults.len() } else { index..index + 1 };
            for faults in &mut receivers.faults[victims] {
                let old = &faults.unreadable;
                let start = if old.contains(&now) { old.start } else { now };
                faults.unreadable = start..until.max(old.end);
            }
            if is_password { "and all others are unreadable" } else { "is unreadable" }
        };
        self.note(0, || format!("broker {} {fault} until {until} us", broker_id(index)));
    }

    /// Checks the receivers of a planned move that starts.
    pub(super) fn check_receivers(
        &mut self,
        key: PartitionKey,
        before: &Model,
        after: &Model,
    ) -> Result<(), String> {
        let Some(receivers) = &self.receivers else { return Ok(()) };
        let topic = &before.topics[&key.0].name;
        let mut reassignments = self.admin.reassignments.iter();
        let is_clients = reassignments.any(|own| *own.0 == **topic && own.1 == key.1);
        if is_clients || !before.moves.contains_key(&key) {
            return Ok(());
        }
        let heals = before.plan_configs.get(PLAN).is_some_and(|text| text.contains("kind=heal"));
        let now = self.now;
        // Only calm controllers commit a record soon after they have decided on it.
        let is_calm = self.disks.is_some();
        let stall_limit = self.settings.replica_lag + NOTICED;
        let is_stalled = |faults: &Faults| {
            let is_long = faults.behind_since.is_some_and(|since| since + stall_limit < now);
            is_calm && is_long && now < faults.stalled_until
        };
        let is_unreadable = |faults: &Faults| {
            faults.unreadable.contains(&now) && faults.unreadable.start + NOTICED < now
        };
        let old = &before.partitions[&key].replicas;
        let new =
            Vec::from_iter(after.partitions[&key].adding.iter().filter(|id| !old.contains(id)));
        for id in &new {
            let faults = &receivers.faults[broker_index(**id)];
            ensure(!is_stalled(faults), || format!("{key:?} moves to the stalled broker {id}"))?;
            ensure(!(heals && is_unreadable(faults)), || {
                format!("healing moves {key:?} to the unreadable broker {id}")
            })?;
        }
        let has_avoided = |faults: &Faults| is_stalled(faults) || (heals && is_unreadable(faults));
        if is_calm && !new.is_empty() && receivers.faults.iter().any(has_avoided) {
            self.count(Extra::ReceiverAvoided);
        }
        Ok(())
    }
}
