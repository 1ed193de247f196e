//! The replicated clock, and the records of format 3.

use super::*;
use crate::clock::{Clock, Stamper};
use crate::header::Header;
use crate::origin::Origin;

fn ms(ms: u64) -> Instant {
    Instant::from_start(Duration::from_millis(ms))
}

#[test]
fn version_3_of_the_stored_format_does_not_change() {
    assert_eq!(hex(&Level::new(3, None).record()), "51030d000000040000000000");
    assert_eq!(hex(&stamp(ms(1))), "51030e00000000000f4240");
    let mut header = Header {
        origin: Origin::of(&Sizes(0)).unwrap(),
        digest: Some((6, 7)),
        ..Header::default()
    };
    [2, 5].into_iter().for_each(|reading| header.clock.on_stamp(Epoch(9), reading));
    let clock =
        "00000025 00000010 00000000000000000000000000000003 01 00000004 00000009 0000000000000005";
    let origin =
        "00000022 01 00000004 00000000 00000008 0000000000000001 00000008 f92b2e22724a2e86 00";
    let expected = format!("510310 {clock} {origin} 01 00000004 00000006 0000000000000007");
    assert_eq!(hex(&record::with_value(record::HEADER, &header)), expected.replace(' ', ""));
}

#[test]
fn only_a_leader_writes_a_stamp() {
    assert!(record::validate::<u32>(&stamp(ms(1)), Level::new(3, None), 0).is_err());
}

#[test]
fn only_the_readings_of_one_epoch_are_compared() {
    let mut clock = Clock::default();
    for (epoch, reading, time) in [
        (1, 500, 0),
        (1, 510, 10),
        (1, 505, 10),
        (1, 511, 11),
        (2, 9000, 11),
        (3, 4, 11),
        (3, 6, 13),
    ] {
        clock.on_stamp(Epoch(epoch), reading);
        assert_eq!(clock.time, Duration::from_nanos(time));
    }
}

#[test]
fn a_leader_has_one_tick_in_flight_and_uses_no_reading_from_before_it_began() {
    let (mut stamper, mut clock) = (Stamper::new(Epoch(1)), Clock::default());
    assert_eq!(stamper.stamp(ms(100)), None);
    stamper.began = Some(ms(100));
    assert_eq!(stamper.stamp(ms(100)), None);
    assert_eq!(stamper.next_tick(&clock, Duration::MAX), Some(ms(101)));
    assert!(stamper.stamp(ms(101)).is_some());
    assert_eq!(stamper.next_tick(&clock, Duration::ZERO), None);
    clock.on_stamp(Epoch(1), 101_000_000);
    for (deadline, tick) in [(0, 111), (11, 112), (999, 1100), (u64::MAX, 1101)] {
        assert_eq!(stamper.next_tick(&clock, Duration::from_millis(deadline)), Some(ms(tick)));
    }
}

#[test]
fn an_application_without_a_deadline_gets_no_stamps() {
    let mut leader = Fixture::new();
    leader.apply_record(Level::new(3, Some(0)).record());
    leader.lead(Epoch(1));
    let request = writer([Proposal::command(&0_u32, None)]).next_request(Epoch(1), 0).unwrap().1;
    assert_eq!((leader.call(&request).1, leader.host.deadline()), (1, None));
    assert!(!leader.host.service().reports().is_stamping(Epoch(1)));
}

#[test]
fn a_state_without_a_digest_is_replaced_only_if_its_bytes_were_equal() {
    let [empty, used] = [0, 5].map(|count| Origin::of(&Sizes(count)).unwrap().unwrap());
    assert!(used.check(&empty, false).is_ok() && used.check(&used, true).is_ok());
    assert!(used.check(&empty, true).unwrap_err().to_string().contains("may differ"));
}

#[test]
fn a_deadline_and_an_origin_in_memory_have_the_fields_of_release_0_1_3() {
    type OldOrigin = (u32, u64, u64, Option<u64>);
    let origin = Origin::of(&Sizes(0)).unwrap().map(Origin::in_memory);
    let header = Header { origin, digest: Some((1, 7)), ..Header::default() };
    let records = header.with_deadline(1, Some(Duration::from_nanos(9))).records();
    let fields = records.map(|record| {
        assert_eq!(Header::decode(&record[3..]).unwrap().origin, origin);
        let (_, old, digest): (Clock, Option<OldOrigin>, Option<(u32, u64)>) =
            Codec::decode(&record[3..]).unwrap();
        assert_eq!(old.map(|it| (it.0, it.1)), Some((0xdead_11fe, 1 << 63 | 1)));
        digest
    });
    assert_eq!(Vec::from_iter(fields), [Some((0xdead_11ff, 9)), Some((1, 7))]);
}
