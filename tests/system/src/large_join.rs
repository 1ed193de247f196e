//! A node of `examples/counters` joins a cluster with a large state on disk, over a link at twice
//! the write rate. It must catch up with one download, and no node may hold the state in memory.
//! Both voters then create snapshots without an election, and one rebuilds its state from its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_admin::{Connector, Endpoint, block_on, create_snapshot};
use quorate_rpc::create_snapshot::SnapshotOutcome;
use quorate_storage::LOG_DIR;
use quorate_testkit::{
    End, Probe, Process, SlowLink, TIMEOUT, free_port, stdout_of, usage, wait_for,
};

use crate::case::{Case, Stage};
use crate::step::{cargo, succeed, target};

/// Flags of `cargo xtask large-join`.
#[derive(Args, Clone)]
pub(crate) struct Options {
    /// The size of the state. The check needs about fifteen times as much disk space.
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(64..))]
    state_mib: u32,
    /// The rate of the link. Writes have half of it.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1000))]
    link_mib_per_second: u32,
    /// A `counters` binary to test, instead of a release build.
    #[arg(long)]
    binary: Option<PathBuf>,
}

/// Slightly less than a page size of redb, which rounds up to a power of two.
const FILE_BYTES: usize = 1_040_000;
/// The limit on a node's peak resident memory, whatever the size of the state.
const MAX_RESIDENT_MIB: u64 = 160;
/// The guide's limit on the leader's directory, as a multiple of the snapshot.
const MAX_DIRECTORY_FACTOR: usize = 10;

pub(crate) fn case(options: Options) -> Case {
    Case::new("large-join", move |stage| run(stage, &options)).without_binary()
}

fn run(stage: &Stage, options: &Options) -> Result<String> {
    let binary = options.binary.clone().map_or_else(|| build(stage), Ok)?;
    let (state, rate) = ((options.state_mib as usize) << 20, options.link_mib_per_second << 20);
    let (port, second_port) = (free_port()?, free_port()?);
    let link = SlowLink::start(port, rate)?;
    let [listen, slow, second] =
        [port, link.port(), second_port].map(|it| format!("127.0.0.1:{it}"));
    let mut leader =
        Node::start(&binary, stage.dir.join("1"), ["format", &slow], &[&listen, &slow])?;
    let mut files =
        Files { path: stage.dir.join("file"), count: state.div_ceil(FILE_BYTES), puts: 0 };
    stage.step("fill", || {
        (0..files.count).try_for_each(|_| files.put(&mut leader))?;
        let bytes = snapshot(port)?;
        ensure!(bytes >= state as u64, "the snapshot has only {bytes} bytes");
        Ok(format!("a snapshot of {} MiB", bytes >> 20))
    })?;

    let first_epoch = epoch(port)?;
    let addresses: [&str; 3] = [&second, &second, &slow];
    let mut joiner = Node::start(&binary, stage.dir.join("2"), ["join", "2"], &addresses)?;
    joiner.process.send_line(&format!("voter 2 {second}"))?;
    let (started, mut directory) = (Instant::now(), 0);
    let per_put = Duration::from_secs_f64(2.0 * FILE_BYTES as f64 / f64::from(rate));
    let (snapshots, reply, seconds) = thread::scope(|scope| {
        // The default interval is too long to replace the snapshot that is being downloaded.
        let mut snapshots = Vec::new();
        let reply = loop {
            if let Ok(reply) = joiner.replies.try_recv() {
                break reply;
            }
            joiner.sample()?;
            ensure!(link.carried() < 4 * state, "the node does not catch up");
            let is_idle = snapshots.last().is_none_or(thread::ScopedJoinHandle::is_finished);
            if is_idle
                && snapshots.len() < 3
                && link.carried() > (snapshots.len() * 2 + 1) * state / 5
            {
                snapshots.push(scope.spawn(move || snapshot(port)));
            }
            directory = directory.max(size_of(&leader.dir.join("raft").join(LOG_DIR))?);
            let due = per_put * u32::try_from(files.puts - files.count)?;
            thread::sleep(due.saturating_sub(started.elapsed()));
            files.put(&mut leader)?;
        };
        let seconds = started.elapsed().as_secs_f64();
        let count = snapshots.len();
        for snapshot in snapshots {
            snapshot.join().ok().context("the snapshot request panicked")??;
        }
        Ok((count, reply, seconds))
    })?;
    ensure!(reply == "node 2 is a voter", "add_voter: {reply}");
    let (written, carried) = ((files.puts - files.count) * FILE_BYTES, link.carried());
    let write_rate = written as f64 / seconds;
    ensure!(write_rate > 0.45 * f64::from(rate), "the machine wrote only {write_rate:.0} bytes/s");
    ensure!(carried < written + state + state / 8, "{carried} bytes: the download was repeated");
    ensure!(directory < MAX_DIRECTORY_FACTOR * state, "the leader kept {directory} bytes");
    stage.step("compare", || files.compare(&mut joiner))?;
    stage.step("snapshots on both voters", || {
        files.put(&mut leader)?;
        thread::scope(|scope| -> Result<()> {
            for request in [port, second_port].map(|it| scope.spawn(move || snapshot(it))) {
                while !request.is_finished() {
                    files.put(&mut leader)?;
                    thread::sleep(per_put);
                }
                request.join().ok().context("the snapshot request panicked")??;
            }
            Ok(())
        })?;
        ensure!(epoch(port)? == first_epoch, "there was an election after epoch {first_epoch}");
        Ok("no election, and no failed write".to_owned())
    })?;

    let memory = [leader.check_memory("leader")?, joiner.check_memory("joiner")?];
    stage.step("restart without the database", || {
        joiner.process.end(End::Kill)?;
        fs::remove_file(joiner.dir.join("counters.redb"))?;
        let mut restarted = Node::open(&binary, joiner.dir, &addresses)?;
        files.compare(&mut restarted)?;
        restarted.check_memory("joiner")
    })?;
    Ok(format!(
        "state_mib={} seconds={seconds:.0} written_mib={} carried_mib={} snapshots={snapshots} \
         directory_mib={} {}",
        state >> 20,
        written >> 20,
        carried >> 20,
        directory >> 20,
        memory.join(" ")
    ))
}

/// Requests a snapshot from a node, and returns its size.
fn snapshot(port: u16) -> Result<u64> {
    let endpoint = Endpoint::new("127.0.0.1", port);
    wait_for("the end of an automatic snapshot", TIMEOUT * 5, || {
        match block_on(create_snapshot(
            &Connector::plaintext(),
            &endpoint,
            TIMEOUT * 5,
            TIMEOUT / 10,
            |_, _| {},
        )) {
            Ok(created) => Ok(Some(created.bytes)),
            Err(error) => match error.snapshot_response().map(|it| &it.outcome) {
                Some(SnapshotOutcome::UnderWay) => Ok(None),
                _ => Err(error.into()),
            },
        }
    })
}

fn epoch(leader_port: u16) -> Result<i32> {
    Ok(Probe::new(leader_port).describe()?.context("the first node no longer leads")?.epoch)
}

fn build(stage: &Stage) -> Result<PathBuf> {
    stage.step("build", || {
        succeed(cargo().args(["build", "--release", "--locked", "--package", "counters"]))?;
        Ok(String::new())
    })?;
    Ok(target().join("release/counters"))
}

fn size_of(dir: &Path) -> Result<usize> {
    // A file may be deleted after the listing.
    let sizes = dir.read_dir()?.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()));
    Ok(usize::try_from(sizes.sum::<u64>())?)
}

/// A process of `counters node`.
struct Node {
    dir: PathBuf,
    process: Process,
    replies: Receiver<String>,
    /// The most anonymous resident memory in any sample.
    anonymous_kib: u64,
}

impl Node {
    fn start(
        binary: &Path,
        dir: PathBuf,
        [prepare, argument]: [&str; 2],
        addresses: &[&str],
    ) -> Result<Node> {
        stdout_of(Command::new(binary).arg(prepare).arg(&dir).arg(argument))?;
        Node::open(binary, dir, addresses)
    }

    fn open(binary: &Path, dir: PathBuf, addresses: &[&str]) -> Result<Node> {
        let mut command = Command::new(binary);
        command.arg("node").arg(&dir).args(addresses);
        let mut process = Process::start_piped("counters", &mut command, &dir.join("log"))?;
        Ok(Node { replies: process.stdout_lines()?, dir, process, anonymous_kib: 0 })
    }

    fn sample(&mut self) -> Result<usage::Usage> {
        self.process.check()?;
        let usage = usage::of(self.process.id())?;
        self.anonymous_kib = self.anonymous_kib.max(usage.anonymous_kib);
        Ok(usage)
    }

    fn check_memory(&mut self, name: &str) -> Result<String> {
        // The kernel's peak includes the anonymous memory between two samples.
        let peak = self.sample()?.peak_kib >> 10;
        ensure!(peak <= MAX_RESIDENT_MIB, "the {name} had {peak} MiB resident");
        Ok(format!("{name}_anonymous_mib={} {name}_peak_mib={peak}", self.anonymous_kib >> 10))
    }

    /// Sends `put` or `get` for a file.
    fn transfer(&mut self, verb: &str, name: usize, path: &Path) -> Result<()> {
        self.process.send_line(&format!("{verb} {name} {}", path.display()))?;
        let reply = self.replies.recv_timeout(TIMEOUT);
        self.sample()?;
        let reply = reply.with_context(|| format!("{verb} {name}"))?;
        ensure!(reply == format!("{name}: {FILE_BYTES} bytes"), "{verb} {name}: {reply}");
        Ok(())
    }
}

/// The files of the state, which are overwritten in turn.
struct Files {
    path: PathBuf,
    count: usize,
    puts: usize,
}

impl Files {
    fn put(&mut self, node: &mut Node) -> Result<()> {
        fs::write(&self.path, content(self.puts))?;
        node.transfer("put", self.puts % self.count, &self.path)?;
        self.puts += 1;
        Ok(())
    }

    fn compare(&self, node: &mut Node) -> Result<String> {
        for put in self.puts - self.count..self.puts {
            node.transfer("get", put % self.count, &self.path)?;
            ensure!(fs::read(&self.path)? == content(put), "file {} differs", put % self.count);
        }
        Ok(format!("{} files are equal", self.count))
    }
}

fn content(put: usize) -> Vec<u8> {
    (put as u64).to_be_bytes().repeat(FILE_BYTES / 8)
}
