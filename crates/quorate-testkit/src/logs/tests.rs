//! The reader and the comparisons detect each kind of difference.

use quorate_wire::batch::encode_data;

use super::sample::{files, log, snapshot, with_snapshot};
use super::*;

fn data(base: i64, epoch: i32, value: &'static str) -> Bytes {
    encode_data(base, epoch, 1, &[Bytes::from(value)])
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = format!("{:#}", result.expect_err(expected));
    assert!(error.contains(expected), "{error}");
}

#[test]
fn a_log_ends_at_a_torn_batch_a_gap_or_a_lower_epoch() {
    let next = data(2, 2, "c");
    for (name, batch, error) in [
        ("2.log", next.slice(..40), "2.log at byte 0"),
        ("2.log", next.slice(..next.len() - 1), "2.log at byte 0"),
        ("2.log", vec![0; 100].into(), "2.log at byte 0"),
        ("2.log", data(3, 2, "c"), "offset 3 follows 2"),
        ("2.log", data(2, 1, "c"), "epoch 1 follows 2"),
        ("3.log", data(3, 2, "c"), "3.log follows offset 2"),
    ] {
        let (first, second) = ([data(0, 1, "a")], [data(1, 2, "b")]);
        let log =
            files(&[(name, &[batch]), ("1.log", &second), ("1.index", &[]), ("0.log", &first)]);
        assert_eq!((log.end(), log.batches().count()), (2, 3), "{error}");
        fails(log.batches().collect::<Result<Vec<_>>>(), error);
    }
}

#[test]
fn logs_must_be_complete_and_equal_below_the_end() {
    let batches = [data(0, 1, "w"), data(1, 1, "x"), data(2, 1, "y")];
    let first = log(0, &batches);
    let other = log(0, &[data(0, 1, "w"), data(1, 1, "x"), data(2, 1, "z")]);
    assert_eq!(compare(&[&first, &other], 2).unwrap().bytes, 2 * batches[0].len());
    fails(compare(&[&first, &first, &other], 3), "differ below offset 3");
    fails(compare(&[&first, &first], 4), "ends at 3");
    let gap = log(0, &[data(0, 1, "w"), data(2, 1, "y")]);
    fails(compare(&[&first, &gap], 3), "offset 2 follows 1");
    fails(compare(&[&first, &log(1, &batches[1..])], 3), "starts at 1");
    let cleaned = with_snapshot(1, &["w".into()], &batches[1..]);
    assert_eq!(compare(&[&first, &cleaned], 3).unwrap().records, 2);
    fails(compare(&[&other, &cleaned], 3), "differ");
    fails(compare(&[&with_snapshot(4, &["w".into()], &[]), &first], 4), "ends at 3");
}

#[test]
fn snapshots_must_be_whole_and_equal() {
    let of = |batches: &[Bytes]| files(&[("5-1.checkpoint", batches)]).snapshots.remove(0);
    let whole = snapshot(&["a".into(), "b".into()]);
    let compare = |other: &[Bytes]| compare_snapshots(of(&whole).values(), of(other).values());
    compare(&whole).unwrap();
    fails(compare(&snapshot(&["a".into(), "c".into()])), "differ at record 1");
    fails(compare(&snapshot(&["a".into()])), "differ at record 1");
    fails(compare(&whole[..2]), "the footer is missing");
    fails(compare(&[data(0, 1, "a")]), "the header");
    fails(compare(&[whole[0].clone(), whole[2].clone()]), "offset 3 follows 1");
    fails(compare(&[&whole[..], &[data(4, 1, "c")]].concat()), "follows the footer");
}
