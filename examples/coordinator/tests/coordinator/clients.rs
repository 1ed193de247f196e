//! Clients that record what they see. Each moves to the next node after any failure.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use coordinator::{Command, Event, Request};
use serde_json::{Value, json};

use crate::fleet::{Connection, NODES, call};

const PAUSE: Duration = Duration::from_millis(40);
const LEASE: Duration = Duration::from_millis(1500);
pub(crate) const COUNTER: &str = "counter";

#[derive(Default)]
pub(crate) struct Records {
    pub(crate) must_stop_writing: AtomicBool,
    pub(crate) must_stop_watching: AtomicBool,
    /// The revision and the value of each acknowledged increment.
    pub(crate) increments: Mutex<Vec<(u64, String)>>,
    /// The time up to which the holder of each leased key may rely on it.
    pub(crate) held_until: Mutex<BTreeMap<String, Instant>>,
    /// The events of each watcher, and their arrival.
    pub(crate) watched: [Mutex<Vec<(Event, Instant)>>; 3],
}

pub(crate) struct Client<'a> {
    pub(crate) ports: &'a [u16],
    pub(crate) node: usize,
    pub(crate) records: &'a Records,
}

impl Client<'_> {
    fn move_on(&mut self) {
        self.node = (self.node + 1) % NODES;
        sleep(PAUSE);
    }

    /// Returns the value of `ok`.
    fn call(&mut self, request: Request) -> Option<Value> {
        let response = call(self.ports[self.node], &request);
        let result = response.ok().and_then(|response| response.get("ok").cloned());
        if result.is_none() {
            self.move_on();
        }
        result
    }

    fn write(&mut self, command: Command) -> Option<u64> {
        self.call(Request::Write(command))?.as_u64()
    }

    pub(crate) fn increment(mut self) {
        while !self.records.must_stop_writing.load(Relaxed) {
            let Some(entry) = self.call(Request::Get(COUNTER.into())) else { continue };
            let count: u64 = entry["value"].as_str().unwrap_or("0").parse().unwrap();
            let value = (count + 1).to_string();
            let expected = Some(entry["revision"].as_u64().unwrap_or(0));
            let put =
                Command::Put { key: COUNTER.into(), value: value.clone(), expected, lease: None };
            if let Some(revision) = self.write(put) {
                self.records.increments.lock().unwrap().push((revision, value));
            }
            sleep(PAUSE);
        }
    }

    /// Takes leases, renews each twice, and lets it expire. A holder counts from its request.
    pub(crate) fn hold_leases(mut self) {
        while !self.records.must_stop_writing.load(Relaxed) {
            let mut sent = Instant::now();
            let grant = Command::Grant { length_ms: LEASE.as_millis().try_into().unwrap() };
            let Some(lease) = self.write(grant) else { continue };
            let key = format!("lease {lease}");
            let value = String::new();
            let put = Command::Put { key: key.clone(), value, expected: None, lease: Some(lease) };
            if self.write(put).is_none() {
                continue;
            }
            for _ in 0..2 {
                sleep(LEASE / 8);
                let attempt = Instant::now();
                if self.write(Command::Renew { lease }).is_some() {
                    sent = attempt;
                }
            }
            self.records.held_until.lock().unwrap().insert(key, sent + LEASE);
        }
    }

    pub(crate) fn watch(mut self, watcher: usize) {
        let seen = &self.records.watched[watcher];
        while !self.records.must_stop_watching.load(Relaxed) {
            let after = seen.lock().unwrap().last().map_or(0, |(event, _)| event.revision);
            let request = json!(Request::Watch(after)).to_string();
            let mut connection = Connection::open(self.ports[self.node], &request);
            while !self.records.must_stop_watching.load(Relaxed)
                && let Ok(connection) = &mut connection
                && let Ok(response) = connection.receive()
                && let Some(events) = response.get("ok")
            {
                let events: Vec<Event> = serde_json::from_value(events.clone()).unwrap();
                seen.lock()
                    .unwrap()
                    .extend(events.into_iter().map(|event| (event, Instant::now())));
            }
            self.move_on();
        }
    }
}
