//! The keys, and a file of operations for each.
//!
//! The cost of checking a history grows with its length, and exponentially with its open
//! operations. A key is therefore retired when it has enough of either.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;

use super::{Counts, Random};
use crate::network::NODES;

/// The number of keys that are written at any time. Few keys make operations conflict.
const ACTIVE: usize = 3;
/// The number of retired keys that are still read.
const RETIRED: usize = 6;
const MAX_OPERATIONS: u32 = 500;
const MAX_OPEN: u32 = 4;

pub(super) const COMPLETED: &str = "completed";
pub(super) const OPEN: &str = "unknown";

/// One line of a history, as `xtask/porcupine/model.go` reads it.
#[derive(Serialize)]
pub(super) struct Operation {
    pub(super) client: usize,
    pub(super) node: u8,
    pub(super) command: &'static str,
    pub(super) expected: i64,
    pub(super) value: i64,
    pub(super) start: u128,
    pub(super) end: u128,
    /// The integer in the response: 0 for nil, 1 for OK. None if the outcome is unknown.
    pub(super) result: Option<i64>,
}

/// The state of a key that is being written.
#[derive(Clone, Copy, Default)]
pub(super) struct Key {
    pub(super) number: u32,
    /// A value that the key held recently.
    pub(super) recent_value: i64,
    operations: u32,
    open: u32,
}

/// All keys of a run, and its clock.
pub(super) struct Keys {
    dir: PathBuf,
    start: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    active: Vec<Key>,
    retired: VecDeque<Key>,
    created: u32,
    counts: Counts,
}

impl Keys {
    pub(super) fn new(dir: &Path) -> Result<Keys> {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        Ok(Keys { dir: dir.to_owned(), start: Instant::now(), state: Mutex::default() })
    }

    pub(super) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Chooses a key. Some reads go to retired keys, which reveals writes that a failover lost.
    pub(super) fn choose(&self, random: &mut Random, is_read: bool) -> Key {
        let state = &mut *self.lock();
        while state.active.len() < ACTIVE {
            state.active.push(Key { number: state.created, ..Key::default() });
            state.created += 1;
        }
        if is_read && random.one_in(4) && !state.retired.is_empty() {
            return random.pick(state.retired.make_contiguous());
        }
        random.pick(&state.active)
    }

    /// Appends an operation to a key's history.
    pub(super) fn record(&self, number: u32, operation: &Operation) -> Result<()> {
        let mut line = serde_json::to_vec(operation)?;
        line.push(b'\n');
        let state = &mut *self.lock();
        let path = self.dir.join(format!("key{number:06}.jsonl"));
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(&line))
            .with_context(|| path.display().to_string())?;
        for name in names(operation) {
            state.counts.add(&name);
        }
        let Some(slot) = state.active.iter().position(|key| key.number == number) else {
            return Ok(());
        };
        let key = &mut state.active[slot];
        key.operations += 1;
        match (operation.command, operation.result) {
            (_, None) => key.open += 1,
            ("GET" | "INCR", Some(value)) => key.recent_value = value,
            ("SET" | "CAS", Some(1)) => key.recent_value = operation.value,
            _ => {}
        }
        if key.operations >= MAX_OPERATIONS || key.open >= MAX_OPEN {
            state.retired.push_front(state.active.remove(slot));
            state.retired.truncate(RETIRED);
        }
        Ok(())
    }

    /// Counts an operation that had no effect, and so is in no history.
    pub(super) fn count(&self, name: &str) {
        self.lock().counts.add(name);
    }

    pub(super) fn counts(&self) -> Counts {
        self.lock().counts.clone()
    }

    /// Returns the number of keys so far.
    pub(super) fn created(&self) -> u32 {
        self.lock().created
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the names under which an operation is counted.
fn names(operation: &Operation) -> Vec<String> {
    let command = match (operation.command, operation.result) {
        (_, None) => return vec![OPEN.to_owned()],
        ("CAS", Some(0)) => "CAS mismatch",
        (command, _) => command,
    };
    let access = if command == "GET" { "reads" } else { "writes" };
    vec![COMPLETED.to_owned(), command.to_owned(), format!("node {} {access}", operation.node)]
}

/// Returns the counts that must not be zero.
pub(super) fn required() -> Vec<String> {
    let commands = [COMPLETED, "GET", "SET", "DEL", "INCR", "CAS", "CAS mismatch"];
    let nodes = NODES.map(|node| ["reads", "writes"].map(|access| format!("node {node} {access}")));
    commands.map(str::to_owned).into_iter().chain(nodes.into_iter().flatten()).collect()
}
