//! Upgrades the clusters of two programs that embed the library, node by node and under load. Each
//! is then backed up, destroyed and restored. `linearizability` runs an upgrade too.
//!
//! One is `examples/kv`. The other, `xtask/ledger`, has a session and JSON commands with floats and
//! unknown fields. Each of its commands is sent to every node, and the replies must be equal.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{End, Process, TIMEOUT, Task, copy_dir, free_port, stdout_of, wait_for};
use redis_protocol::resp2::types::OwnedFrame as Frame;

use crate::case::{Case, Stage};
use crate::kv::{Client, Layout, Member};
use crate::scratch::{Scratch, cargo_in};
use crate::step::{root, succeed};

/// The commands that must be acknowledged in each phase.
const COMMANDS: usize = 100;

/// `source` is the tree of the baseline.
pub(super) fn check(source: &Path) -> Result<String> {
    if !source.join("examples/kv").exists() {
        return Ok("it has no typed API to upgrade from".to_owned());
    }
    let old = build(source, source)?;
    let copy = Scratch::open("compat/current", &Default::default())?;
    let new = build(&copy.source, source)?;
    let mut check = Command::new(std::env::current_exe()?);
    check.args(["linearizability", "--quick", "--duration=60", "--round-trip-ms=10"]);
    check.arg("--upgrade-from").arg(old.join("kv-faulty"));
    succeed(check.arg("--binary").arg(new.join("kv-faulty")))?;
    let work = move |stage: &Stage| {
        let run = |name| {
            let run = Run::start(name, &old.join(name), &stage.dir.join(name), &stage.binary);
            run.and_then(|run| run.check(&old.join(name), &new.join(name))).context(name)
        };
        Ok(format!("{}; {}", run("kv")?, run("ledger")?))
    };
    Case::new("compat-library", work).run()
}

/// Builds both programs in a copy of a tree, and returns their directory.
fn build(tree: &Path, baseline: &Path) -> Result<PathBuf> {
    let ledger = tree.join("examples/ledger");
    copy_dir(&baseline.join("examples/kv/src"), &ledger.join("src"))?;
    copy_dir(&root().join("xtask/ledger"), &ledger)?;
    // Without --locked, because the lock file gains the new package.
    let target = tree.join("target");
    let mut build = cargo_in(tree, &target)?;
    build.args(["build", "--quiet", "--package=kv", "--package=ledger"]);
    build.args(["--config", "profile.dev.package.'*'.opt-level=0"]);
    succeed(&mut build)?;
    Ok(target.join("debug"))
}

/// One client that counts up.
#[derive(Default)]
struct Load {
    clients: Vec<SocketAddr>,
    /// The ledger's session.
    session: Option<u64>,
    /// The replies, each of which begins with the number of applied commands.
    replies: Vec<String>,
    /// The increments with an unknown outcome.
    in_doubt: u64,
}

impl Load {
    fn step(&mut self) -> Result<()> {
        self.clients.rotate_left(1);
        let acknowledged = self.replies.len() as u64;
        let (command, nodes) = match self.session {
            Some(id) => (format!("WRITE {id} {}", acknowledged + 1), self.clients.clone()),
            None => ("INCR n".to_owned(), vec![self.clients[0]]),
        };
        let mut replies = Vec::new();
        for address in nodes {
            let Ok(mut client) = Client::connect(address, TIMEOUT) else { continue };
            match client.call(&command) {
                Ok(Frame::Error(error)) if error.starts_with("NOTAPPLIED") => {}
                Ok(Frame::Error(error)) if error.starts_with("UNKNOWN") => self.doubt(),
                Ok(reply) => replies.push(text(reply).context(command.clone())?),
                Err(_) => self.doubt(),
            }
        }
        let Some(reply) = replies.first() else { return Ok(()) };
        ensure!(replies.iter().all(|it| it == reply), "the replicas differ: {replies:?}");
        let (count, before) = (field(reply, 0)?, self.count()?);
        let is_possible = count > before && count <= acknowledged + 1 + self.in_doubt;
        ensure!(is_possible, "{command} returned {reply} after {before} commands");
        self.replies.push(reply.clone());
        Ok(())
    }

    /// A session repeats its command instead.
    fn doubt(&mut self) {
        self.in_doubt += u64::from(self.session.is_none());
    }

    fn count(&self) -> Result<u64> {
        self.replies.last().map_or(Ok(0), |reply| field(reply, 0))
    }
}

struct Run {
    name: &'static str,
    dir: PathBuf,
    quorate: PathBuf,
    layout: Layout,
    members: Vec<Member>,
    nodes: Vec<Process>,
    load: Arc<Mutex<Load>>,
    task: Option<Task>,
}

impl Run {
    fn start(name: &'static str, binary: &Path, dir: &Path, quorate: &Path) -> Result<Run> {
        let address = || anyhow::Ok(SocketAddr::from(([127, 0, 0, 1], free_port()?)));
        let members = (1..=3).map(|id| Ok(Member { id, raft: address()?, client: address()? }));
        let members = members.collect::<Result<Vec<_>>>()?;
        fs::create_dir_all(dir)?;
        let layout = Layout::format(binary, dir, members.clone(), members.len())?;
        let nodes =
            members.iter().map(|it| layout.start(it.id, None, &[])).collect::<Result<_>>()?;
        let clients = members.iter().map(|member| member.client).collect();
        let load = Arc::new(Mutex::new(Load { clients, ..Load::default() }));
        let (dir, quorate) = (dir.to_owned(), quorate.to_owned());
        Ok(Run { name, dir, quorate, layout, members, nodes, load, task: None })
    }

    fn check(mut self, old: &Path, new: &Path) -> Result<String> {
        let is_ledger = self.name == "ledger";
        if is_ledger {
            let session = self.ask(0, "SESSION")?.parse()?;
            self.load().session = Some(session);
        }
        self.start_load();
        self.wait_for_commands()?;
        // The new release will load this snapshot, and replay the whole log on the other nodes.
        self.quorate(&["snapshot", "create", &self.bootstrap(1)])?;
        self.wait_for_commands()?;

        self.roll(new).context("the upgrade")?;
        // The leader would change the format within this time, if it did so without being asked.
        std::thread::sleep(Duration::from_secs(6));
        for index in 0..self.nodes.len() {
            self.quorate(&["snapshot", "create", &self.bootstrap(index)])?;
        }
        self.roll(old).context("the way back")?;
        self.roll(new).context("the second upgrade")?;
        let checked = if is_ledger { self.check_format()? } else { self.check_expiry()? };
        let upgraded = self.load().replies.len();
        let restored = self.restore().context("the restore")?;
        self.nodes.drain(..).try_for_each(|node| node.end(End::Terminate).map(drop))?;
        Ok(format!(
            "{}: {upgraded} commands through an upgrade{checked}, {restored} restored",
            self.name
        ))
    }

    fn roll(&mut self, binary: &Path) -> Result<()> {
        self.layout.set_binary(binary);
        for index in 0..self.nodes.len() {
            self.nodes.remove(index).end(if index == 1 { End::Kill } else { End::Terminate })?;
            self.wait_for_commands()?;
            self.nodes.insert(index, self.layout.start(self.members[index].id, None, &[])?);
            self.ask(index, "GET n")?;
            self.wait_for_commands().with_context(|| format!("after {} nodes", index + 1))?;
        }
        Ok(())
    }

    fn check_expiry(&mut self) -> Result<String> {
        self.ask(0, "SET long owner EX 100000")?;
        self.ask(1, "SET short owner PX 300")?;
        wait_for("a key to expire", TIMEOUT, || {
            Ok((self.ask(2, "TTL short")? == "-2").then_some(()))
        })?;
        let left: i64 = self.ask(2, "TTL long")?.parse()?;
        ensure!(left > 0, "the other key has a TTL of {left}");
        self.wait_for_commands()?;
        Ok(" and a key's expiry".to_owned())
    }

    /// A cluster begins in the newest format of its release, and keeps every float exactly.
    fn check_format(&mut self) -> Result<String> {
        let format = "3";
        for index in 0..self.nodes.len() {
            wait_for(&format!("format {format}"), TIMEOUT, || {
                Ok((self.ask(index, "FORMAT")? == format).then_some(()))
            })?;
        }
        self.wait_for_commands()?;
        let inexact = field(&self.ask(0, "GET n")?, 1)?;
        ensure!(inexact == 0, "{inexact} floats were inexact");
        Ok(format!(" with format {format}"))
    }

    /// Returns the number of restored commands.
    fn restore(&mut self) -> Result<u64> {
        let (file, least) = (self.dir.join("backup").display().to_string(), self.load().count()?);
        self.quorate(&["backup", &self.bootstrap(0), "--output", &file])?;
        self.wait_for_commands()?;
        Task::stop_all(self.task.take())?;
        let lost_session = self.load().session.map(|_| self.ask(0, "SESSION")).transpose()?;
        self.nodes.drain(..).try_for_each(|node| node.end(End::Kill).map(drop))?;

        let (first, dir) = (self.members[0], self.dir.join("node1"));
        fs::remove_dir_all(&dir)?;
        let (voter, dir) = (format!("--voters=1@{}", first.raft), dir.display().to_string());
        self.quorate(&["restore", "--backup", &file, "--directory", &dir, &voter, "--execute"])?;
        self.nodes.push(self.layout.start(first.id, None, &[])?);
        let state = self.ask(0, "GET n")?;
        for (index, Member { id, raft, .. }) in self.members.clone().into_iter().enumerate().skip(1)
        {
            self.layout.replace_disk(id)?;
            self.nodes.push(self.layout.start(id, None, &[])?);
            let copy = self.ask(index, "GET n")?;
            ensure!(copy == state, "node {id} has {copy}, but node 1 {state}");
            self.ask(0, &format!("ADDVOTER {id} {raft}"))?;
        }
        let (count, most) = (field(&state, 0)?, self.load().count()?);
        ensure!((least..most).contains(&count), "{count} commands, not {least} to {most}");
        let mut load = self.load();
        load.replies.retain(|reply| field(reply, 0).is_ok_and(|at| at <= count));
        let (session, last) = (load.session, load.replies.last().cloned());
        drop(load);
        if let Some((session, lost)) = session.zip(lost_session) {
            let retried = self.ask(2, &format!("WRITE {session} {count}"))?;
            ensure!(
                retried == state && Some(&state) == last.as_ref(),
                "{retried}, {state}, {last:?}"
            );
            let new: u64 = self.ask(1, "SESSION")?.parse()?;
            ensure!(new > lost.parse()?, "session {new} follows the lost session {lost}");
        }
        self.start_load();
        self.nodes.remove(0).end(End::Kill)?;
        self.wait_for_commands()?;
        Task::stop_all(self.task.take()).map(|_| count)
    }

    fn load(&self) -> MutexGuard<'_, Load> {
        self.load.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start_load(&mut self) {
        let load = self.load.clone();
        let step = move || load.lock().unwrap_or_else(PoisonError::into_inner).step();
        self.task = Some(Task::repeat(Duration::from_millis(2), step));
    }

    fn wait_for_commands(&mut self) -> Result<()> {
        let wanted = self.load().replies.len() + COMMANDS;
        wait_for("more acknowledged commands", 3 * TIMEOUT, || {
            Task::check(&mut self.task)?;
            self.nodes.iter_mut().try_for_each(Process::check)?;
            Ok((self.load().replies.len() >= wanted).then_some(()))
        })
    }

    /// Sends a request that is safe to repeat, once the node listens and has a leader.
    fn ask(&self, index: usize, command: &str) -> Result<String> {
        let address = self.members[index].client;
        wait_for(command, TIMEOUT, || {
            let Ok(mut client) = Client::connect(address, TIMEOUT) else { return Ok(None) };
            match client.call(command)? {
                Frame::Error(it) if it.starts_with("NOTAPPLIED") || it.starts_with("UNKNOWN") => {
                    Ok(None)
                }
                reply => text(reply).context(command.to_owned()).map(Some),
            }
        })
    }

    fn bootstrap(&self, index: usize) -> String {
        format!("--bootstrap-controller={}", self.members[index].raft)
    }

    fn quorate(&self, args: &[&str]) -> Result<String> {
        stdout_of(Command::new(&self.quorate).args(args))
    }
}

fn text(reply: Frame) -> Result<String> {
    match reply {
        Frame::Integer(number) => Ok(number.to_string()),
        Frame::SimpleString(text) | Frame::BulkString(text) => Ok(String::from_utf8(text)?),
        other => bail!("unexpected response {other:?}"),
    }
}

fn field(reply: &str, index: usize) -> Result<u64> {
    reply.split(' ').nth(index).and_then(|it| it.parse().ok()).context(format!("the reply {reply}"))
}
