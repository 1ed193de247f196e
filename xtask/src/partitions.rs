//! `cargo xtask partitions`: the memory of three controllers that hold a million partitions.

mod files;

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_admin::{Endpoint, block_on, create_snapshot};
use quorate_storage::checkpoint;
use quorate_testkit::{End, FakeBroker, NodeSpec, ProcessCluster, TIMEOUT, wait_for};
use quorate_wire::message::{CreatableTopic, CreateTopicsRequest};

use self::files::Fencings;
use crate::interop::in_work_dir;
use crate::step::step;

const CHECK: &str = "partitions";
const LIMIT_MIB: u64 = 500;
/// The one of the ten brokers that stops sending heartbeats.
const FENCED: u8 = 20;
/// A request may write 10,000 records, one for each partition and each topic.
const PARTITIONS_PER_REQUEST: i32 = 5000;

/// Flags of `cargo xtask partitions`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of partitions, each with three replicas.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(i32).range(1..))]
    count: i32,
    /// The number of partitions in each topic.
    #[arg(long, default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(i32).range(1..=i64::from(PARTITIONS_PER_REQUEST)))]
    per_topic: i32,
}

/// Creates the partitions, fences a broker, takes snapshots and restarts a controller.
pub(crate) fn run(options: &Options) -> Result<String> {
    in_work_dir(CHECK, |binary, dir| measure(options, binary, dir))
}

fn measure(options: &Options, binary: &Path, dir: &Path) -> Result<String> {
    let builder = ProcessCluster::builder(binary, dir);
    let mut cluster = builder.controllers(vec![NodeSpec::quorate(); 3]).format()?;
    cluster.start_controllers()?;
    let first = cluster.wait_for_voters()?;
    let live =
        (11..FENCED).map(|id| FakeBroker::start(&cluster, id)).collect::<Result<Vec<_>>>()?;
    let victim = FakeBroker::start(&cluster, FENCED)?;
    let log_dir = cluster.node(first.leader)?.log_dir();
    let standby = first.leader % 3 + 1;
    let mut run = Run { cluster, epoch: first.epoch, peak_mib: 0 };
    let mut fencings = Fencings::default();

    run.step("create topics", |cluster| create_topics(cluster, options))?;
    let stopped_at = run.cluster.wait_for_leader(0)?.high_watermark;
    let mut slowest = victim.stop()?;
    run.step("fence a broker", |cluster| {
        wait_for("the session to expire", TIMEOUT, || {
            cluster.check()?;
            thread::sleep(Duration::from_millis(500));
            fencings.update(&log_dir)?;
            Ok(fencings.found.first().map(|(id, offset)| format!("broker {id} at offset {offset}")))
        })
    })?;
    let verify = |path: PathBuf| {
        let affected = files::check_snapshot(&path, options.count, FENCED.into())?;
        Ok(format!("{} partitions, {affected} with a smaller ISR", options.count))
    };
    run.step("take snapshots", |cluster| {
        snapshot(cluster, standby)?;
        verify(snapshot(cluster, first.leader)?)
    })?;
    run.step("restart a standby", |cluster| {
        cluster.end(standby, End::Kill)?;
        cluster.start(standby)?;
        verify(snapshot(cluster, standby)?)
    })?;

    for broker in live {
        slowest = slowest.max(broker.stop()?);
    }
    run.cluster.kill_all();
    fencings.update(&log_dir)?;
    for (id, offset) in fencings.found {
        ensure!(
            id == i32::from(FENCED) && offset >= stopped_at,
            "live broker {id} was fenced at offset {offset}"
        );
    }
    Ok(format!(
        "{} partitions with 3 replicas, peak {} MiB resident (limit {LIMIT_MIB}), \
         slowest heartbeat {} ms, no election, no live broker fenced",
        options.count,
        run.peak_mib,
        slowest.as_millis()
    ))
}

struct Run {
    cluster: ProcessCluster,
    epoch: i32,
    peak_mib: u64,
}

impl Run {
    /// Runs a step, then checks the epoch and each controller's peak resident memory (VmHWM).
    fn step(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut ProcessCluster) -> Result<String>,
    ) -> Result<()> {
        step(CHECK, name, || {
            let summary = work(&mut self.cluster)?;
            let epoch = self.cluster.wait_for_voters()?.epoch;
            ensure!(
                epoch == self.epoch,
                "an election moved the epoch from {} to {epoch}",
                self.epoch
            );
            let mut peaks = Vec::new();
            for id in self.cluster.running() {
                let peak = self.cluster.usage(id)?.peak_kib / 1024;
                ensure!(peak < LIMIT_MIB, "controller {id} reached {peak} MiB (limit {LIMIT_MIB})");
                self.peak_mib = self.peak_mib.max(peak);
                peaks.push(peak);
            }
            Ok(format!("{summary}, peaks {peaks:?} MiB"))
        })
    }
}

fn create_topics(cluster: &ProcessCluster, options: &Options) -> Result<String> {
    let admin = cluster.admin().with_timeout(TIMEOUT);
    let firsts: Vec<i32> = (0..options.count).step_by(options.per_topic.try_into()?).collect();
    for firsts in firsts.chunks((PARTITIONS_PER_REQUEST / options.per_topic).try_into()?) {
        let topics = firsts.iter().map(|first| CreatableTopic {
            name: format!("topic-{first}"),
            num_partitions: options.per_topic.min(options.count - first),
            replication_factor: 3,
            ..Default::default()
        });
        let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        for result in block_on(admin.send_to_controller(&request)).context("CreateTopics")?.topics {
            ensure!(result.error_code == 0, "cannot create a topic: {result:?}");
        }
    }
    Ok(format!("{} topics", firsts.len()))
}

/// Has a controller write a snapshot that goes beyond the leader's current log end.
fn snapshot(cluster: &mut ProcessCluster, id: i32) -> Result<PathBuf> {
    let end = cluster.wait_for_leader(0)?.log_ends.into_iter().max().context("no voters")?;
    wait_for("all voters to fetch another record", TIMEOUT, || {
        Ok(cluster.describe()?.filter(|now| now.log_ends.iter().all(|&offset| offset > end)))
    })?;
    let endpoint = Endpoint::new("127.0.0.1", cluster.port(id)?);
    let created = wait_for(&format!("a snapshot beyond offset {end}"), TIMEOUT, || {
        let request = create_snapshot(&endpoint, TIMEOUT, Duration::from_millis(100), |_, _| {});
        Ok(Some(block_on(request)?.id).filter(|created| created.offset.0 > end))
    })?;
    Ok(cluster.node(id)?.log_dir().join(checkpoint::file_name(created)))
}
