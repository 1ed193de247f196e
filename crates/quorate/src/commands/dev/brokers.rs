//! The brokers of `--brokers`, and the actions on them.

use std::collections::VecDeque;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_admin::Admin;
use quorate_metadata::Metadata;
use quorate_offline::format;
use quorate_server::Config;
use quorate_storage::RealFs;
use rustix::process::Signal;
use serde::Serialize;

use super::cluster::{Cluster, free_ports};
use super::kafka::{self, Kafka};
use super::outage::Outage;
use super::process::{self, Process};
use super::producer::{Producer, RATE, TOPIC, now_ms};
use super::watch::Watch;
use super::{broker, write};
use crate::failure::Failure;

pub(super) const MAX_BROKERS: u8 = 9;
const FIRST_ID: i32 = 11;
/// The events and kills that stay in the status.
pub(super) const RECENT: usize = 3;
/// A producer whose oldest message is younger than this keeps up.
const KEEPS_UP_MS: u64 = 700;
/// The messages after which the JVMs have loaded their classes.
const WARM_UP: u64 = 3 * RATE;

/// The effect of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Start,
    Add,
    Rebalance,
}

/// The first letter of each name is its key.
pub(super) const ACTIONS: [(&str, Action); 4] = [
    ("kill", Action::Kill),
    ("start", Action::Start),
    ("add", Action::Add),
    ("rebalance", Action::Rebalance),
];

/// Real brokers and a producer.
pub(super) struct Brokers {
    kafka: Kafka,
    all: Vec<Broker>,
    /// The replication factor of the internal topics.
    factor: usize,
    producer: Option<Producer>,
    rebalance: Process,
    watch: Watch,
    metadata: Option<Metadata>,
    outages: Vec<Outage>,
    started: Instant,
    /// Whether the producer has kept up since it started.
    is_ready: bool,
    kills: VecDeque<Outage>,
    /// The events that have not been shown yet.
    pub(super) events: Vec<String>,
}

struct Broker {
    id: i32,
    home: PathBuf,
    port: u16,
    process: Process,
    /// The registration of an earlier process, which can still be unfenced.
    old_epoch: Option<i64>,
    /// The registration of this process, once that has been unfenced.
    epoch: Option<i64>,
}

/// The part of each status that concerns the brokers.
#[derive(Serialize)]
pub(super) struct Status {
    /// Whether the cluster serves clients, and the producer keeps up.
    ready: bool,
    pub(super) brokers: Vec<Row>,
    kills: VecDeque<Outage>,
    #[serde(skip)]
    pub(super) progress: String,
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) id: i32,
    pub(super) address: String,
    pub(super) pid: Option<u32>,
    pub(super) state: &'static str,
    pub(super) leaderships: usize,
    pub(super) replicas: usize,
}

impl Brokers {
    /// Configures and formats the brokers. They start once the controllers respond.
    pub(super) fn prepare(
        kafka: Kafka,
        cluster: &Cluster,
        count: usize,
    ) -> Result<Brokers, Failure> {
        let release = &cluster.broker.release;
        if kafka::version(release) > Some(kafka.version) {
            return Err(Failure::new(format!(
                "the cluster in {} needs Kafka {release} or later",
                cluster.dir.display()
            ))
            .next("change KAFKA_HOME, or specify another directory with --dir"));
        }

        let mut brokers = Brokers {
            kafka,
            all: Vec::new(),
            factor: count.min(3),
            producer: None,
            rebalance: Process::new(cluster.dir.join("rebalance.log")),
            watch: Watch::start(
                Admin::new(cluster.nodes.iter().map(|it| it.endpoint.clone())),
                count,
            ),
            metadata: None,
            outages: Vec::new(),
            started: Instant::now(),
            is_ready: false,
            kills: VecDeque::new(),
            events: Vec::new(),
        };
        (0..count).try_for_each(|_| brokers.add(cluster))?;
        Ok(brokers)
    }

    fn add(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let id = self.all.last().map_or(FIRST_ID, |it| it.id + 1);
        let home = home(&cluster.dir, id);
        // The ports of stopped nodes look free.
        let taken =
            Vec::from_iter(self.all.iter().map(|it| it.port).chain(cluster.ports.iter().copied()));
        let stored = fs::read_to_string(home.join("port")).ok().and_then(|it| it.parse().ok());
        let stored = stored.filter(|it| TcpListener::bind((Ipv4Addr::LOCALHOST, *it)).is_ok());
        let mut ports = stored.into_iter().chain(free_ports(taken.len() + 1)?);
        let port = ports.find(|it| !taken.contains(it)).expect("one port more than are taken");
        write(&home.join("port"), &port.to_string())?;
        let process = Process::new(home.join("log"));
        let it = Broker { id, home, port, process, old_epoch: None, epoch: None };
        let text = broker::properties(
            id,
            &it.address(),
            &it.home.join("data"),
            &cluster.addresses(),
            self.factor,
        );
        // The default of 128 MiB would take much of the heap.
        write(&it.config(), &(text + "log.cleaner.dedupe.buffer.size=4194304\n"))?;
        let options = format::Options {
            cluster: cluster.broker.cluster_id.clone(),
            release: Some(cluster.broker.release.clone()),
            ignore_formatted: true,
            ..format::Options::default()
        };
        format::run::<Failure>(&RealFs, &Config::load(&it.config())?, &options, &mut |_| Ok(()))?;
        self.all.push(it);
        Ok(())
    }

    /// Returns the value of `--bootstrap-server`.
    pub(super) fn addresses(&self) -> String {
        Vec::from_iter(self.all.iter().map(Broker::address)).join(",")
    }

    fn start_from(&mut self, index: usize) -> Result<(), Failure> {
        for it in self.all[index..].iter_mut().filter(|it| it.process.pid().is_none()) {
            it.old_epoch = self.metadata.as_ref().and_then(|all| Some(all.broker(it.id)?.epoch()));
            it.process
                .start(self.kafka.command("kafka.Kafka", &it.home)?.arg(it.config()), None)?;
            let pid = it.process.pid().unwrap_or_default();
            self.events.push(format!(
                "starting broker={} address={} pid={pid}",
                it.id,
                it.address()
            ));
        }
        Ok(())
    }

    pub(super) fn act(&mut self, action: Action, cluster: &Cluster) -> Result<(), Failure> {
        let refusal = match action {
            _ if self.producer.is_none() && action != Action::Start => {
                "wait until the brokers have started"
            }
            Action::Start if self.metadata.is_none() => "wait until the controllers have started",
            Action::Start => {
                self.producer.take_if(|it| it.process.pid().is_none());
                return self.start_from(0);
            }
            Action::Kill if !self.is_ready => "wait until the producer is ready",
            Action::Kill => {
                let leads = |id| self.metadata.as_ref().map(|it| it.leader_count(id));
                let running =
                    self.all.iter().enumerate().rev().filter(|(_, it)| it.epoch.is_some());
                if let Some((index, it)) = running.max_by_key(|(_, it)| leads(it.id)) {
                    let start = now_ms();
                    it.process.signal(Signal::KILL);
                    self.measure(index, start);
                    return Ok(());
                }
                "no broker is running"
            }
            Action::Add if self.all.len() == usize::from(MAX_BROKERS) => {
                "nine brokers are the limit"
            }
            Action::Add => {
                return self.add(cluster).and_then(|()| self.start_from(self.all.len() - 1));
            }
            Action::Rebalance if self.rebalance.pid().is_some() => "the rebalance is still running",
            Action::Rebalance
                if self.all.iter().any(|it| it.process.pid().is_some() && it.epoch.is_none()) =>
            {
                "a broker is still starting"
            }
            Action::Rebalance => {
                let mut command = process::quorate()?;
                command.args([
                    "rebalance",
                    "--yes",
                    "--wait",
                    "--bootstrap-controller",
                    &cluster.addresses(),
                ]);
                self.events.push("running `quorate rebalance`".to_owned());
                return self.rebalance.start(&command, None).map(drop);
            }
        };
        self.events.push(refusal.to_owned());
        Ok(())
    }

    fn measure(&mut self, index: usize, start: u64) {
        let (it, longest_wait_ms) = (&mut self.all[index], self.is_ready.then_some(0));
        self.outages.extend(it.epoch.take().map(|broker_epoch| {
            it.old_epoch = Some(broker_epoch);
            Outage { broker_id: it.id, broker_epoch, start, longest_wait_ms, ..Outage::default() }
        }));
    }

    /// Whether a fencing is being timed.
    pub(super) fn awaits_fencing(&self) -> bool {
        self.outages.iter().any(|it| it.fenced_after_ms.is_none())
    }

    /// Takes note of exits, metadata and messages, and starts what is due.
    pub(super) fn poll(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        self.poll_exits()?;
        if let Some((at, metadata)) = self.watch.next() {
            for it in self.outages.iter_mut().filter(|it| it.fenced_after_ms.is_none()) {
                let broker = metadata.broker(it.broker_id);
                let is_fenced =
                    broker.is_none_or(|now| now.is_fenced() || now.epoch() != it.broker_epoch);
                it.fenced_after_ms = is_fenced.then(|| at.saturating_sub(it.start));
            }
            for it in
                self.all.iter_mut().filter(|it| it.process.pid().is_some() && it.epoch.is_none())
            {
                let epoch =
                    metadata.broker(it.id).filter(|now| now.is_active()).map(|now| now.epoch());
                it.epoch = epoch.filter(|_| epoch != it.old_epoch);
            }
            let can_produce = self.all.iter().all(|it| it.epoch.is_some()) && is_in_sync(&metadata);
            if self.metadata.replace(metadata).is_none() {
                self.start_from(0)?;
            } else if can_produce && self.producer.is_none() {
                self.producer =
                    Some(Producer::start(&self.kafka, &cluster.dir, &self.addresses())?);
            }
        }
        for outcome in self.producer.iter_mut().flat_map(Producer::outcomes) {
            self.outages.iter_mut().for_each(|it| it.add(&outcome));
        }
        if !self.is_ready && self.keeps_up() {
            self.is_ready = true;
            self.events.push(format!("ready bootstrap.servers={}", self.addresses()));
        }
        let tally = self.producer.as_ref().map(|it| &it.tally);
        for outage in self.outages.extract_if(.., |it| it.is_over(tally)) {
            self.events.push(outage.to_string());
            self.kills.push_front(outage);
            self.kills.truncate(RECENT);
        }
        Ok(())
    }

    fn poll_exits(&mut self) -> Result<(), Failure> {
        for index in 0..self.all.len() {
            let Broker { id, process, epoch, .. } = &mut self.all[index];
            if !process.has_just_ended() {
                continue;
            } else if self.producer.is_some()
                && process.status.and_then(|it| it.signal()) == Some(Signal::KILL.as_raw())
            {
                self.events.push(format!("broker {id} was killed with SIGKILL"));
                self.measure(index, now_ms());
            } else {
                *epoch = None;
                self.events.push(ending(
                    &format!("broker {id}"),
                    process,
                    self.producer.is_some(),
                )?);
            }
        }
        if let Some(Producer { process, .. }) = &mut self.producer
            && process.has_just_ended()
        {
            self.events.push(ending("the producer", process, std::mem::take(&mut self.is_ready))?);
            self.outages.iter_mut().for_each(|it| it.longest_wait_ms = None);
        }
        if self.rebalance.has_just_ended() {
            let has_failed = self.rebalance.status.is_some_and(|it| !it.success());
            self.events.push(format!(
                "rebalance: {}",
                self.rebalance.last_message(has_failed).unwrap_or_default()
            ));
        }
        Ok(())
    }

    /// Returns the age of the oldest waiting message, while the producer runs.
    fn delay_ms(&self) -> Option<u64> {
        let producer = self
            .producer
            .as_ref()
            .filter(|it| it.process.pid().is_some() && it.tally.acknowledged >= WARM_UP)?;
        Some(now_ms().saturating_sub(producer.tally.settled_until()?))
    }

    fn keeps_up(&self) -> bool {
        self.delay_ms().is_some_and(|it| it < KEEPS_UP_MS)
    }

    pub(super) fn status(&self) -> Status {
        let brokers = self.all.iter().map(|it| {
            let (id, pid, metadata) = (it.id, it.process.pid(), self.metadata.as_ref());
            let state = match metadata.and_then(|all| all.broker(id)) {
                _ if pid.is_none() => "down",
                _ if it.epoch.is_none() => "starting",
                Some(broker) if !broker.is_fenced() => "active",
                _ => "fenced",
            };
            let partitions = metadata.into_iter().flat_map(|all| all.partitions(None));
            let replicas = partitions.filter(|it| it.replicas().contains(&id)).count();
            Row {
                id,
                address: it.address(),
                pid,
                state,
                leaderships: metadata.map_or(0, |all| all.leader_count(id)),
                replicas,
            }
        });
        let seconds = self.started.elapsed().as_secs();
        let progress = match &self.producer {
            None => {
                let (up, all) =
                    (self.all.iter().filter(|it| it.epoch.is_some()).count(), self.all.len());
                format!("starting Kafka: {up} of {all} brokers are up after {seconds} s")
            }
            Some(it) if it.process.pid().is_none() => "the producer is down".to_owned(),
            Some(_) if !self.is_ready => format!("starting the producer, after {seconds} s"),
            Some(Producer { tally, .. }) => {
                let state = match self.delay_ms().filter(|_| !self.keeps_up()) {
                    Some(ms) => format!("WAITING for {:.1} s", ms as f64 / 1e3),
                    None => format!("{RATE} messages/s with acks=all"),
                };
                format!(
                    "producer: {state}, {} acknowledged, {} failed",
                    tally.acknowledged, tally.failed
                )
            }
        };
        Status {
            ready: self.keeps_up(),
            brokers: brokers.collect(),
            kills: self.kills.clone(),
            progress,
        }
    }

    /// Gives the brokers this time to shut down cleanly, for which they need the controllers.
    pub(super) fn stop(mut self, timeout: Duration) {
        self.producer = None;
        process::stop_all(self.all.iter_mut().map(|it| &mut it.process), timeout);
    }
}

impl Broker {
    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn config(&self) -> PathBuf {
        self.home.join("server.properties")
    }
}

/// Counts the brokers of earlier runs. None is dropped, because it can have replicas.
pub(super) fn existing(dir: &Path) -> usize {
    (FIRST_ID..).take(MAX_BROKERS.into()).take_while(|id| home(dir, *id).exists()).count()
}

fn home(dir: &Path, id: i32) -> PathBuf {
    dir.join(format!("broker{id}"))
}

fn is_in_sync(metadata: &Metadata) -> bool {
    metadata.topic_by_name(TOPIC).is_some_and(|topic| {
        metadata.topic_partitions(topic.id()).all(|it| it.isr().len() == it.replicas().len())
    })
}

/// Describes an exit. During the start, it ends the command: a script would wait for ever.
fn ending(name: &str, process: &Process, has_started: bool) -> Result<String, Failure> {
    let text = format!("{name} ended with {}", process.ended.as_deref().unwrap_or_default());
    let step = format!("check KAFKA_HOME; with --dir, the log stays in {}", process.log.display());
    if has_started { Ok(text) } else { Err(Failure::new(text).next(step)) }
}
