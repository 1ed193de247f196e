//! `cargo xtask sqlite`: lints and tests `examples/sqlite`, and operates a cluster of it under load.
//!
//! One client increments a counter in a session, so each reply must be exactly the next number.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, Process, Task, free_ports, usage, wait_for};

use crate::step::{cargo, step, succeed, target};

/// The example is a workspace of its own.
pub(crate) const MANIFEST: &str = "examples/sqlite/Cargo.toml";

/// Only a hang reaches it.
const TIMEOUT: Duration = Duration::from_secs(300);
const NODES: usize = 4;
const WRITE_PAUSE: Duration = Duration::from_millis(10);
/// The size of the run with which the peak memory is compared.
const SMALL_MEGABYTES: u64 = 100;
/// The longer run fills more of the cache of recent batches, which has this size.
const MAX_GROWTH_MIB: u64 = 16;
/// A row of 100,000 bytes that depends on its number `i`.
const FILLER: &str = "printf('%-50000d%50000d', i, i)";

/// Flags of `cargo xtask sqlite`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The size of the database.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(100..))]
    megabytes: u64,
    /// How often each node is killed.
    #[arg(long, default_value_t = 20)]
    kills: u32,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let lint = ["--all-targets", "--", "-D", "warnings"];
    for (action, flags) in [("clippy", &lint[..]), ("test", &[]), ("build", &[])] {
        let mut command = cargo();
        command.args([action, "--quiet", "--locked", "--manifest-path", MANIFEST, "--target-dir"]);
        command.arg(target().join("sqlite")).args(flags);
        step("sqlite", action, || succeed(&mut command).map(|()| String::new()))?;
    }
    let small = operate(SMALL_MEGABYTES, 1)?;
    let large = operate(options.megabytes, options.kills)?;
    let memory = format!(
        "peak memory {} MiB at {} MB, and {} MiB at {SMALL_MEGABYTES} MB",
        large.peak_mib, options.megabytes, small.peak_mib
    );
    ensure!(large.peak_mib <= small.peak_mib + MAX_GROWTH_MIB, "the memory grows: {memory}");
    Ok(format!("{memory}; the longest write took {:.2?}", large.longest_write))
}

/// A failed run keeps its directory.
fn operate(megabytes: u64, kills: u32) -> Result<Cluster> {
    let dir = target().join("sqlite/run");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(&dir)?;
    let addresses = free_ports(NODES)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let mut cluster =
        Cluster { dir, addresses, megabytes, voters: NODES - 1, ..Cluster::default() };
    cluster.create()?;
    cluster.under_load("snapshots", Cluster::take_snapshots)?;
    cluster.under_load("a new voter", |cluster| {
        cluster.voters = NODES;
        cluster.start(NODES)
    })?;
    cluster.under_load("a new disk", Cluster::replace_disk)?;
    cluster.under_load("kills", |cluster| cluster.kill_each(kills))?;
    let mut saved = 0..=0;
    cluster.under_load("a backup", |cluster| {
        let least = cluster.count();
        call(&cluster.dir, 1, &format!("backup {}", cluster.dir.join("backup").display()))?;
        // One more write can be committed, but not acknowledged yet.
        saved = least..=cluster.count() + 1;
        Ok(())
    })?;
    cluster.verify_and_destroy()?;
    cluster.restore()?;
    ensure!(saved.contains(&cluster.count()), "restored {}, not {saved:?}", cluster.count());
    cluster.under_load("joins after the restore", |cluster| {
        (2..=NODES).try_for_each(|id| cluster.start(id))
    })?;
    cluster.verify_and_destroy()?;
    fs::remove_dir_all(&cluster.dir)?;
    Ok(cluster)
}

#[derive(Default)]
struct Cluster {
    dir: PathBuf,
    addresses: Vec<String>,
    megabytes: u64,
    /// The number of listed voters.
    voters: usize,
    nodes: BTreeMap<usize, Process>,
    client: Option<Task>,
    acknowledged: Arc<AtomicU64>,
    peak_mib: u64,
    longest_write: Duration,
}

impl Cluster {
    fn create(&mut self) -> Result<()> {
        (1..=self.voters).try_for_each(|id| self.start(id))?;
        self.wait_until_ready()?;
        call(&self.dir, 1, "write CREATE TABLE counter AS SELECT 0 AS n")?;
        call(&self.dir, 1, "write CREATE TABLE filler (i INTEGER PRIMARY KEY, content)")?;
        for megabyte in 0..self.megabytes {
            let insert = format!(
                "write WITH ids(i) AS (SELECT {megabyte} * 10 UNION SELECT i + 1 FROM ids LIMIT 10) \
                 INSERT INTO filler SELECT i, {FILLER} FROM ids"
            );
            call(&self.dir, 1, &insert)?;
        }
        self.wait_until_ready()
    }

    /// Afterwards, every node must have exactly the acknowledged count.
    fn under_load(&mut self, name: &str, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        step("sqlite", &format!("{} MB, {name}", self.megabytes), || {
            self.client = Some(start_client(self.dir.clone(), self.acknowledged.clone())?);
            self.wait_for_writes()?;
            work(self)?;
            self.wait_until_ready()?;
            self.wait_for_writes()?;
            let longest = Task::stop_all(self.client.take())?;
            self.longest_write = self.longest_write.max(longest);
            for id in self.nodes.keys() {
                let found = self.read(*id, "SELECT n FROM counter")?;
                ensure!(found == self.count(), "node {id} counts {found}, not {}", self.count());
            }
            Ok(format!("all count {}, the longest write took {longest:.2?}", self.count()))
        })
    }

    fn take_snapshots(&mut self) -> Result<()> {
        // Node 1 dies during its first attempt.
        let dir = self.dir.clone();
        let attempt = std::thread::spawn(move || call(&dir, 1, "snapshot"));
        let copy = self.dir.join("1/state/outgoing");
        self.wait("a snapshot", |_| copy.exists() || attempt.is_finished())?;
        self.kill(1)?;
        self.start(1)?;
        self.wait_until_ready()?;
        self.nodes.keys().try_for_each(|id| call(&self.dir, *id, "snapshot").map(drop))
    }

    /// The node dies again while it loads the snapshot.
    fn replace_disk(&mut self) -> Result<()> {
        self.kill(2)?;
        fs::remove_dir_all(self.dir.join("2"))?;
        self.start(2)?;
        let state = self.dir.join("2/state");
        // After a pause of this process, the load may be over.
        self.wait("a load", |_| state.join("incoming").exists() || state.join("1").exists())?;
        self.kill(2)?;
        self.start(2)
    }

    fn kill_each(&mut self, times: u32) -> Result<()> {
        for _ in 0..times {
            for id in 1..=NODES {
                self.kill(id)?;
                self.wait_for_writes()?;
                self.start(id)?;
                self.wait_until_ready()?;
            }
        }
        Ok(())
    }

    fn verify_and_destroy(&mut self) -> Result<()> {
        for id in 1..=NODES {
            let rows =
                self.read(id, &format!("SELECT count(*) FROM filler WHERE content = {FILLER}"))?;
            ensure!(rows == self.megabytes * 10, "node {id} has {rows} intact rows");
        }
        (1..=NODES).try_for_each(|id| self.kill(id))?;
        Ok((1..=NODES).try_for_each(|id| fs::remove_dir_all(self.dir.join(id.to_string())))?)
    }

    fn restore(&mut self) -> Result<()> {
        let mut command = self.command("restore", 1);
        command.arg(&self.addresses[0]).arg(self.dir.join("backup"));
        let mut restore = Process::start("restore", &mut command, &self.dir.join("restore.log"))?;
        let status = wait_for("the restore", TIMEOUT, || {
            // A process that has just ended has no memory to report.
            if let Ok(usage) = usage::of(restore.id()) {
                self.peak_mib = self.peak_mib.max(usage.peak_kib / 1024);
            }
            restore.try_wait()
        })?;
        ensure!(status.success(), "the restore ended with {status}; see {}", self.dir.display());
        self.start(1)?;
        self.wait_until_ready()?;
        self.acknowledged.store(self.read(1, "SELECT n FROM counter")?, Ordering::SeqCst);
        Ok(())
    }

    fn command(&self, action: &str, id: usize) -> Command {
        let mut command = Command::new(target().join("sqlite/debug/replicated-sqlite"));
        command.arg(action).arg(self.dir.join(id.to_string()));
        command
    }

    fn start(&mut self, id: usize) -> Result<()> {
        let mut command = self.command("node", id);
        command.arg(id.to_string()).args(&self.addresses[..self.voters]);
        let log = self.dir.join(format!("{id}.log"));
        self.nodes.insert(id, Process::start(&format!("node {id}"), &mut command, &log)?);
        Ok(())
    }

    fn kill(&mut self, id: usize) -> Result<()> {
        let mut node = self.nodes.remove(&id).context("the node is not running")?;
        node.check()?;
        self.peak_mib = self.peak_mib.max(usage::of(node.id())?.peak_kib / 1024);
        node.end(End::Kill).map(drop)
    }

    fn count(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    fn read(&self, id: usize, statement: &str) -> Result<u64> {
        number(&call(&self.dir, id, &format!("read {statement}"))?)
    }

    /// Waits until the running nodes are the voters, and each has caught up.
    fn wait_until_ready(&mut self) -> Result<()> {
        let voters = format!("voters {:?}", Vec::from_iter(self.nodes.keys()));
        self.wait(&format!("the ready {voters}"), |cluster| {
            cluster.nodes.keys().all(|id| {
                call(&cluster.dir, *id, "status").is_ok_and(|status| status.starts_with(&voters))
                    && cluster.read(*id, "SELECT 1").is_ok()
            })
        })
    }

    fn wait_for_writes(&mut self) -> Result<()> {
        let goal = self.count() + 10;
        self.wait("more writes", |cluster| cluster.count() >= goal)
    }

    fn wait(&mut self, what: &str, condition: impl Fn(&Cluster) -> bool) -> Result<()> {
        wait_for(what, TIMEOUT, || {
            Task::check(&mut self.client)?;
            self.nodes.values_mut().try_for_each(Process::check)?;
            Ok(condition(self).then_some(()))
        })
    }
}

/// Sends each write to the next ready node, as a load balancer would, until one acknowledges it.
fn start_client(dir: PathBuf, acknowledged: Arc<AtomicU64>) -> Result<Task> {
    let session = call(&dir, 1, "session")?;
    let mut ids = (1..=NODES).cycle();
    Ok(Task::repeat(WRITE_PAUSE, move || {
        let next = acknowledged.load(Ordering::SeqCst) + 1;
        let request = format!("once {session} {next} UPDATE counter SET n = n + 1 RETURNING n");
        let reply = wait_for("a write", TIMEOUT, || {
            let mut ready = ids.by_ref().take(NODES).filter(|id| call(&dir, *id, "status").is_ok());
            Ok(ready.find_map(|id| call(&dir, id, &request).ok()))
        })?;
        ensure!(number(&reply)? == next, "increment {next} returned {reply}");
        acknowledged.store(next, Ordering::SeqCst);
        Ok(())
    }))
}

fn call(dir: &Path, id: usize, request: &str) -> Result<String> {
    let mut stream = UnixStream::connect(dir.join(format!("{id}/socket")))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("{request}\n").as_bytes())?;
    let mut response = String::new();
    BufReader::new(stream).read_line(&mut response)?;
    let text = response.strip_prefix("ok ").and_then(|text| text.strip_suffix('\n'));
    Ok(text.with_context(|| format!("node {id}: {request}: {response}"))?.to_owned())
}

/// Parses a result of one row and one column.
fn number(rows: &str) -> Result<u64> {
    rows.trim_matches(['[', ']', '"']).parse().with_context(|| format!("the rows {rows}"))
}
