//! A test of the state machine contract, to run against your own implementation.
//!
//! ```
//! use bytes::Bytes;
//! use quorate_driver::conformance;
//! use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};
//!
//! /// The last record.
//! #[derive(Default)]
//! struct Last(Bytes);
//!
//! impl StateMachine for Last {
//!     fn apply(&mut self, batch: &CommittedBatch) {
//!         if let Some((_, value)) = batch.records().last() {
//!             self.0 = Bytes::copy_from_slice(value);
//!         }
//!     }
//!     fn leader_changed(&mut self, _: &Leadership) {}
//!     fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
//!         self.0 = snapshot.last().unwrap_or_default();
//!     }
//!     fn snapshot(&mut self) -> Option<SnapshotRecords> {
//!         Some(Box::new(std::iter::once(self.0.clone())))
//!     }
//! }
//!
//! let batches = [vec![Bytes::from("a"), Bytes::from("b")], vec![Bytes::from("c")]];
//! conformance::check(Last::default, |machine| machine.0.clone(), &batches).unwrap();
//! ```

use std::fmt::Debug;

use bytes::Bytes;
use quorate_core::{Epoch, OffsetAndEpoch};
use quorate_storage::{SnapshotContent, StorageError};
use quorate_wire::batch::{Batch, encode_data};

use crate::snapshots::SnapshotReader;
use crate::state_machine::{CommittedBatch, SnapshotRecords, StateMachine};

const EPOCH: Epoch = Epoch(3);

/// Replays the batches, takes a snapshot after each, and checks the state machine's contract:
///
/// - A new instance is empty, regardless of what other instances applied or left behind.
/// - The state depends only on the applied records. Taking a snapshot does not change it.
/// - A snapshot is unaffected by anything applied or loaded before it is read.
/// - Bootstrap records take effect only once they are in the log.
/// - No snapshot record is empty or too large.
/// - Loading a snapshot restores its state, in a new instance, in one that is far ahead, and after
///   an interrupted load.
/// - Applying the remaining batches after a load gives the same final state.
/// - A snapshot can be taken after a load, and after the last batch.
///
/// `make` creates an instance as for a node with an empty directory. Several instances exist at
/// once, each with at most one snapshot. `view` extracts the state to compare, ideally all of it.
/// The running time is quadratic in the number of batches.
///
/// # Errors
/// A description of the first violation.
pub fn check<M, V>(
    make: impl Fn() -> M,
    view: impl Fn(&M) -> V,
    batches: &[Vec<Bytes>],
) -> Result<(), String>
where
    M: StateMachine,
    V: PartialEq + Debug,
{
    let log = committed(batches)?;
    let all_of = |machine: &mut M, log: &[CommittedBatch]| {
        log.iter().for_each(|batch| machine.apply(batch));
    };
    let last = log.len().checked_sub(1).ok_or("there are no batches to check with")?;
    let untouched = make();
    let nothing = view(&untouched);
    let mut again = make();
    all_of(&mut again, &log);
    let seen = view(&again);
    is_independent(&view(&untouched), &nothing)?;
    is_independent(&view(&make()), &nothing)?;
    drop(again);
    let mut live = make();
    is_independent(&view(&live), &nothing)?;
    let mut views = Vec::new();
    for (index, batch) in log.iter().enumerate() {
        live.apply(batch);
        let seen = view(&live);
        drop(live.snapshot());
        same("taking a snapshot changed the state", index, &view(&live), &seen)?;
        views.push(seen);
    }
    same("the same batches produced a different state", last, &seen, &views[last])?;
    // What counts of them is what the log has: these batches.
    let mut formatted = make();
    formatted.bootstrap(&batches[0]);
    same(
        "bootstrap records took effect before they were in the log",
        0,
        &view(&formatted),
        &nothing,
    )?;
    all_of(&mut formatted, &log);
    same("bootstrap records took effect twice", last, &view(&formatted), &views[last])?;
    let id_of = |index: usize| OffsetAndEpoch::new(log[index].end_offset(), EPOCH);
    for index in 0..=last {
        let id = id_of(index);
        let mut machine = make();
        all_of(&mut machine, &log[..=index]);
        let Some(records) = machine.snapshot() else {
            if index == last {
                return Err(format!("there is no snapshot after the last batch, number {last}"));
            }
            continue;
        };
        // Read only then: all that comes after it has been applied.
        all_of(&mut machine, &log[index + 1..]);
        let snapshot = written(id, records)
            .map_err(|error| format!("the snapshot after batch {index}: {error}"))?;
        let expected = &views[index];
        let mut fresh = make();
        fresh.bootstrap(&batches[0]);
        load(&mut fresh, id, &snapshot);
        same("a new state machine that loaded it differs", index, &view(&fresh), expected)?;
        let retaken = fresh.snapshot().ok_or(format!(
            "no snapshot was returned after loading the snapshot of batch {index}"
        ))?;
        let retaken = written(id, retaken).map_err(|error| {
            format!("the snapshot taken after loading the snapshot of batch {index}: {error}")
        })?;
        all_of(&mut fresh, &log[index + 1..]);
        same(
            "applying the remaining batches after loading produced a different state",
            index,
            &view(&fresh),
            &views[last],
        )?;
        let unread = fresh.snapshot().ok_or(format!(
            "there is no snapshot after the last batch when starting from the snapshot of \
             batch {index}"
        ))?;
        load(&mut fresh, id, &retaken);
        same("loading did not replace everything", index, &view(&fresh), expected)?;
        let unread = written(id_of(last), unread)?;
        let mut other = make();
        load(&mut other, id_of(last), &unread);
        same("a load changed a snapshot taken before it", index, &view(&other), &views[last])?;
        load_half(&mut machine, id, &snapshot);
        load(&mut machine, id, &snapshot);
        same("loading after a load that ended early differs", index, &view(&machine), expected)?;
    }
    Ok(())
}

fn is_independent<V: PartialEq + Debug>(found: &V, nothing: &V) -> Result<(), String> {
    match found == nothing {
        true => Ok(()),
        false => Err(format!(
            "a state machine that applied nothing has another instance's state: {found:?}, not \
             {nothing:?}. Each new instance must be empty and share no state with others, \
             because a node replays the log at each start and would apply records twice"
        )),
    }
}

fn same<V: PartialEq + Debug>(
    what: &str,
    index: usize,
    found: &V,
    expected: &V,
) -> Result<(), String> {
    match found == expected {
        true => Ok(()),
        false => Err(format!("batch {index}: {what}: {found:?}, not {expected:?}")),
    }
}

/// The batches as a log has them, with gaps where control batches are.
fn committed(batches: &[Vec<Bytes>]) -> Result<Vec<CommittedBatch>, String> {
    let mut end = 0;
    let mut log = Vec::new();
    for (index, values) in batches.iter().enumerate() {
        if values.is_empty() || values.iter().any(Bytes::is_empty) {
            return Err(format!(
                "batch {index} or a record in it is empty, which a log does not allow"
            ));
        }
        let base = if index % 3 == 0 { end + 1 } else { end };
        let bytes = encode_data(base, EPOCH.0, 1000, values);
        let (batch, _) = Batch::parse(&bytes).map_err(|error| error.to_string())?;
        end = batch.end_offset();
        log.extend(CommittedBatch::new(batch));
    }
    Ok(log)
}

/// What a snapshot of these records has after it was written and read, batch by batch.
fn written(id: OffsetAndEpoch, records: SnapshotRecords) -> Result<Vec<Vec<Bytes>>, String> {
    let content = SnapshotContent { id, last_contained_log_timestamp: 1000, control: Vec::new() };
    let mut batches = Vec::new();
    for bytes in content.batches(records, || 2000) {
        let bytes = bytes.map_err(|error| error.to_string())?;
        let (batch, _) = Batch::parse(&bytes).map_err(|error| error.to_string())?;
        if let Some(batch) = CommittedBatch::new(batch) {
            batches.push(batch.records().map(|(_, value)| Bytes::copy_from_slice(value)).collect());
        }
    }
    Ok(batches)
}

fn load(machine: &mut impl StateMachine, id: OffsetAndEpoch, snapshot: &[Vec<Bytes>]) {
    let mut batches = snapshot.iter().map(|batch| Ok::<_, StorageError>(batch.clone()));
    machine.load(&mut SnapshotReader::new(id, 1000, &mut batches));
}

/// As when the file turns out to be damaged in the middle.
fn load_half(machine: &mut impl StateMachine, id: OffsetAndEpoch, snapshot: &[Vec<Bytes>]) {
    let damage = StorageError::Corrupt {
        path: "checkpoint".into(),
        position: 0,
        reason: "damaged on purpose".to_owned(),
    };
    let all = snapshot.concat();
    let half: Vec<Bytes> = all.iter().take(all.len() / 2).cloned().collect();
    let mut batches = [Ok(half), Err(damage)].into_iter();
    machine.load(&mut SnapshotReader::new(id, 1000, &mut batches));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::state_machine::Leadership;

    type Map = BTreeMap<Bytes, Bytes>;

    /// Values by key, with a fault if it is given one.
    struct Table {
        map: Map,
        formatted: Map,
        fault: &'static str,
        shared: Arc<Mutex<Map>>,
    }

    fn split(record: &[u8]) -> (Bytes, Bytes) {
        let (key, value) = record.split_at(1);
        (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
    }

    impl StateMachine for Table {
        fn apply(&mut self, batch: &CommittedBatch) {
            self.map.extend(batch.records().map(|(_, record)| split(record)));
            if self.fault == "formatter's records count at the end" {
                self.map.extend(self.formatted.clone());
            }
            if self.fault == "later state" {
                self.shared.lock().unwrap().clone_from(&self.map);
            }
        }

        fn leader_changed(&mut self, _: &Leadership) {}

        fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
            if self.fault != "load adds" {
                self.map.clear();
            }
            let records = snapshot.map(|record| split(&record));
            self.map.extend(records.skip(usize::from(self.fault == "load drops one")));
            if self.fault == "formatter's records outlive a load" {
                self.map.extend(self.formatted.clone());
            }
            if self.fault == "state loaded later" {
                self.shared.lock().unwrap().clone_from(&self.map);
            }
        }

        fn snapshot(&mut self) -> Option<SnapshotRecords> {
            let record = |(key, value): (Bytes, Bytes)| Bytes::from([key, value].concat());
            match self.fault {
                "never" => return None,
                "empty record" => return Some(Box::new(std::iter::once(Bytes::new()))),
                "later state" | "state loaded later" => {
                    let shared = self.shared.clone();
                    shared.lock().unwrap().clone_from(&self.map);
                    let late = std::iter::once_with(move || shared.lock().unwrap().clone());
                    return Some(Box::new(late.flatten().map(record)));
                }
                "snapshot lacks one" => {
                    let most = self.map.clone().into_iter().skip(1);
                    return Some(Box::new(most.map(record)));
                }
                "taking changes" => {
                    self.map.pop_first();
                }
                _ => {}
            }
            Some(Box::new(self.map.clone().into_iter().map(record)))
        }

        fn bootstrap(&mut self, records: &[Bytes]) {
            self.formatted = records.iter().map(|record| split(record)).collect();
            if self.fault == "formatter's records count" {
                self.map.clone_from(&self.formatted);
            }
        }
    }

    fn checked(fault: &'static str) -> Result<(), String> {
        let batches: Vec<Vec<Bytes>> = (0..6u8)
            .map(|i| vec![Bytes::from(vec![b'a' + i, i]), Bytes::from(vec![b'a', 100 + i])])
            .collect();
        let make =
            || Table { map: Map::new(), formatted: Map::new(), fault, shared: Arc::default() };
        check(make, |table| table.map.clone(), &batches)
    }

    #[test]
    fn faults_are_found_and_named() {
        assert_eq!(checked("none"), Ok(()));
        for (fault, what) in [
            ("never", "no snapshot after the last"),
            ("empty record", "is empty"),
            ("later state", "a new state machine that loaded it differs"),
            ("state loaded later", "a load changed a snapshot"),
            ("taking changes", "taking a snapshot changed"),
            ("load adds", "loading did not replace everything"),
            ("snapshot lacks one", "a new state machine that loaded it differs"),
            ("formatter's records count", "took effect before they were in the log"),
            ("formatter's records count at the end", "took effect twice"),
            ("formatter's records outlive a load", "a new state machine that loaded it differs"),
            ("load drops one", "a new state machine that loaded it differs"),
        ] {
            let found = checked(fault).expect_err(fault);
            assert!(found.contains(what), "{fault}: {found}");
        }
        let nothing = check(
            || Table { map: Map::new(), formatted: Map::new(), fault: "", shared: Arc::default() },
            |_| (),
            &[],
        );
        assert!(nothing.is_err());
    }

    /// How many records there were, with a place where that outlives it.
    struct Kept {
        count: usize,
        disk: Arc<AtomicUsize>,
        is_written: fn(Moment) -> bool,
    }

    #[derive(PartialEq)]
    enum Moment {
        Applied,
        Dropped,
    }

    impl Kept {
        fn new(disk: &Arc<AtomicUsize>, is_written: fn(Moment) -> bool) -> Kept {
            Kept { count: disk.load(Ordering::Relaxed), disk: disk.clone(), is_written }
        }

        fn write(&self, moment: Moment) {
            if (self.is_written)(moment) {
                self.disk.store(self.count, Ordering::Relaxed);
            }
        }
    }

    impl StateMachine for Kept {
        fn apply(&mut self, batch: &CommittedBatch) {
            self.count += batch.records().count();
            self.write(Moment::Applied);
        }

        fn leader_changed(&mut self, _: &Leadership) {}

        fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
            self.count = snapshot.last().map_or(0, |count| count.len() - 1);
        }

        fn snapshot(&mut self) -> Option<SnapshotRecords> {
            Some(Box::new(std::iter::once(Bytes::from(vec![0; self.count + 1]))))
        }
    }

    impl Drop for Kept {
        fn drop(&mut self) {
            self.write(Moment::Dropped);
        }
    }

    #[test]
    fn state_that_outlives_its_machine_is_found() {
        let batches = [vec![Bytes::from("a")], vec![Bytes::from("b")]];
        let checked = |view: fn(&Kept) -> usize, is_written| {
            let disk = Arc::default();
            check(|| Kept::new(&disk, is_written), view, &batches)
        };
        let count = |kept: &Kept| kept.count;
        assert_eq!(checked(count, |_| false), Ok(()));
        for found in [
            checked(count, |moment| moment == Moment::Applied),
            checked(count, |moment| moment == Moment::Dropped),
            checked(|kept| kept.disk.load(Ordering::Relaxed), |_| true),
        ] {
            let found = found.expect_err("it would count twice");
            assert!(found.contains("would apply records twice"), "{found}");
        }
    }
}
