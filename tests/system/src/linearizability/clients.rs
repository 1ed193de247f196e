//! The clients. Each keeps to one node, whatever happens to that node.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_testkit::wait_for;
use redis_protocol::resp2::types::OwnedFrame;

use super::Random;
use super::history::{Keys, Operation};
use crate::kv::Client;
use crate::network::{self, NODES};

/// All clients start a burst at the same tick, so that operations overlap even at a low rate.
const TICK: Duration = Duration::from_millis(200);
const BURST: usize = 4;

/// The commands and the timeout of each client of a node. The first only reads, so that a write
/// that cannot commit does not keep it from a deposed leader. The second gives up on pending
/// writes, and the third waits for the node's own timeout.
const CLIENTS: [(&[&str], Duration); 3] = [
    (&["GET"], Duration::from_millis(700)),
    (MIXED, Duration::from_secs(2)),
    (MIXED, Duration::from_secs(30)),
];
const MIXED: &[&str] = &["GET", "GET", "GET", "SET", "SET", "CAS", "CAS", "CAS", "INCR", "DEL"];

/// Starts the clients. They run until `stop` is set, and a client that fails sets it.
pub(super) fn spawn<'scope>(
    scope: &'scope Scope<'scope, '_>,
    keys: &'scope Keys,
    stop: &'scope AtomicBool,
    random: &mut Random,
) -> Vec<ScopedJoinHandle<'scope, Result<()>>> {
    let all = NODES.into_iter().flat_map(|node| CLIENTS.map(|client| (node, client)));
    let spawn = |(id, (node, (commands, timeout)))| {
        let mut client = Recorder { id, node, timeout, keys, connection: None };
        let mut random = random.fork();
        scope.spawn(move || {
            let result = client.run(commands, &mut random, stop);
            stop.store(true, Ordering::Relaxed);
            result
        })
    };
    all.enumerate().map(spawn).collect()
}

/// Reads every key on every node, which reveals a loss that happened after a key's retirement.
pub(super) fn read_everything(keys: &Keys) -> Result<()> {
    let timeout = Duration::from_secs(30);
    for node in NODES {
        let id = NODES.len() * CLIENTS.len();
        let mut client = Recorder { id, node, timeout, keys, connection: None };
        for key in 0..keys.created() {
            wait_for(&format!("the last read of key {key} on node {node}"), timeout, || {
                client.call("GET", key, 0)
            })?;
        }
    }
    Ok(())
}

/// A client that records its operations.
struct Recorder<'a> {
    id: usize,
    node: u8,
    timeout: Duration,
    keys: &'a Keys,
    connection: Option<Client>,
}

impl Recorder<'_> {
    fn run(&mut self, of: &[&'static str], random: &mut Random, stop: &AtomicBool) -> Result<()> {
        while !stop.load(Ordering::Relaxed) {
            let into_tick = self.keys.now().as_nanos() % TICK.as_nanos();
            thread::sleep(TICK - Duration::from_nanos(u64::try_from(into_tick)?));
            for _ in 0..BURST {
                let command = random.pick(of);
                let key = self.keys.choose(random, command == "GET");
                if self.call(command, key.number, key.recent_value)?.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Performs one operation, and returns its result if it completed. Fails on a response that no
    /// fault explains.
    fn call(&mut self, command: &'static str, key: u32, recent: i64) -> Result<Option<i64>> {
        // Values are unique, and further apart than a key's increments can reach.
        static NEXT_VALUE: AtomicI64 = AtomicI64::new(1000);
        let unique = NEXT_VALUE.fetch_add(1000, Ordering::Relaxed);
        let (expected, value, text) = match command {
            "SET" => (0, unique, format!("SET key{key} {unique}")),
            "CAS" => (recent, unique, format!("CAS key{key} {recent} {unique}")),
            _ => (0, 0, format!("{command} key{key}")),
        };
        let connect = || Client::connect(network::client_address(self.node), self.timeout).ok();
        let Some(mut connection) = self.connection.take().or_else(connect) else { return Ok(None) };
        let start = self.keys.now().as_nanos();
        let response = connection.call(&text);
        let end = self.keys.now().as_nanos();
        self.connection = response.is_ok().then_some(connection);
        let result = match response {
            Ok(OwnedFrame::Null) if command == "GET" => Some(0),
            Ok(OwnedFrame::BulkString(value)) if command == "GET" => {
                Some(String::from_utf8(value)?.parse()?)
            }
            Ok(OwnedFrame::SimpleString(text)) if command == "SET" && text == b"OK" => Some(1),
            Ok(OwnedFrame::Integer(number)) if !["GET", "SET"].contains(&command) => Some(number),
            // The write is left out of the history, so a read of its value is illegal.
            Ok(OwnedFrame::Error(error)) if error.starts_with("NOTAPPLIED ") => {
                self.keys.count(if command == "GET" { "failed reads" } else { "not applied" });
                return Ok(None);
            }
            Ok(OwnedFrame::Error(error)) if error.starts_with("UNKNOWN ") => None,
            Ok(other) => bail!("node {} responded to {text} with {other:?}", self.node),
            Err(_) => None,
        };
        if command == "GET" && result.is_none() {
            self.keys.count("failed reads");
            return Ok(None);
        }
        let (client, node) = (self.id, self.node);
        let operation = Operation { client, node, command, expected, value, start, end, result };
        self.keys.record(key, &operation)?;
        Ok(result)
    }
}
