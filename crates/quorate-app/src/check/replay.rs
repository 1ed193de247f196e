//! Repeats the steps of a check as a busy or crashing node would take them.
//!
//! Each replay changes one thing about steps that have already passed, so a failure names one rule.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::rule::Rule;
use super::view::{View, is_item, read_all, snapshot};
use super::{Step, Stores, WRITER};
use crate::record::{self, PREFIX_LEN};
use crate::state::State;
use crate::{App, Result, SnapshotReader};

/// Up to this number of steps, a batch of each length is tried. The cost is quadratic.
const ALL_LENGTHS: usize = 32;
/// The time after which a change is taken to wait for a lock of the view.
const VIEW_DELAY: Duration = Duration::from_secs(2);

pub(super) fn run<A: App>(
    stores: &mut Stores<'_, A>,
    steps: &[Step],
    is_on_disk: bool,
) -> Result<()> {
    late_views(stores, steps)?;
    // A state in memory cannot tell where a batch ends, and keeps nothing in a crash.
    if is_on_disk {
        long_batches(stores, steps)?;
        interrupted_batches(stores, steps)?;
        interrupted_loads(stores, steps)?;
    }
    Ok(())
}

impl Step {
    fn check<T>(&self, rule: Rule, test: impl FnOnce() -> Result<T>) -> Result<T> {
        test().map_err(|error| rule.broken(format!("{}: {error}", self.name)))
    }

    fn apply<A: App>(&self, copy: &mut State<A>) -> Result<()> {
        for batch in &self.batches {
            copy.apply(batch, WRITER)?;
        }
        Ok(())
    }

    fn apply_uncommitted<A: App>(&self, copy: &mut State<A>) -> Result<()> {
        Ok(self.batches.iter().try_for_each(|batch| copy.apply_uncommitted(batch))?)
    }

    fn load<A: App>(&self, copy: &mut State<A>, records: &[Bytes]) -> Result<()> {
        Ok(copy.load(self.end, &mut records.iter().cloned())?)
    }
}

/// Returns a new copy that has taken the first step, and the number of its store.
fn begin<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<(State<A>, usize)> {
    let (mut copy, store) = stores.create()?;
    steps[0].apply(&mut copy)?;
    Ok((copy, store))
}

/// Reads each snapshot only after the next step, which one copy applies and another loads.
fn late_views<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<()> {
    let (mut applying, _) = begin(stores, steps)?;
    let (mut loading, _) = begin(stores, steps)?;
    let mut delay = VIEW_DELAY;
    for [before, step] in steps.array_windows() {
        let mut compare = |records: Option<Vec<Bytes>>, change: &str| {
            // A view may fail, because the node then discards the snapshot and tries again.
            let Some(records) = records else { return Ok(()) };
            let name = format!("a copy from a snapshot that was read after {change}");
            let (mut copy, _) = stores.create()?;
            before.load(&mut copy, &records)?;
            before.view.compare(&copy, &name)?;
            // The reply can show what a digest misses.
            step.apply(&mut copy)?;
            step.view.compare(&copy, &name)
        };
        step.check(Rule::FrozenView, || {
            compare(read_after(&mut applying, &mut delay, |copy| step.apply(copy))?, "this step")?;
            let next = snapshot(&applying)?;
            compare(read_after(&mut loading, &mut delay, |copy| step.load(copy, &next))?, "a load")
        })?;
    }
    Ok(())
}

/// Takes a snapshot, changes the state, and then reads the snapshot. Returns `None` if that fails.
///
/// A sound view can hold a lock for which the change waits, so another thread reads it after `delay`
/// at the latest. The delay then halves, which bounds the sum of all such waits.
fn read_after<A: App>(
    copy: &mut State<A>,
    delay: &mut Duration,
    change: impl FnOnce(&mut State<A>) -> Result<()>,
) -> Result<Option<Vec<Bytes>>> {
    let records = copy.snapshot();
    thread::scope(|scope| {
        let (changing, ended) = mpsc::channel::<()>();
        let reader = scope.spawn(move || {
            if ended.recv_timeout(*delay) == Err(RecvTimeoutError::Timeout) {
                *delay /= 2;
            }
            read_all(records).ok()
        });
        let changed = change(copy);
        drop(changing);
        changed.and(reader.join().map_err(|_| "the snapshot panicked".into()))
    })
}

/// Applies the first steps with one commit. A later step can hide a lost change, so the number varies.
fn long_batches<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<()> {
    let name = "a copy that has applied all steps so far in one batch";
    let is_file = is_snapshot_a_file(stores, steps)?;
    let compare = if is_file { View::compare_without_items } else { View::compare };
    for (index, last) in steps.iter().enumerate() {
        if index > ALL_LENGTHS && !index.is_power_of_two() && index + 1 < steps.len() {
            continue;
        }
        let (mut copy, store) = stores.create()?;
        for step in &steps[..=index] {
            step.check(Rule::SeesItsBatch, || {
                step.apply_uncommitted(&mut copy)?;
                if !step.view.has_sessions_of(&copy) {
                    return Err(format!("{name} gives another reply").into());
                }
                Ok(())
            })?;
        }
        last.check(Rule::SeesItsBatch, || {
            copy.skip(last.end)?;
            compare(&last.view, &copy, name)
        })?;
        let name = "a copy that was reopened after a batch of several steps";
        let mut copy = last.check(Rule::CompleteOpen, || {
            let committed = View::of(&copy)?;
            drop(copy);
            let copy = stores.open(store)?;
            committed.compare(&copy, name).map(|()| copy)
        })?;
        // Only later replies can show what the batch has left in a file.
        if is_file {
            for step in &steps[index + 1..] {
                step.check(Rule::CompleteOpen, || {
                    step.apply(&mut copy)?;
                    compare(&step.view, &copy, name)
                })?;
            }
        }
    }
    Ok(())
}

/// Whether there is no digest, and the snapshot has a stream or changes with a commit alone. Its
/// bytes can then depend on where the batches end.
fn is_snapshot_a_file<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<bool> {
    if steps.iter().all(|step| step.view.digest.is_some()) {
        return Ok(false);
    }
    let (mut copy, _) = stores.create()?;
    steps.iter().try_for_each(|step| step.apply(&mut copy))?;
    let before = View::of(&copy)?;
    let mut end = copy.position;
    end.offset.0 += 1;
    copy.skip(end)?;
    let records = snapshot(&copy)?;
    Ok(View::of(&copy)?.items != before.items || load_and_crash(copy, records)?)
}

/// Restarts a copy between each step and its commit, and applies the step again.
fn interrupted_batches<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<()> {
    let name = "a copy that was restarted before `commit`";
    let (mut copy, store) = begin(stores, steps)?;
    for [before, step] in steps.array_windows() {
        copy = step.check(Rule::AtomicApply, || {
            step.apply_uncommitted(&mut copy)?;
            drop(copy);
            let mut copy = stores.open(store)?;
            before.view.compare(&copy, name)?;
            step.apply(&mut copy)?;
            step.view.compare(&copy, name)?;
            Ok(copy)
        })?;
    }
    Ok(())
}

/// Restarts a copy in the middle of each load, and again between the load and its commit.
fn interrupted_loads<A: App>(stores: &mut Stores<'_, A>, steps: &[Step]) -> Result<()> {
    let name = "a copy that was restarted during a load";
    let (mut source, _) = begin(stores, steps)?;
    let (mut copy, store) = begin(stores, steps)?;
    for [before, step] in steps.array_windows() {
        step.apply(&mut source)?;
        let records = snapshot(&source)?;
        copy = step.check(Rule::AtomicLoad, || {
            for received in [truncated(&records), records.clone()] {
                // A truncated snapshot fails. Only what the attempt leaves on disk matters.
                drop(load_and_crash(copy, received));
                copy = stores.open(store)?;
                // The state must match its progress, which a whole database file can bring along.
                // Without any progress it claims nothing, and the node loads the snapshot again.
                if copy.position == step.end {
                    step.view.compare(&copy, name)?;
                } else if copy.position != Default::default() {
                    before.view.compare(&copy, name)?;
                }
            }
            step.load(&mut copy, &records)?;
            step.view.compare(&copy, name)?;
            Ok(copy)
        })?;
    }
    Ok(())
}

/// Returns whether `load` has read a stream.
fn load_and_crash<A: App>(mut copy: State<A>, records: Vec<Bytes>) -> Result<bool, String> {
    let mut records = records.into_iter();
    copy.shared.clone().change(|app| {
        let (_, mut reader) =
            SnapshotReader::open(&mut records, &mut copy.sessions, &mut copy.header)?;
        app.load(&mut reader).map(|()| reader.has_streamed)
    })
}

/// Returns a snapshot that ends in the middle of its last item.
fn truncated(records: &[Bytes]) -> Vec<Bytes> {
    let Some(last) = records.iter().rposition(is_item) else { return Vec::new() };
    let content = &records[last][PREFIX_LEN..];
    let mut part = record::begin(record::PART);
    part.extend_from_slice(&content[..content.len() / 2]);
    [&records[..last], &[part.into()]].concat()
}
