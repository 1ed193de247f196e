//! A load generator for Quorate and Java controllers: simulated brokers and admin clients on real
//! sockets. It tracks what it has asked for, and [`Load::verify`] compares that with the log.

mod churn;
mod observer;
mod watch;
mod work;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::builder::RangedU64ValueParser;
use quorate_admin::{Connector, Endpoint, block_on, create_snapshot};
use quorate_rpc::create_snapshot::SnapshotOutcome::UnderWay;
use quorate_testkit::client::{self, Client};
use quorate_testkit::logs::{self, Log, Snapshot, decode};
use quorate_testkit::{FakeBroker, NodeSpec, ProcessCluster, TIMEOUT, Task, wait_for};
use quorate_wire::metadata::MetadataRecord;

use self::observer::{Fetched, Observer};
pub use self::watch::Commits;
pub(crate) use self::watch::Watch;
use self::work::Topic;
use crate::interop::history::Image;
use crate::size::raise_file_limit;

/// The id of the first simulated broker. The others follow it.
pub const FIRST_BROKER: i32 = 11;
/// The replica id with which the verification fetches.
const VERIFIER: i32 = 10;
/// The pause between the heartbeats that measure how long another broker has to wait.
const PROBE_PAUSE: Duration = Duration::from_millis(2);

/// Parses a number of partitions, topics or brokers.
pub fn count(least: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least..=100_000_000)
}

/// Running controllers and their simulated brokers.
pub struct Load {
    pub cluster: ProcessCluster,
    client: Client,
    brokers: BTreeMap<i32, FakeBroker>,
    /// The advertised listeners. The probes of Quorate controllers wait in their backlogs.
    listeners: BTreeMap<i32, TcpListener>,
    /// For each broker that fetches: its task, and the end of the fetched records.
    fetchers: BTreeMap<i32, (Option<Task>, Arc<AtomicI64>)>,
    observer: Observer,
    image: Image,
    /// The high watermark right after the latest work was acknowledged.
    committed: i64,
    /// The end of the last replayed batch that changes a partition.
    last_change: i64,
    /// The number of topic names used so far.
    names: usize,
    // The expected state.
    epoch: i32,
    /// The oldest comes first.
    topics: Vec<Topic>,
    acls: usize,
    absent: Option<i32>,
}

/// The fencing or the controlled shutdown of a broker.
pub struct Departure {
    /// The time until the controller confirmed the request.
    pub confirmed: Duration,
    /// The time until the broker was also in no ISR.
    pub elapsed: Duration,
    /// The longest that another broker waited for a heartbeat response meanwhile.
    pub longest_wait: Duration,
    /// The number of partitions whose ISR shrank.
    pub partitions: usize,
}

impl Load {
    /// Starts new controllers, and registers brokers that send heartbeats but do not fetch.
    pub fn start(
        binary: &Path,
        dir: &Path,
        controllers: &[NodeSpec],
        brokers: usize,
    ) -> Result<Load> {
        // Formatting with Quorate gives Java the same features, and saves the start of a JVM.
        let quorate = vec![NodeSpec::quorate(); controllers.len()];
        let mut cluster = ProcessCluster::builder(binary, dir).controllers(quorate).format()?;
        (1..).zip(controllers).try_for_each(|(id, spec)| cluster.replace(id, spec.clone()))?;
        // A broker has a listener and three connections.
        raise_file_limit()?;
        cluster.start_controllers()?;
        let epoch = cluster.wait_for_leader(0)?.epoch;
        let client = Client::new(&cluster);
        let mut load = Load {
            observer: Observer::new(client.fork(), VERIFIER),
            cluster,
            client,
            brokers: BTreeMap::new(),
            listeners: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            image: Image::default(),
            committed: 0,
            last_change: 0,
            names: 0,
            epoch,
            topics: Vec::new(),
            acls: 0,
            absent: None,
        };
        for id in (FIRST_BROKER..).take(brokers) {
            load.add_broker(id)?;
        }
        // Controllers that start together may need several elections.
        load.epoch = load.cluster.wait_for_voters()?.epoch;
        Ok(load)
    }

    /// Registers and unfences a new broker.
    pub(crate) fn add_broker(&mut self, id: i32) -> Result<()> {
        self.register(id, -1)?;
        self.broker(id)?.join()
    }

    pub fn leader(&mut self) -> Result<i32> {
        Ok(self.cluster.wait_for_leader(0)?.leader)
    }

    /// Makes every broker fetch the log, and waits until all have caught up.
    pub fn start_fetching(&mut self) -> Result<()> {
        for &id in self.brokers.keys() {
            self.fetchers
                .entry(id)
                .or_insert_with(|| Observer::new(self.client.fork(), id).follow());
        }
        self.mark_committed()?;
        self.wait_for_brokers()
    }

    /// Waits until every broker has fetched the records of the latest work.
    pub fn wait_for_brokers(&mut self) -> Result<()> {
        let start = Instant::now();
        for (id, broker) in &mut self.brokers {
            let (fetches, offset) = self.fetchers.get_mut(id).context("a broker does not fetch")?;
            while offset.load(Relaxed) < self.committed {
                Task::check(broker.heartbeats())?;
                Task::check(fetches)?;
                ensure!(start.elapsed() < TIMEOUT, "broker {id} does not catch up");
                client::back_off(start);
            }
        }
        Ok(())
    }

    /// Has a broker fenced or shut down at its own request, and verifies the result.
    pub fn remove_broker(&mut self, id: i32, shut_down: bool) -> Result<Departure> {
        self.replay()?;
        let isrs = self.image.isrs_with(id);
        let before = self.cluster.wait_for_leader(0)?;
        let mut leader = self.cluster.probe(before.leader)?;
        leader.describe()?;
        self.silence(id)?;
        let (heartbeats, start) = (self.heartbeats_beside(id)?, Instant::now());
        let confirmed = self.broker(id)?.leave(shut_down)?;
        // The confirmation of a large removal precedes the changes of the followers' ISRs.
        // The first poll stands for the time of the confirmation.
        let ((sender, watermarks), mut first) = (channel(), Some(confirmed));
        let poll = Task::repeat(Duration::ZERO, move || {
            if let Ok(Some(now)) = leader.describe() {
                sender.send((first.unwrap_or(start.elapsed()), now.high_watermark))?;
            }
            first = None;
            client::back_off(start);
            Ok(())
        });
        let longest_wait = self.wait_for_removal(id, isrs, before.high_watermark, heartbeats)?;
        let elapsed = wait_for("the high watermark", TIMEOUT, || {
            Ok(watermarks.try_iter().find(|(_, end)| *end >= self.last_change).map(|it| it.0))
        })?;
        Task::stop_all([poll])?;
        Ok(Departure { confirmed, elapsed, longest_wait, partitions: self.verify()? })
    }

    /// Closes all sockets of a broker that does not fetch, like SIGKILL, and verifies the fencing.
    /// Also returns the longest that another broker waited for a heartbeat response meanwhile.
    pub fn kill_broker(&mut self, id: i32) -> Result<(Commits, Duration)> {
        self.verify()?;
        let isrs = self.image.isrs_with(id);
        let watch = Watch::start(&mut self.cluster)?;
        let before = self.cluster.wait_for_leader(0)?.high_watermark;
        let (heartbeats, start) = (self.heartbeats_beside(id)?, Instant::now());
        self.silence(id)?;
        drop((self.brokers.remove(&id), self.listeners.remove(&id)));
        let longest_wait = self.wait_for_removal(id, isrs, before, heartbeats)?;
        let commits = watch.finish(&mut self.cluster, start)?;
        self.verify().map(|_| (commits, longest_wait))
    }

    /// Stops a broker's heartbeats, waits until its session has expired, and verifies the fencing.
    /// Returns the longest response time of its heartbeats.
    pub(crate) fn expire_broker(&mut self, id: i32) -> Result<Duration> {
        self.catch_up()?;
        let slowest = self.silence(id)?;
        self.absent = Some(id);
        wait_for(&format!("broker {id} to be fenced and in no ISR"), TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            let image = self.catch_up()?;
            Ok((image.broker(id)?.fenced && image.isrs_with(id) == 0).then_some(()))
        })?;
        self.verify().map(|_| slowest)
    }

    /// Has another broker send frequent heartbeats.
    fn heartbeats_beside(&self, id: i32) -> Result<Task> {
        let (_, other) = self.brokers.iter().find(|it| *it.0 != id).context("no other broker")?;
        Ok(other.send_heartbeats(PROBE_PAUSE))
    }

    /// Waits until a removal that began at `offset` has taken the broker out of its `isrs` ISRs.
    /// Returns the longest wait of the `heartbeats`.
    fn wait_for_removal(
        &mut self,
        id: i32,
        isrs: usize,
        offset: i64,
        heartbeats: Task,
    ) -> Result<Duration> {
        // Reading the log would take CPU time from the controller, so the log must first be still.
        wait_for("the changes of the ISRs", TIMEOUT, || {
            let before = self.committed;
            thread::sleep(Duration::from_millis(50));
            self.mark_committed()?;
            let records = usize::try_from(self.committed - offset)?;
            Ok((self.committed == before && records > isrs).then_some(()))
        })?;
        let longest_wait = Task::stop_all([heartbeats])?;
        self.absent = Some(id);
        wait_for(&format!("broker {id} to leave all ISRs"), TIMEOUT, || {
            Ok((self.catch_up()?.isrs_with(id) == 0).then_some(longest_wait))
        })
    }

    /// Unfences a broker. It stays out of the ISRs until [`Load::expand_isrs`].
    pub fn unfence(&mut self, id: i32) -> Result<()> {
        self.broker(id)?.join()?;
        self.mark_committed()
    }

    /// Returns the size of a controller's log directory.
    pub fn disk_mib(&self, id: i32) -> Result<f64> {
        let files = logs::files(&self.cluster.node(id)?.log_dir())?;
        let bytes: u64 = files.iter().map(|file| file.size).sum();
        Ok(bytes as f64 / f64::from(1 << 20))
    }

    /// Stops a broker's heartbeats, like a crash. Returns their longest response time.
    fn silence(&mut self, id: i32) -> Result<Duration> {
        Task::stop_all(self.broker(id)?.heartbeats().take())
    }

    /// Replays the log as it was when the latest work was acknowledged. Fails on missing work, an
    /// unplanned election or a fenced live broker. Returns the number of ISRs that lack a broker.
    pub fn verify(&mut self) -> Result<usize> {
        self.replay()?;
        self.brokers.values_mut().map(FakeBroker::heartbeats).try_for_each(Task::check)?;
        self.fetchers.values_mut().try_for_each(|(task, _)| Task::check(task))?;
        self.check_epoch()?;
        let acls = self.image.acls;
        ensure!(acls == self.acls, "the log has {acls} ACLs, expected {}", self.acls);
        self.image.take_fencings(self.absent)?;
        self.image.check_partitions(self.topics.iter().map(|(_, size)| size).sum(), self.absent)
    }

    /// Replays all that is committed now, and fails on a fenced live broker.
    pub(crate) fn catch_up(&mut self) -> Result<&Image> {
        self.mark_committed()?;
        self.replay()?;
        self.image.take_fencings(self.absent).map(|()| &self.image)
    }

    /// Verifies the state that a new broker would get: the latest snapshot and the log after it.
    pub fn verify_from_start(&mut self) -> Result<()> {
        (self.observer, self.image) =
            (Observer::new(self.client.fork(), VERIFIER), Image::default());
        self.replay()?;
        // These were checked when they were new.
        self.image.fencings.clear();
        self.verify().map(drop)
    }

    fn replay(&mut self) -> Result<()> {
        let Load { observer, image, committed, last_change, .. } = self;
        let mut progress = (observer.offset, Instant::now());
        while observer.offset < *committed {
            observer.poll(*committed, &mut |fetched| match fetched {
                Fetched::Snapshot => {
                    image.fencings = std::mem::take(image).fencings;
                    // The snapshot may cover changes.
                    *last_change = *committed;
                    Ok(())
                }
                Fetched::Batch(batch) => {
                    for (offset, (record, _)) in (batch.base_offset()..).zip(decode(&batch)?) {
                        if matches!(record, MetadataRecord::PartitionChange(_)) {
                            *last_change = batch.end_offset();
                        }
                        image.replay(offset, record)?;
                    }
                    Ok(())
                }
            })?;
            if observer.offset > progress.0 {
                progress = (observer.offset, Instant::now());
            }
            ensure!(progress.1.elapsed() < TIMEOUT, "cannot fetch offset {}", observer.offset);
        }
        Ok(())
    }

    /// Fails if there was an election since the start or the last [`Load::first_write`].
    pub(crate) fn check_epoch(&mut self) -> Result<()> {
        let (before, now) = (self.epoch, self.cluster.wait_for_leader(0)?.epoch);
        ensure!(now == before, "an election moved the epoch from {before} to {now}");
        Ok(())
    }

    /// Waits until replay, snapshots and compilation leave the controllers below a fifth of a core.
    pub fn settle(&mut self) -> Result<()> {
        let cpu = |cluster: &ProcessCluster| -> Result<f64> {
            cluster.running().into_iter().map(|id| Ok(cluster.usage(id)?.cpu_seconds)).sum()
        };
        wait_for("the controllers to become idle", TIMEOUT, || {
            let before = cpu(&self.cluster)?;
            thread::sleep(Duration::from_millis(250));
            Ok((cpu(&self.cluster)? - before < 0.05).then_some(()))
        })
    }

    /// Fences a broker as soon as a Quorate controller has begun a requested snapshot.
    pub fn fence_during_snapshot(&mut self, controller: i32, broker: i32) -> Result<()> {
        // Without a new record there would be no new snapshot.
        self.first_write(Instant::now())?;
        self.replay()?;
        let endpoint = Endpoint::new("127.0.0.1", self.cluster.port(controller)?);
        let dir = self.cluster.node(controller)?.log_dir();
        let interval = Duration::from_millis(100);
        let snapshot = thread::spawn(move || {
            block_on(create_snapshot(
                &Connector::plaintext(),
                &endpoint,
                TIMEOUT,
                interval,
                |_, _| {},
            ))
            .map(drop)
        });
        let start = Instant::now();
        let is_part = |file: &logs::File| file.name().ends_with(".part");
        while !snapshot.is_finished() && !logs::files(&dir)?.iter().any(is_part) {
            client::back_off(start);
        }
        self.remove_broker(broker, false)?;
        Ok(snapshot.join().map_err(|_| anyhow!("the snapshot request panicked"))??)
    }

    /// Has a Quorate controller write a snapshot that goes beyond the leader's current log end.
    pub fn snapshot(&mut self, id: i32) -> Result<Snapshot> {
        let cluster = &mut self.cluster;
        let end = cluster.wait_for_leader(0)?.log_ends.into_iter().max().context("no voters")?;
        wait_for("all voters to fetch another record", TIMEOUT, || {
            Ok(cluster.describe()?.filter(|now| now.log_ends.iter().all(|&offset| offset > end)))
        })?;
        let endpoint = Endpoint::new("127.0.0.1", cluster.port(id)?);
        let created = wait_for(&format!("a snapshot beyond offset {end}"), TIMEOUT, || {
            let interval = Duration::from_millis(100);
            match block_on(create_snapshot(
                &Connector::plaintext(),
                &endpoint,
                TIMEOUT,
                interval,
                |_, _| {},
            )) {
                // A node writes one snapshot at a time, and may have begun an automatic one.
                Err(error)
                    if error.snapshot_response().is_some_and(|it| it.outcome == UnderWay) =>
                {
                    Ok(None)
                }
                created => Ok(Some(created?.id).filter(|created| created.offset.0 > end)),
            }
        })?;
        let snapshots = Log::open(&cluster.node(id)?.log_dir())?.snapshots;
        snapshots.into_iter().find(|it| it.id == created).context("the snapshot has no file")
    }

    /// Stops the brokers, then the controllers. Returns the longest response time of a heartbeat.
    pub fn finish(mut self) -> Result<Duration> {
        Task::stop_all(self.fetchers.values_mut().filter_map(|(task, _)| task.take()))?;
        Task::stop_all(self.brokers.values_mut().filter_map(|it| it.heartbeats().take()))
    }

    /// Runs `work` while a broker sends frequent heartbeats, and returns their longest wait.
    pub(crate) fn longest_wait(
        &mut self,
        work: impl FnOnce(&mut Load) -> Result<()>,
    ) -> Result<Duration> {
        let heartbeats = self.broker(FIRST_BROKER)?.send_heartbeats(Duration::from_millis(10));
        work(self)?;
        Task::stop_all([heartbeats])
    }

    fn register(&mut self, id: i32, previous_epoch: i64) -> Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = ("127.0.0.1", listener.local_addr()?.port());
        let mut client = self.client.fork();
        // A Quorate controller recognizes a broker's connections by Kafka's client id.
        client.id = id.to_string();
        let broker = FakeBroker::register(client, id, address, None, previous_epoch)?;
        self.listeners.insert(id, listener);
        self.brokers.insert(id, broker);
        Ok(())
    }

    pub(crate) fn broker(&mut self, id: i32) -> Result<&mut FakeBroker> {
        self.brokers.get_mut(&id).with_context(|| format!("no broker {id}"))
    }

    fn mark_committed(&mut self) -> Result<()> {
        self.committed = self.cluster.wait_for_leader(0)?.high_watermark;
        Ok(())
    }
}
