//! The replicated state: keys with revisions, leases, and the latest events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate_node::app::{App, Context, Json, Result, Snapshot, SnapshotReader};
use serde::{Deserialize, Serialize};

use crate::{Command, LEADER_KEY, Refusal, Reply};

/// The number of events by which a watch may be behind.
const KEPT_EVENTS: usize = 10_000;
/// A read delays writes, so it copies no more events than this.
const EVENTS_PER_READ: usize = 256;

/// The state of the service.
#[derive(Debug, Default)]
pub struct Store {
    /// The number of the last event.
    pub revision: u64,
    /// The keys.
    pub entries: BTreeMap<String, Entry>,
    /// The leases that have not ended, by their ids.
    pub leases: BTreeMap<u64, Lease>,
    /// The end and the id of each lease.
    pub timers: BTreeSet<(Duration, u64)>,
    events: VecDeque<Event>,
}

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: String,
    /// The revision that has set it.
    pub revision: u64,
    /// The lease whose end deletes the key.
    pub lease: Option<u64>,
}

/// A lease that has not ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// The time for which each renewal lasts.
    pub length: Duration,
    /// Its end on the replicated clock.
    pub end: Duration,
    /// The keys that end with it.
    pub keys: BTreeSet<String>,
}

/// A change of a key. Revisions count the events, without gaps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its number.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// The new value, or `None` for a deletion.
    pub value: Option<String>,
}

/// An item of a snapshot.
#[derive(Serialize, Deserialize)]
enum Item {
    Entry(String, Entry),
    Lease(u64, Lease),
    Event(Event),
}

impl Json for Item {}

impl Store {
    /// Returns the first events after a revision.
    ///
    /// # Errors
    /// The store no longer has those events, or has never had that revision.
    pub fn events_after(&self, revision: u64) -> Result<Vec<Event>> {
        let latest = self.revision;
        let behind = latest.checked_sub(revision).ok_or("that revision does not exist yet")?;
        let Some(first) = self.events.len().checked_sub(usize::try_from(behind)?) else {
            return Err("events were dropped: list all keys, and watch from that revision".into());
        };
        Ok(self.events.range(first..).take(EVENTS_PER_READ).cloned().collect())
    }

    fn put(
        &mut self,
        key: String,
        value: String,
        expected: Option<u64>,
        lease: Option<u64>,
    ) -> Reply {
        let current = self.entries.get(&key).map_or(0, |entry| entry.revision);
        if expected.is_some_and(|expected| expected != current) {
            return Err(Refusal::OtherRevision(current));
        }
        if lease.is_some_and(|lease| !self.leases.contains_key(&lease)) {
            return Err(Refusal::NoLease);
        }
        Ok(self.set(key, Some(value), lease))
    }

    fn delete(&mut self, key: String) -> Reply {
        if !self.entries.contains_key(&key) {
            return Err(Refusal::NoKey);
        }
        Ok(self.set(key, None, None))
    }

    /// Every change of a key passes through here, so that it has an event. Returns its revision.
    fn set(&mut self, key: String, value: Option<String>, lease: Option<u64>) -> u64 {
        self.revision += 1;
        let revision = self.revision;
        let old_lease = self.entries.remove(&key).and_then(|old| old.lease);
        if let Some(old_lease) = old_lease.and_then(|id| self.leases.get_mut(&id)) {
            old_lease.keys.remove(&key);
        }
        if let Some(new_lease) = lease.and_then(|id| self.leases.get_mut(&id)) {
            new_lease.keys.insert(key.clone());
        }
        if let Some(value) = value.clone() {
            self.entries.insert(key.clone(), Entry { value, revision, lease });
        }
        self.events.push_back(Event { revision, key, value });
        if self.events.len() > KEPT_EVENTS {
            self.events.pop_front();
        }
        revision
    }

    fn grant(&mut self, at: &Context, length: Duration) -> Reply {
        // Offsets increase even across a recovery, so the id is also a fencing token.
        let id = at.offset.0.cast_unsigned();
        let end = at.time + length;
        self.leases.insert(id, Lease { length, end, keys: BTreeSet::new() });
        self.timers.insert((end, id));
        Ok(id)
    }

    fn renew(&mut self, at: &Context, id: u64) -> Reply {
        let lease = self.leases.get_mut(&id).ok_or(Refusal::NoLease)?;
        self.timers.remove(&(lease.end, id));
        lease.end = at.time + lease.length;
        self.timers.insert((lease.end, id));
        Ok(id)
    }

    fn revoke(&mut self, id: u64) -> Reply {
        let lease = self.leases.remove(&id).ok_or(Refusal::NoLease)?;
        self.timers.remove(&(lease.end, id));
        for key in lease.keys {
            self.set(key, None, None);
        }
        Ok(id)
    }

    fn announce(&mut self, at: &Context, epoch: i32, value: String) -> Reply {
        // A deposed leader forwards its writes to its successor, which appends them in a later epoch.
        if at.epoch.0 != epoch {
            return Err(Refusal::Deposed);
        }
        Ok(self.set(LEADER_KEY.to_owned(), Some(value), None))
    }

    fn items(&self) -> Vec<Item> {
        let entries =
            self.entries.iter().map(|(key, entry)| Item::Entry(key.clone(), entry.clone()));
        let leases = self.leases.iter().map(|(id, lease)| Item::Lease(*id, lease.clone()));
        let events = self.events.iter().cloned().map(Item::Event);
        entries.chain(leases).chain(events).collect()
    }
}

impl App for Store {
    type Command = Command;
    type Reply = Reply;

    fn apply(&mut self, at: &Context, command: Command) -> Result<Reply> {
        Ok(match command {
            Command::Put { key, value, expected, lease } => self.put(key, value, expected, lease),
            Command::Delete { key } => self.delete(key),
            Command::Grant { length_ms } => self.grant(at, Duration::from_millis(length_ms.into())),
            Command::Renew { lease } => self.renew(at, lease),
            Command::Revoke { lease } => self.revoke(lease),
            Command::Announce { epoch, value } => self.announce(at, epoch, value),
        })
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.first().map(|(end, _)| *end)
    }

    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        while let Some(&(end, id)) = self.timers.first()
            && end <= at.time
        {
            self.revoke(id).map_err(|_| format!("lease {id} has ended, but has a timer"))?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new(self.items()))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        *self = Store::default();
        for item in from.records() {
            match item? {
                Item::Entry(key, entry) => {
                    self.entries.insert(key, entry);
                }
                Item::Lease(id, lease) => {
                    self.timers.insert((lease.end, id));
                    self.leases.insert(id, lease);
                }
                Item::Event(event) => {
                    self.revision = event.revision;
                    self.events.push_back(event);
                }
            }
        }
        Ok(())
    }

    fn digest(&self) -> Result<Option<u64>> {
        // The revision stands for the events, which are most of the state.
        let state = serde_json::to_vec(&(self.revision, &self.entries, &self.leases))?;
        Ok(Some(crc32c::crc32c(&state).into()))
    }
}
