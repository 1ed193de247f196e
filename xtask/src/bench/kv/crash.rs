//! Checks that a store keeps its acknowledged writes when all nodes are killed under load.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, Process, Signal};
use redis_protocol::resp2::types::OwnedFrame as Frame;

use super::Cluster;
use crate::kv::{Client, Member};

const WRITERS: usize = 16;
const WRITES_BEFORE_KILL: usize = 5000;
/// Small enough that a restart needs both a snapshot and the log after it.
const FLAGS: &[&str] = &["--snapshot-bytes", "262144"];
const TIMEOUT: Duration = Duration::from_secs(60);

/// Kills all nodes, and reads every acknowledged write back from each. The leader restarts last, so
/// the followers must have had the writes.
pub(super) fn check(cluster: &Cluster) -> Result<String> {
    let start = |member| cluster.start(member, FLAGS);
    let mut nodes = cluster.members.iter().map(start).collect::<Result<Vec<_>>>()?;
    let leader = retry(|| find_leader(&cluster.members))?;
    let keys = write_until_killed(leader.client, &mut nodes)?;

    let followers: Vec<_> = cluster.members.iter().filter(|it| it.id != leader.id).collect();
    let mut restarted = followers.iter().map(|it| start(it)).collect::<Result<Vec<_>>>()?;
    followers.iter().try_for_each(|follower| read_back(follower, &keys))?;
    restarted.push(start(leader)?);
    read_back(leader, &keys)?;
    restarted.iter_mut().try_for_each(Process::check)?;
    Ok(format!("{} acknowledged writes are on every node", keys.len()))
}

/// Returns the node on which a write succeeds while it calls itself the leader.
fn find_leader(members: &[Member]) -> Result<&Member> {
    let mut leader = None;
    for member in members {
        let mut client = Client::connect(member.client, TIMEOUT)?;
        if client.status()?.leader == Some(member.id) {
            client.ok("SET ready yes")?;
            leader = Some(member);
        }
    }
    leader.context("no node leads")
}

/// Returns the keys whose writes were acknowledged. Each key is written once.
fn write_until_killed(leader: SocketAddr, nodes: &mut Vec<Process>) -> Result<Vec<String>> {
    let acknowledged = AtomicUsize::new(0);
    let write = |writer: usize, mut client: Client| {
        let keys = (0..).map(|count| format!("key-{writer}-{count}"));
        let written =
            keys.take_while(|key| client.ok(&format!("SET {key} {}", value(key))).is_ok());
        written.inspect(|_| _ = acknowledged.fetch_add(1, Relaxed)).collect::<Vec<_>>()
    };
    let clients = (0..WRITERS).map(|_| Client::connect(leader, TIMEOUT));
    let clients = clients.collect::<Result<Vec<_>>>()?;
    thread::scope(|scope| {
        let spawn = |(writer, client)| scope.spawn(move || write(writer, client));
        let writers: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
        let loaded = retry(|| {
            let count = acknowledged.load(Relaxed);
            ensure!(count >= WRITES_BEFORE_KILL, "only {count} writes were acknowledged");
            Ok(())
        });
        // The nodes stop together, so that none finishes its work while another is being reaped.
        let stopped = nodes.iter_mut().try_for_each(|node| node.signal(Signal::STOP));
        // This also ends the writers, so it precedes any early return.
        let killed = nodes.drain(..).try_for_each(|node| node.end(End::Kill).map(drop));
        stopped.and(killed).and(loaded)?;
        Ok(writers.into_iter().flat_map(|it| it.join().expect("a writer panicked")).collect())
    })
}

/// Retries errors, which an election causes, but never a missing or wrong value.
fn read_back(member: &Member, keys: &[String]) -> Result<()> {
    let mut idle = None;
    for key in keys {
        let found = retry(|| {
            let mut client =
                idle.take().map_or_else(|| Client::connect(member.client, TIMEOUT), Ok)?;
            let found = client.call(&format!("GET {key}"))?;
            ensure!(!matches!(found, Frame::Error(_)), "GET {key} returned {found:?}");
            idle = Some(client);
            Ok(found)
        })?;
        ensure!(
            found == Frame::BulkString(value(key).into()),
            "the write of {key} was acknowledged, but node {} returns {found:?} after the restart",
            member.id
        );
    }
    Ok(())
}

fn value(key: &str) -> String {
    format!("{key:.<256}")
}

fn retry<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < TIMEOUT => thread::sleep(Duration::from_millis(20)),
            result => return result.with_context(|| format!("still failing after {TIMEOUT:?}")),
        }
    }
}
