//! Partitions with sizes and write rates, and directories that fill, fail and share volumes.
//!
//! A planned move copies at the throttled rate, and takes its bytes from the free space. All other
//! replicas bring their own space, so only moves and other programs can fill a volume.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_controller::{Hooks, Inquiry};
use quorate_wire::Uuid;
use quorate_wire::message::{
    ClusterHealth, DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};

use super::Cluster;
use crate::checkers::ensure;
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{Broker, broker_index};
use crate::controller::checkers::moves::NAME;
use crate::controller::model::{Model, NO_LEADER, PartitionKey};
use crate::counters::Extra;
use crate::random::Random;

/// The rate of all plans, in bytes per second.
const RATE: u64 = 4096;
/// The bytes of other topics in each directory. Five percent of them last for five seconds of
/// another program's writes.
const BALLAST: u64 = 200_000;
const FOREIGN_RATE: u64 = 2000;

enum Event {
    Inquiry(Box<Inquiry>),
    Health(Box<ClusterHealth>),
}

struct Data {
    created: Micros,
    initial: u64,
    writes: u64,
    /// The last time at which no in-sync broker could report it.
    hidden_at: Micros,
}

impl Data {
    /// The writes, if the controller has had time to measure them.
    fn measurable_writes(&self, now: Micros) -> u64 {
        if self.hidden_at + 4 * SECOND < now { self.writes } else { 0 }
    }
}

struct Volume {
    free: u64,
    /// The time from which another program fills it.
    filled_from: Micros,
}

/// A replica that a planned move has created.
struct NewReplica {
    volume: Uuid,
    bytes: u64,
    is_complete: bool,
}

pub(super) struct Disks {
    events: (Sender<Event>, Receiver<Event>),
    now: Micros,
    /// Whether each broker's directories are on one volume.
    is_shared: bool,
    is_busy: bool,
    data: BTreeMap<PartitionKey, Data>,
    volumes: BTreeMap<(i32, Uuid), Volume>,
    copies: BTreeMap<(i32, PartitionKey), NewReplica>,
    alarms: BTreeSet<String>,
    /// The last time at which the plan advanced or gave a reason, and its ended moves.
    explained: (Micros, i32),
}

impl Disks {
    pub(super) fn new(random: &mut Random) -> Disks {
        let (data, volumes, copies, alarms) = Default::default();
        Disks {
            events: channel(),
            now: 0,
            is_shared: random.percent(25),
            is_busy: random.percent(40),
            data,
            volumes,
            copies,
            alarms,
            explained: (0, 0),
        }
    }

    pub(super) fn attach(&self, hooks: &mut Hooks) {
        let [inquiries, reports] = [self.events.0.clone(), self.events.0.clone()];
        hooks.disk_reader =
            Some(Box::new(move |it| drop(inquiries.send(Event::Inquiry(Box::new(it))))));
        hooks.on_overview =
            Some(Box::new(move |it| drop(reports.send(Event::Health(Box::new(it.health))))));
    }

    pub(super) fn is_copying(&self, broker: i32, key: PartitionKey) -> bool {
        self.copies.get(&(broker, key)).is_some_and(|it| !it.is_complete)
    }

    fn size(&self, key: PartitionKey) -> u64 {
        self.data
            .get(&key)
            .map_or(0, |it| it.initial + it.writes * (self.now - it.created) / SECOND)
    }

    fn volume(&self, directory: Uuid) -> Uuid {
        if self.is_shared { Uuid::default() } else { directory }
    }

    fn respond(&self, broker: &mut Broker, model: &Model, inquiry: Inquiry) {
        if !broker.is_serving() {
            return inquiry.finish(Err("connection refused".to_owned()));
        }
        for ((name, index), path) in &inquiry.choices {
            let topics = model.topics.iter().filter(|(_, it)| *it.name == **name);
            broker.choices.extend(
                topics.map(|(id, _)| ((*id, *index), path.parse::<Uuid>().expect("an id"))),
            );
        }
        let mut response = DescribeLogDirsResponse::default();
        for directory in broker.working_directories() {
            let own = broker.replicas.iter().filter(|(_, it)| it.directory == directory);
            let own = own.filter_map(|(key, _)| {
                let copied = self.copies.get(&(broker.id, *key)).filter(|it| !it.is_complete);
                Some((
                    &*model.topics.get(&key.0)?.name,
                    key.1,
                    copied.map_or(self.size(*key), |it| it.bytes),
                ))
            });
            let mut result = DescribeLogDirsResult::default();
            for (name, index, size) in own.chain([("ballast", 0, BALLAST)]) {
                let (mut topic, mut it) =
                    (DescribeLogDirsTopic::default(), DescribeLogDirsPartition::default());
                (it.partition_index, it.partition_size) = (index, size.cast_signed());
                (topic.name, topic.partitions) = (name.to_owned(), vec![it]);
                result.topics.push(topic);
            }
            (result.log_dir, result.total_bytes) = (directory.to_string(), 1 << 19);
            result.usable_bytes =
                self.volumes[&(broker.id, self.volume(directory))].free.cast_signed();
            response.results.push(result);
        }
        inquiry.finish(Ok((response, true)));
    }

    /// A plan advances or says why not, and it names writes that its rate cannot follow.
    fn check_report(&mut self, model: &Model, health: ClusterHealth) -> Result<(), String> {
        self.alarms.extend(
            health.alarms.into_iter().filter(|it| it.code == "harmful-move").map(|it| it.message),
        );
        let Some(plan) = health.moves else { return Ok(()) };
        let has_reason =
            !plan.problem.is_empty() || plan.waits.iter().any(|it| it.reason != "queued");
        let is_hopeless = plan.moves.iter().filter(|it| it.age_ms > 25_000).any(|it| {
            let mut topics = model.topics.iter().filter(|(_, topic)| *topic.name == *it.topic);
            topics.any(|(id, _)| {
                self.data
                    .get(&(*id, it.partition))
                    .is_some_and(|data| data.measurable_writes(self.now) > RATE)
            })
        });
        let ended = plan.done + plan.skipped;
        if plan.state != "running"
            || has_reason
            || (plan.running > 0 && !is_hopeless)
            || ended != self.explained.1
        {
            self.explained = (self.now, ended);
        }
        ensure(self.now < self.explained.0 + 10 * SECOND, || {
            format!("a plan is stuck without a reason: {plan:?}")
        })
    }
}

impl Cluster {
    pub(super) fn tick_disks(&mut self) {
        let Some(mut disks) = self.disks.take() else { return };
        let (model, created) = (self.timeline.latest().clone(), self.now);
        let elapsed = self.now - std::mem::replace(&mut disks.now, self.now);
        for key in model.partitions.keys() {
            disks.data.entry(*key).or_insert_with(|| Data {
                created,
                hidden_at: created,
                initial: self.random.pick(&[100, 1000, 1000, 5000, 20_000, 60_000]),
                writes: self.random.pick(if disks.is_busy {
                    &[1900, 1900, 1900, 5000]
                } else {
                    &[0, 0, 0, 100]
                }),
            });
        }
        for (key, state) in &model.partitions {
            let is_hidden = |id: &i32| {
                self.may_be_unread(*id)
                    || !self.brokers[broker_index(*id)].replicas.contains_key(key)
            };
            if !state.isr.is_empty() && state.isr.iter().all(is_hidden) {
                disks.data.entry(*key).and_modify(|data| data.hidden_at = self.now);
            }
        }
        for index in 0..self.brokers.len() {
            self.update_volumes(&mut disks, index, elapsed);
            let result = self.copy(&mut disks, index, &model, elapsed);
            self.verify(NAME, result);
        }
        while let Ok(event) = disks.events.1.try_recv() {
            match event {
                Event::Inquiry(inquiry) if self.is_unreadable(inquiry.broker_id) => {
                    inquiry.finish(Err("authentication failed".to_owned()))
                }
                Event::Inquiry(it) => {
                    disks.respond(&mut self.brokers[broker_index(it.broker_id)], &model, *it)
                }
                Event::Health(it) => {
                    if it.moves.iter().flat_map(|it| &it.waits).any(|it| it.reason == "disk") {
                        self.count(Extra::HeldForSpace);
                    }
                    let result = disks.check_report(&model, *it);
                    self.verify(NAME, result);
                }
            }
        }
        self.disks = Some(disks);
    }

    fn is_unreadable(&self, broker: i32) -> bool {
        self.receivers.as_ref().is_some_and(|receivers| receivers.is_unreadable(broker, self.now))
    }

    fn may_be_unread(&self, broker: i32) -> bool {
        self.receivers.as_ref().is_some_and(|receivers| receivers.may_be_unread(broker, self.now))
    }

    fn update_volumes(&mut self, disks: &mut Disks, index: usize, elapsed: Micros) {
        let (is_quiet, broker) = (self.is_quiet(), &self.brokers[index]);
        let sharing = if disks.is_shared { self.settings.directories as u64 } else { 1 };
        for id in BTreeSet::from_iter(broker.directories().into_iter().map(|it| disks.volume(it))) {
            let volume = disks.volumes.entry((broker.id, id)).or_insert_with(|| Volume {
                free: self.random.pick(&[1000, 60_000, 120_000, 900_000, 900_000])
                    + (sharing - 1) * BALLAST / 9,
                filled_from: self.random.pick(&[0, 10 * SECOND, Micros::MAX, Micros::MAX]),
            });
            let deleted = disks.copies.extract_if(.., |(owner, key), it| {
                (*owner, it.volume) == (broker.id, id) && !broker.replicas.contains_key(key)
            });
            volume.free += deleted.map(|(_, it)| it.bytes).sum::<u64>();
            if is_quiet {
                volume.free = 1 << 40;
            } else if volume.filled_from <= self.now && broker.is_serving() {
                // It takes most of the space at once while a move runs, and the rest slowly.
                if disks.copies.iter().any(|((owner, _), it)| {
                    (*owner, it.volume) == (broker.id, id) && !it.is_complete
                }) {
                    volume.free = volume.free.min(5 * (RATE + FOREIGN_RATE));
                }
                volume.free = volume.free.saturating_sub(FOREIGN_RATE * elapsed / SECOND);
            }
        }
    }

    /// Advances a broker's planned moves, which share its rate.
    fn copy(
        &mut self,
        disks: &mut Disks,
        index: usize,
        model: &Model,
        elapsed: Micros,
    ) -> Result<(), String> {
        let (broker, mut keys, mut has_started) = (&self.brokers[index], Vec::new(), false);
        let id = broker.id;
        for (key, replica) in &broker.replicas {
            let Some(state) = model.partitions.get(key).filter(|it| it.replicas.contains(&id))
            else {
                continue;
            };
            let is_clients = || {
                self.admin
                    .reassignments
                    .iter()
                    .any(|it| *it.0 == *model.topics[&key.0].name && it.1 == key.1)
            };
            if !state.adding.contains(&id)
                || state.isr.contains(&id)
                || !model.moves.contains_key(key)
                || is_clients()
                || self.is_quiet()
            {
                disks.copies.entry((id, *key)).and_modify(|it| it.is_complete = true);
                continue;
            }
            let volume = disks.volume(replica.directory);
            let copy = disks.copies.entry((id, *key)).or_insert_with(|| {
                has_started = true;
                NewReplica { volume, bytes: 0, is_complete: false }
            });
            if !copy.is_complete
                && !replica.is_offline
                && state.leader != NO_LEADER
                && broker.is_active(model)
            {
                keys.push(*key);
            }
        }
        if has_started {
            self.count(Extra::CopyStarted);
        }
        for key in &keys {
            let (size, name) =
                (disks.size(*key), format!(" {}-{} ", model.topics[&key.0].name, key.1));
            let copy = disks.copies.get_mut(&(id, *key)).expect("it was just visited");
            let bytes = (RATE * elapsed / SECOND / keys.len() as u64).min(size - copy.bytes);
            let free = &mut disks.volumes.get_mut(&(id, copy.volume)).expect("volumes stay").free;
            let has_alarm = disks.alarms.iter().any(|alarm| alarm.contains(&name));
            ensure(bytes <= *free || has_alarm || self.may_be_unread(id), || {
                format!("the move of{name}fills a directory of broker {id}")
            })?;
            copy.bytes += bytes.min(*free);
            (copy.is_complete, *free) = (copy.bytes == size, free.saturating_sub(bytes));
        }
        Ok(())
    }

    /// Checks that the writes to a starting move and to its receivers' other ones fit into the rate.
    pub(super) fn check_writes(
        &self,
        key: PartitionKey,
        before: &Model,
        after: &Model,
    ) -> Result<(), String> {
        let (Some(disks), Some([_, to])) = (&self.disks, before.moves.get(&key)) else {
            return Ok(());
        };
        let is_clients = self
            .admin
            .reassignments
            .iter()
            .any(|it| *it.0 == *before.topics[&key.0].name && it.1 == key.1);
        let starts = |id: &&i32| {
            !is_clients
                && !before.partitions[&key].replicas.contains(id)
                && after.partitions[&key].adding.contains(id)
        };
        let writes = |key: &PartitionKey| {
            disks.data.get(key).map_or(0, |data| data.measurable_writes(self.now))
        };
        to.iter().filter(starts).try_for_each(|id| {
            let others = before.partitions.iter().filter(|(key, it)| {
                it.adding.contains(id) && it.leader != NO_LEADER && disks.is_copying(*id, **key)
            });
            let others: u64 = others.map(|(key, _)| writes(key)).sum();
            ensure(
                others == 0 || writes(&key) == 0 || others + writes(&key) < RATE * 9 / 10,
                || format!("with {key:?}, the writes to broker {id}'s moves use up the rate"),
            )
        })
    }
}
