//! A state machine that records its calls, and that a test can stall, slow down or crash.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_node::raw::{
    CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine,
};

use super::until;
use crate::TIMEOUT;

/// A state machine whose state is the list of its records. Clones share the state.
#[derive(Clone, Default)]
pub struct Recorder(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    values: Vec<Bytes>,
    events: Vec<Event>,
    is_leader: bool,
    snapshots: Snapshots,
    is_endless: bool,
    behaviors: BTreeMap<Step, Behavior>,
    reached: Vec<Step>,
}

/// An entry in the history of a [`Recorder`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The records with which the directory was formatted.
    Bootstrap(Vec<Bytes>),
    /// The offset and the epoch of an applied record.
    Applied(Offset, Epoch),
    /// The id of a loaded snapshot, and its number of records.
    Loaded(OffsetAndEpoch, usize),
    /// The node received the token of this epoch.
    Leads(Epoch),
    /// A thread of this name dropped the records of a snapshot.
    SnapshotDropped(Option<String>),
}

/// The content of a [`Recorder`]'s snapshots.
#[derive(Clone, Debug, Default)]
pub enum Snapshots {
    /// There are no snapshots, and loading one panics.
    #[default]
    Unavailable,
    /// All records.
    All,
    /// The latest `key=value` record of each key. A snapshot also compacts the state.
    LatestByKey,
    /// These records, whatever was applied.
    Fixed(Vec<Bytes>),
}

/// A point at which a test can intervene.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Before a batch is applied.
    Apply,
    /// Before a snapshot is frozen, on the apply thread.
    Freeze,
    /// Before the last record of a snapshot, on the thread that writes the snapshot.
    LastRecord,
}

/// The behavior of a [`Recorder`] at a [`Step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behavior {
    /// Continues at once.
    #[default]
    Run,
    /// Sleeps first.
    Delay(Duration),
    /// Blocks until another behavior is set. Panics after [`TIMEOUT`], so a failed test can end.
    Stall,
    /// Panics.
    Panic,
}

impl Recorder {
    /// Creates a recorder that takes and loads snapshots.
    pub fn with_snapshots(snapshots: Snapshots) -> Recorder {
        let recorder = Recorder::default();
        recorder.set_snapshots(snapshots);
        recorder
    }

    /// Creates a recorder that sleeps before each batch.
    pub fn slow(delay: Duration) -> Recorder {
        let recorder = Recorder::default();
        recorder.set(Step::Apply, Behavior::Delay(delay));
        recorder
    }

    /// Changes the content of later snapshots.
    pub fn set_snapshots(&self, snapshots: Snapshots) {
        self.state().snapshots = snapshots;
    }

    /// While this is set, a snapshot continues with a padding record every millisecond.
    pub fn set_endless(&self, is_endless: bool) {
        self.state().is_endless = is_endless;
    }

    /// Changes the behavior at a step, also for a thread that is stalled there.
    pub fn set(&self, step: Step, behavior: Behavior) {
        self.state().behaviors.insert(step, behavior);
        self.0.1.notify_all();
    }

    /// Waits until the node has arrived at a step for the first time.
    pub async fn reached(&self, step: Step) {
        until(|| self.state().reached.contains(&step)).await;
    }

    /// Returns the records of the loaded snapshot, followed by the applied records.
    pub fn values(&self) -> Vec<Bytes> {
        self.state().values.clone()
    }

    /// Waits for at least `count` [values](Recorder::values), and returns all of them.
    pub async fn wait_for_values(&self, count: usize) -> Vec<Bytes> {
        until(|| self.state().values.len() >= count).await;
        self.values()
    }

    /// Returns the history, oldest first.
    pub fn events(&self) -> Vec<Event> {
        self.state().events.clone()
    }

    /// Returns the ids of the loaded snapshots.
    pub fn loaded(&self) -> Vec<OffsetAndEpoch> {
        let id = |event: &Event| match event {
            Event::Loaded(id, _) => Some(*id),
            _ => None,
        };
        self.state().events.iter().filter_map(id).collect()
    }

    /// Returns the offsets of the records applied since the start or the last load.
    pub fn offsets(&self) -> Vec<Offset> {
        let mut offsets = Vec::new();
        for event in &self.state().events {
            match event {
                Event::Applied(offset, _) => offsets.push(*offset),
                Event::Loaded(..) => offsets.clear(),
                _ => {}
            }
        }
        offsets
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn pass(&self, step: Step) {
        let behavior = |state: &State| state.behaviors.get(&step).copied().unwrap_or_default();
        let mut state = self.state();
        if !state.reached.contains(&step) {
            state.reached.push(step);
        }
        let is_stalled = |state: &mut State| behavior(state) == Behavior::Stall;
        let waited = self.0.1.wait_timeout_while(state, TIMEOUT, is_stalled);
        let behavior = behavior(&waited.unwrap_or_else(PoisonError::into_inner).0);
        match behavior {
            Behavior::Run => {}
            Behavior::Delay(delay) => std::thread::sleep(delay),
            Behavior::Stall => panic!("still stalled at {step:?} after {TIMEOUT:?}"),
            Behavior::Panic => panic!("the test requested a panic at {step:?}"),
        }
    }
}

impl StateMachine for Recorder {
    fn apply(&mut self, batch: &CommittedBatch) {
        self.pass(Step::Apply);
        let mut state = self.state();
        for (offset, value) in batch.records() {
            state.values.push(Bytes::copy_from_slice(value));
            state.events.push(Event::Applied(offset, batch.epoch()));
        }
    }

    fn leader_changed(&mut self, leadership: &Leadership) {
        let mut state = self.state();
        state.is_leader = leadership.token.is_some();
        state.events.extend(leadership.token.iter().map(|token| Event::Leads(token.epoch())));
    }

    fn bootstrap(&mut self, records: &[Bytes]) {
        let mut state = self.state();
        assert_eq!(state.events, [], "bootstrap must be the first call");
        state.events.push(Event::Bootstrap(records.to_vec()));
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        let id = snapshot.id();
        let values: Vec<Bytes> = snapshot.collect();
        let mut state = self.state();
        assert!(!state.is_leader, "the leader loads snapshot {id}");
        assert!(!matches!(state.snapshots, Snapshots::Unavailable), "unexpected snapshot {id}");
        state.events.push(Event::Loaded(id, values.len()));
        state.values = values;
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        self.pass(Step::Freeze);
        let state = &mut *self.state();
        let records = match &state.snapshots {
            Snapshots::Unavailable => return None,
            Snapshots::All => state.values.clone(),
            Snapshots::LatestByKey => {
                let key = |value: &Bytes| value.split(|byte| *byte == b'=').next().map(Vec::from);
                let latest: BTreeMap<_, _> = state.values.iter().map(|it| (key(it), it)).collect();
                state.values = latest.into_values().cloned().collect();
                state.values.clone()
            }
            Snapshots::Fixed(records) => records.clone(),
        };
        Some(Box::new(Frozen { recorder: self.clone(), records: records.into_iter() }))
    }
}

/// The records of one snapshot.
struct Frozen {
    recorder: Recorder,
    records: std::vec::IntoIter<Bytes>,
}

impl Iterator for Frozen {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if self.records.len() == 1 {
            self.recorder.pass(Step::LastRecord);
        }
        self.records.next().or_else(|| {
            let is_endless = self.recorder.state().is_endless;
            is_endless.then(|| {
                std::thread::sleep(Duration::from_millis(1));
                Bytes::from(vec![b'='; 10_000])
            })
        })
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let thread = std::thread::current().name().map(str::to_owned);
        self.recorder.state().events.push(Event::SnapshotDropped(thread));
    }
}
