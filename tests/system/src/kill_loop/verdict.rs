//! What must be in the logs.

use std::collections::{BTreeMap, HashMap};

use quorate_testkit::logs::{Snapshot, compare, compare_snapshots};

use super::disk::{Disk, Entry, key_of};
use super::failure::{Checked, found};
use super::history::History;
use super::lines::{Id, Outcome};

/// While all nodes are down: whatever was acknowledged is on the disks of a majority.
pub(super) fn majority_has_acknowledged(history: &History, disks: &[Disk]) -> Checked {
    for (&offset, &(id, epoch)) in history.acknowledged() {
        let wanted = Entry { offset, epoch, id };
        let has = |disk: &&Disk| offset < disk.snapshot_end || disk.at(offset) == Some(&wanted);
        let copies = disks.iter().filter(has).count();
        if copies * 2 <= disks.len() {
            let ends: Vec<i64> = disks.iter().map(|disk| disk.log.end()).collect();
            let detail = format!(
                "{wanted:?} is acknowledged, but on {copies} of {} disks; the logs end at {ends:?}",
                disks.len()
            );
            return found("acknowledged-on-majority", detail);
        }
    }
    Ok(())
}

/// At the end, after a clean stop: all logs agree below the high watermark, and every promise was kept.
pub(super) fn final_state(history: &History, disks: &[Disk], high_watermark: i64) -> Checked {
    for (node, disk) in (1..).zip(disks) {
        if let Some(error) = &disk.torn {
            return found("clean-stop", format!("node {node}: {error:#}"));
        }
        no_record_twice(node, disk)?;
    }
    let all: Vec<_> = disks.iter().map(|disk| &disk.log).collect();
    compare(&all, high_watermark).or_else(|error| found("identical", format!("{error:#}")))?;
    let Some(disk) = disks.first() else { return Ok(()) };
    acknowledged_are_there(history, disk, high_watermark)?;
    for disk in disks {
        others_are_in_their_place(history, disk)?;
    }
    Ok(())
}

/// Whatever has the name of a snapshot is a whole one; it has of each key the last acknowledged record below its end, or one
/// that came later; and nodes that have snapshots of the same name have the same in them. Returns how many were compared.
pub(super) fn snapshots(history: &History, disks: &[Disk], keys: u32) -> Checked<usize> {
    let mut acknowledged: HashMap<u64, Vec<i64>> = HashMap::new();
    for (offset, (id, _)) in history.acknowledged() {
        acknowledged.entry(key_of(*id, keys)).or_default().push(*offset);
    }
    let mut first = BTreeMap::new();
    let mut compared = 0;
    for (node, disk) in (1..).zip(disks) {
        for (snapshot, state) in disk.log.snapshots.iter().zip(&disk.states) {
            let damaged = |error| found("snapshot-damaged", format!("node {node}: {error:#}"));
            let state = state.as_ref().or_else(damaged)?;
            let (other, before) = *first.entry(snapshot.id).or_insert((node, snapshot));
            if other == node {
                check_state(history, &acknowledged, node, snapshot, state)?;
            } else if let Err(error) = compare_snapshots(before.values(), snapshot.values()) {
                let detail = format!("{} of nodes {other} and {node}: {error:#}", snapshot.id);
                return found("snapshots-differ", detail);
            } else {
                compared += 1;
            }
        }
        disk.log.check_start().or_else(|error| found("hole", error.to_string()))?;
    }
    Ok(compared)
}

fn check_state(
    history: &History,
    acknowledged: &HashMap<u64, Vec<i64>>,
    node: usize,
    snapshot: &Snapshot,
    state: &BTreeMap<u64, Id>,
) -> Checked {
    let end = snapshot.id.offset.0;
    let of = || format!("snapshot {} of node {node}", snapshot.id);
    for (key, offsets) in acknowledged {
        let below = offsets.partition_point(|offset| *offset < end);
        let Some(last) = below.checked_sub(1).and_then(|last| offsets.get(last)) else { continue };
        let Some(id) = state.get(key) else {
            let detail = format!("{} has no key {key}, acknowledged at {last}", of());
            return found("snapshot-lacks", detail);
        };
        match history.outcome_of(*id) {
            Some(Outcome::Acknowledged(place) | Outcome::Unknown(place))
                if place.offset < *last || place.offset >= end =>
            {
                let detail = format!(
                    "{} has of key {key} the record at {}, and one was acknowledged at {last}",
                    of(),
                    place.offset
                );
                return found("snapshot-state", detail);
            }
            Some(Outcome::NotAppended) => {
                let detail = format!("{} has {id}, said not to be appended", of());
                return found("not-appended", detail);
            }
            // The process died before it could say.
            Some(Outcome::Acknowledged(_) | Outcome::Unknown(_)) | None => {}
        }
    }
    Ok(())
}

fn no_record_twice(node: usize, disk: &Disk) -> Checked {
    let mut seen = HashMap::with_capacity(disk.records.len());
    for entry in &disk.records {
        if let Some(before) = seen.insert(entry.id, entry.offset) {
            let detail =
                format!("node {node} has record {} at {before} and at {}", entry.id, entry.offset);
            return found("record-twice", detail);
        }
    }
    Ok(())
}

fn acknowledged_are_there(history: &History, disk: &Disk, high_watermark: i64) -> Checked {
    for (&offset, &(id, epoch)) in history.acknowledged() {
        let wanted = Entry { offset, epoch, id };
        // Whether the snapshot has it is seen elsewhere.
        if offset < disk.log.start.min(disk.snapshot_end) {
            continue;
        }
        if offset >= high_watermark {
            let detail = format!("{wanted:?} is acknowledged, but not below {high_watermark}");
            return found("acknowledged-lost", detail);
        }
        match disk.at(offset) {
            Some(entry) if *entry == wanted => {}
            Some(entry) => {
                let detail = format!("{wanted:?} is acknowledged, but there is {entry:?}");
                return found("acknowledged-lost", detail);
            }
            None => {
                let detail = format!("{wanted:?} is acknowledged, but no record of ours is there");
                return found("acknowledged-lost", detail);
            }
        }
    }
    Ok(())
}

fn others_are_in_their_place(history: &History, disk: &Disk) -> Checked {
    for entry in &disk.records {
        match history.outcome_of(entry.id) {
            Some(Outcome::NotAppended) => {
                return found("not-appended", format!("{entry:?} was said not to be appended"));
            }
            Some(Outcome::Unknown(place))
                if (place.offset, place.epoch) != (entry.offset, entry.epoch) =>
            {
                let detail = format!("{entry:?} was said to be at {place:?}, if anywhere");
                return found("unknown-moved", detail);
            }
            // Acknowledged ones were looked at; of the rest the process died before it could say.
            Some(Outcome::Unknown(_) | Outcome::Acknowledged(_)) | None => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_testkit::logs::sample;
    use quorate_wire::UnknownTags;
    use quorate_wire::batch::encode_data;
    use quorate_wire::metadata::{ConfigRecord, MetadataRecord, NoOpRecord};

    use super::super::failure::check_of;
    use super::super::lines::Place;
    use super::*;

    fn batch(base: i64, epoch: i32, ids: &[u128]) -> Bytes {
        let record = |id: &u128| {
            let mut unknown = UnknownTags::default();
            unknown.push(1000, Bytes::from(format!("{}....", Id(*id))));
            MetadataRecord::NoOp(NoOpRecord { unknown }).encode(0).expect("it encodes")
        };
        encode_data(base, epoch, 1, &ids.iter().map(record).collect::<Vec<_>>())
    }

    fn log(batches: &[Bytes]) -> Disk {
        Disk::decode(sample::log(0, batches))
    }

    /// Records 1 and 2 are acknowledged, 3 is unknown, 4 was not appended.
    fn history() -> History {
        let mut history = History::default();
        let place = |offset| Place { offset, epoch: 1 };
        for (id, outcome) in [
            (1, Outcome::Acknowledged(place(0))),
            (2, Outcome::Acknowledged(place(1))),
            (3, Outcome::Unknown(place(2))),
            (4, Outcome::NotAppended),
        ] {
            history.outcome(Id(id), outcome).expect("consistent");
        }
        history
    }

    fn three(batches: &[Bytes]) -> [Disk; 3] {
        [log(batches), log(batches), log(batches)]
    }

    fn judge(batches: &[Bytes], high_watermark: i64) -> Checked {
        final_state(&history(), &three(batches), high_watermark)
    }

    #[test]
    fn kept_promises_pass() {
        judge(&[batch(0, 1, &[1, 2, 3]), batch(3, 2, &[5])], 4).expect("with the unknown record");
        judge(&[batch(0, 1, &[1, 2]), batch(2, 2, &[5])], 3).expect("without it");
        // Above the high watermark logs may differ.
        let mut logs = three(&[batch(0, 1, &[1, 2])]);
        logs[2] = log(&[batch(0, 1, &[1, 2]), batch(2, 1, &[3])]);
        final_state(&history(), &logs, 2).expect("a longer log");
    }

    #[test]
    fn each_broken_promise_is_found() {
        for (batches, high_watermark, check) in [
            (vec![batch(0, 1, &[1])], 1, "acknowledged-lost"),
            (vec![batch(0, 1, &[1]), batch(1, 1, &[2])], 1, "acknowledged-lost"),
            (vec![batch(0, 1, &[1, 5])], 2, "acknowledged-lost"),
            (vec![batch(0, 1, &[1]), batch(1, 2, &[2])], 2, "acknowledged-lost"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 1, &[2])], 3, "record-twice"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 1, &[3]), batch(3, 1, &[3])], 4, "record-twice"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 1, &[5, 3])], 4, "unknown-moved"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 2, &[3])], 3, "unknown-moved"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 2, &[4])], 3, "not-appended"),
            (vec![batch(0, 1, &[1, 2]), batch(2, 2, &[4])], 2, "not-appended"),
            (vec![batch(0, 1, &[1, 2]), batch(4, 2, &[5])], 2, "clean-stop"),
            (vec![batch(0, 1, &[1, 2])], 3, "identical"),
        ] {
            assert_eq!(check_of(judge(&batches, high_watermark)), check, "{batches:?}");
        }
    }

    #[test]
    fn logs_that_differ_below_the_high_watermark_are_found() {
        let mut logs = three(&[batch(0, 1, &[1, 2]), batch(2, 2, &[5])]);
        logs[1] = log(&[batch(0, 1, &[1, 2]), batch(2, 2, &[6])]);
        final_state(&history(), &logs, 2).expect("they differ above");
        assert_eq!(check_of(final_state(&history(), &logs, 3)), "identical");
    }

    #[test]
    fn a_majority_must_have_what_is_acknowledged() {
        let (whole, short) = ([batch(0, 1, &[1, 2])], [batch(0, 1, &[1])]);
        let logs = [log(&whole), log(&short), log(&whole)];
        majority_has_acknowledged(&history(), &logs).expect("two of three");
        let logs = [log(&whole), log(&short), log(&short)];
        assert_eq!(
            check_of(majority_has_acknowledged(&history(), &logs)),
            "acknowledged-on-majority"
        );
    }

    /// A log from 2 on, and a snapshot to there of keys 1 and 0.
    fn cleaned(last: &[(u64, u128)]) -> Disk {
        let record = |(key, id): &(u64, u128)| {
            let (name, value) = (key.to_string(), Some(Id(*id).to_string()));
            let config = ConfigRecord { name, value, ..Default::default() };
            MetadataRecord::Config(config).encode(0).expect("it encodes")
        };
        let records: Vec<_> = last.iter().map(record).collect();
        Disk::decode(sample::with_snapshot(2, &records, &[batch(2, 1, &[3])]))
    }

    #[test]
    fn a_log_that_begins_later_is_made_up_by_its_snapshot() {
        let whole = log(&[batch(0, 1, &[1, 2]), batch(2, 1, &[3])]);
        let good = || cleaned(&[(1, 1), (0, 2)]);
        let logs = [whole, good(), good()];
        majority_has_acknowledged(&history(), &logs).expect("in the snapshots");
        final_state(&history(), &logs, 3).expect("the same from 2 on");
        assert_eq!(snapshots(&history(), &logs, 2).expect("of both"), 1);
        let damaged = Disk::decode(sample::files(&[("2-1.checkpoint", &[])]));
        let mut later = good();
        later.log.start = 3;
        for (other, check) in [
            (cleaned(&[(1, 1)]), "snapshots-differ"),
            (damaged, "snapshot-damaged"),
            (later, "hole"),
        ] {
            assert_eq!(check_of(snapshots(&history(), &[good(), other], 2)), check);
        }
        for (last, check) in [
            (&[(1, 1)][..], "snapshot-lacks"),
            (&[(1, 1), (0, 4)], "not-appended"),
            (&[(1, 3), (0, 2)], "snapshot-state"),
            (&[(1, 1), (0, 1)], "snapshot-state"),
        ] {
            assert_eq!(check_of(snapshots(&history(), &[cleaned(last)], 2)), check, "{last:?}");
        }
    }
}
