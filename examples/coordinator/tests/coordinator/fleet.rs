//! Five processes, each behind a proxy that can cut it off from the other nodes.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Result, ensure};
use coordinator::Request;
use quorate_testkit::{Process, RequestFilter, TIMEOUT, free_ports, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const NODES: usize = 5;

/// The nodes on one side of the partition, as bits. Only one test of this program partitions.
static SIDE: AtomicU32 = AtomicU32::new(0);

/// The client id of a node's request ends with that node's id.
fn is_cut(frame: &[u8], to: usize) -> bool {
    let length = usize::from(u16::from_be_bytes([frame[8], frame[9]]));
    let client_id = String::from_utf8_lossy(frame.get(10..10 + length).unwrap_or_default());
    let from = client_id.rsplit_once("-client-").and_then(|(_, id)| id.parse::<usize>().ok());
    let side = SIDE.load(Relaxed);
    from.is_some_and(|from| (side >> from & 1) != (side >> to & 1))
}

pub(crate) struct Fleet {
    running: BTreeMap<usize, Process>,
    dir: TempDir,
    /// The ports that the processes bind.
    pub(crate) ports: Vec<u16>,
    advertised: Vec<u16>,
    /// The number of voters in the list that a node starts with.
    pub(crate) listed: usize,
    pub(crate) flags: Vec<String>,
}

impl Fleet {
    pub(crate) fn new() -> Fleet {
        let ports = free_ports(NODES).unwrap();
        let (running, dir) = (BTreeMap::new(), TempDir::new().unwrap());
        Fleet { running, dir, advertised: ports.clone(), ports, listed: 3, flags: Vec::new() }
    }

    pub(crate) fn behind_proxies() -> Fleet {
        let mut fleet = Fleet::new();
        let proxies = fleet.ports.iter().map(|port| RequestFilter::start(*port).unwrap());
        let proxies: Vec<_> = proxies.collect();
        proxies[0].block(|frame| is_cut(&frame, 0));
        proxies[1].block(|frame| is_cut(&frame, 1));
        proxies[2].block(|frame| is_cut(&frame, 2));
        proxies[3].block(|frame| is_cut(&frame, 3));
        proxies[4].block(|frame| is_cut(&frame, 4));
        fleet.advertised = proxies.iter().map(RequestFilter::port).collect();
        fleet
    }

    pub(crate) fn partition(&self, side: &[usize]) {
        SIDE.store(side.iter().map(|id| 1 << id).sum(), Relaxed);
    }

    pub(crate) fn path(&self, name: impl ToString) -> PathBuf {
        self.dir.path().join(name.to_string())
    }

    pub(crate) fn start(&mut self, id: usize) {
        let voters = (0..self.listed).map(|id| format!("{id}@127.0.0.1:{}", self.advertised[id]));
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_coordinator"));
        command.arg(self.path(id)).args(["--cluster=test", &format!("--id={id}")]);
        command.arg(format!("--voters={}", voters.collect::<Vec<_>>().join(",")));
        command.arg(format!("--listen=127.0.0.1:{}", self.ports[id])).args(&self.flags);
        let log = self.path(format!("{id}.log"));
        self.running.insert(id, Process::start("coordinator", &mut command, &log).unwrap());
    }

    pub(crate) fn process(&mut self, id: usize) -> &mut Process {
        self.running.get_mut(&id).unwrap()
    }

    /// Dropping the result kills the process.
    pub(crate) fn take(&mut self, id: usize) -> Process {
        self.running.remove(&id).unwrap()
    }

    /// Waits until these nodes are ready, are the voters, and agree on a leader. Returns the leader.
    pub(crate) fn settle(&mut self, voters: &[usize]) -> usize {
        let settled = || {
            self.running.values_mut().try_for_each(Process::check)?;
            let status = |id: &usize| call(self.ports[*id], &Request::Status).ok();
            let Some(all) = voters.iter().map(status).collect::<Option<Vec<_>>>() else {
                return Ok(None);
            };
            let leader = &all[0]["ok"]["leader"];
            let expected = json!({ "ok": { "leader": leader, "voters": voters, "ready": true } });
            Ok(leader.as_u64().filter(|_| all.iter().all(|status| *status == expected)))
        };
        wait_for(&format!("the voters {voters:?}"), TIMEOUT, settled).unwrap().try_into().unwrap()
    }

    pub(crate) fn logs(&self) -> String {
        let log = |id| std::fs::read_to_string(self.path(format!("{id}.log"))).unwrap_or_default();
        (0..NODES).map(log).collect()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the logs are in {}", self.dir.path().display());
        }
    }
}

pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(port: u16, line: &str) -> Result<Connection> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        // A client leaves a paused node.
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        stream.write_all(format!("{line}\n").as_bytes())?;
        Ok(Connection(BufReader::new(stream)))
    }

    pub(crate) fn receive(&mut self) -> Result<Value> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        ensure!(line.ends_with('\n'), "the connection has ended");
        Ok(serde_json::from_str(&line)?)
    }
}

pub(crate) fn call(port: u16, request: &Request) -> Result<Value> {
    Connection::open(port, &json!(request).to_string())?.receive()
}
