//! Levels, large snapshot items, streams and the checks of a snapshot.

use std::io::Read as _;

use super::*;
use crate::sessions::Sessions;

const LARGE: usize = 8 << 20;

fn upgraded() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.set_level(Some(0));
    fixture
}

impl Fixture {
    fn set_level(&mut self, lowest: Option<u32>) {
        assert!(matches!(self.apply_record(Level::new(2, lowest).record()), Update::Level(_)));
        assert!(matches!(self.updates.try_recv(), Ok(Update::Applied(_, it)) if it.is_empty()));
    }
}

/// Returns the records of a snapshot, or the reason why it fails.
fn records(snapshot: Snapshot, level: Level) -> Result<Vec<Bytes>, String> {
    let records: Vec<_> =
        snapshot.into_records(level, &Default::default(), &Sessions::default()).collect();
    assert!(
        records.iter().all(|it| it.len() <= quorate_storage::SnapshotContent::MAX_RECORD_BYTES)
    );
    match records.iter().position(Bytes::is_empty) {
        Some(index) => Err(String::from_utf8_lossy(&records[index + 1]).into_owned()),
        None => Ok(records),
    }
}

fn load(records: &[Bytes], load: impl FnOnce(&mut SnapshotReader<'_>) -> Result<()>) -> Result<()> {
    let mut records = records.iter().cloned();
    let (_, mut reader) =
        SnapshotReader::open(&mut records, &mut Sessions::default(), &mut Default::default())?;
    load(&mut reader)?;
    reader.finish()
}

fn pattern(len: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..251).repeat(len / 251 + 1);
    bytes.truncate(len);
    bytes
}

/// A command is the version that it requires.
struct Versioned;

impl App for Versioned {
    type Command = u32;
    type Reply = ();

    fn apply(&mut self, _: &Context, _: u32) -> Result<()> {
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read()
    }

    fn required_version(command: &u32) -> u32 {
        *command
    }
}

#[test]
fn version_2_of_the_stored_format_does_not_change() {
    assert_eq!(hex(&Level::of_new_cluster()), "510208000000040000000000");
    let command = Proposal::of::<Versioned>(&7, None).unwrap().into_record(WRITER, 2);
    assert_eq!(hex(&command), "51020a00000000000000ab0000000000000002000000070100000007");
    let snapshot: Vec<_> = upgraded().host.snapshot().unwrap().map(|it| hex(&it)).collect();
    assert_eq!(snapshot, ["51020800000004000000000100000000", "51010500000000", "510106"]);
    let parts = records(Snapshot::new([pattern(LARGE)]), Level::new(2, None)).unwrap();
    assert_eq!([&parts[1], &parts[8]].map(|it| hex(&it[..3])), ["51020b", "510105"]);
}

#[test]
fn replicas_refuse_a_command_above_the_lowest_version_and_the_leader_keeps_it_out_of_format_1() {
    let command = || Proposal::of::<Versioned>(&1, None);
    let too_low = Err(crate::versions::refusal(1, Some(0), &[]));
    assert_eq!(upgraded().apply(command()), too_low);

    let mut leader = Fixture::new();
    leader.lead(Epoch(1));
    assert_eq!(leader.call(&writer([command()]).next_request(Epoch(1), 0).unwrap().1).1, 0);
    for record in [Level::of_new_cluster(), record::begin(record::CHECK).into()] {
        assert!(record::validate::<u32>(&record, Level::new(2, None), 1).is_err());
    }
}

#[test]
fn only_the_first_leader_of_a_marked_directory_switches_at_once() {
    for (first_epoch, is_new) in [(2, true), (1, false)] {
        let mut leader = Fixture::new();
        leader.host.bootstrap(&[Level::of_new_cluster()]);
        leader.host.skip_control_batch(at(1, first_epoch));
        leader.lead(Epoch(2));
        leader.host.poll(Instant::default());
        let mut actions = leader.host.take_actions();
        assert_eq!(actions.any(|it| matches!(it, ServiceAction::Append { .. })), is_new);
    }
}

#[test]
fn a_state_that_a_restored_history_refuses_gets_into_no_snapshot() {
    let mut fixture = Fixture::new();
    fixture.end = 20;
    fixture.apply(Proposal::command(&0_u32, None)).unwrap();
    let update = fixture.load(vec![history::begin(at(0, 0)), history::end()]);
    assert!(matches!(update, Update::Failed(it) if it.contains("up to offset 21")));
    assert!(fixture.host.snapshot().is_none());
}

#[test]
fn large_replies_are_dropped_before_small_ones_and_sessions_stay() {
    let mut fixture = upgraded();
    let ids = 2..=68;
    ids.clone().for_each(|_| drop(fixture.apply(Proposal::open_session(100)).unwrap()));
    for session in ids {
        fixture.apply(in_session(session, 1, if session < 52 { 1 } else { 1 << 20 })).unwrap();
    }
    let mut restored = Fixture::new();
    assert!(matches!(restored.load(fixture.host.snapshot().unwrap().collect()), Update::Level(_)));
    restored.updates.try_recv().unwrap();
    restored.end = fixture.end;
    for mut fixture in [fixture, restored] {
        assert_eq!(fixture.apply(in_session(2, 1, 0)), Ok(Output::Reply(vec![b'r'])));
        assert_eq!(fixture.apply(in_session(52, 1, 0)), Err(WriteError::ReplyNotKept));
        assert!(fixture.apply(in_session(68, 1, 0)).is_ok());
        assert_eq!(fixture.apply(in_session(52, 2, 0)), Ok(Output::Reply(Vec::new())));
    }
}

#[test]
fn items_and_streams_of_any_size_are_read_either_way() {
    for len in [0, 1, (1 << 20) - 3, (1 << 20) - 2, LARGE - 131, LARGE - 130, LARGE] {
        let (bytes, source) = (pattern(len), std::io::Cursor::new(pattern(len)));
        let snapshot = Snapshot::new([bytes.clone(), bytes.clone()])
            .chain(Snapshot::stream(source.clone()))
            .chain(Snapshot::write(move |out| {
                out.stream(|stream| Ok(stream.write_all(source.get_ref())?))?;
                out.item(&7_u32)
            }));
        let records = records(snapshot, Level::new(2, None)).unwrap();
        let read = |from: &mut SnapshotReader<'_>| {
            let mut streamed = Vec::new();
            assert!(from.read::<Vec<u8>>()? == bytes);
            from.stream()?.read_to_end(&mut streamed)?;
            assert!(streamed == bytes && from.read::<u64>().is_err());
            assert!(from.read::<Vec<u8>>()? == bytes);
            drop(from.stream()?);
            assert_eq!(from.read::<u32>()?, 7);
            Ok(())
        };
        load(&records, read).unwrap();
        let skip = |from: &mut SnapshotReader<'_>| (0..5).try_for_each(|_| from.stream().map(drop));
        assert!((0..records.len()).all(|len| load(&records[..len], skip).is_err()));
    }
}

#[test]
fn format_1_has_no_parts() {
    let stream = |len| Snapshot::stream(std::io::Cursor::new(pattern(len)));
    let joined = records(stream(3 << 20), Level::FIRST).unwrap();
    assert!(joined.len() == 2 && joined[0][3..] == pattern(3 << 20));
    for snapshot in [stream(LARGE), Snapshot::new([pattern(LARGE)])] {
        assert!(records(snapshot, Level::FIRST).unwrap_err().contains("needs stored format 2"));
    }
}

#[test]
fn a_snapshot_that_could_not_be_loaded_is_discarded() {
    struct OneWay;
    impl Codec for OneWay {
        fn encode(&self, _: &mut Vec<u8>) -> Result<()> {
            Ok(())
        }

        fn decode(_: &[u8]) -> Result<OneWay> {
            Err("one way".into())
        }
    }
    let many = || Snapshot::new(0..30_000_u32);
    let ignored = |out: &mut SnapshotWriter| {
        drop(out.stream(|_| Err("ignored".into())));
        Ok(())
    };
    let cases = [
        (Snapshot::new([OneWay]), "could not be loaded again: one way"),
        (Snapshot::write(|out| out.item(&OneWay)), "one way"),
        (Snapshot::write(ignored), "ignored"),
        (Snapshot::write(|_| panic!("a bug")), "panicked: a bug"),
        (
            many().verify(|from| from.read::<u64>().map(drop)),
            "trial load failed: an item is no u64",
        ),
        (many().verify(|_| Ok(())), "did not read all"),
        (Snapshot::new([1_u32]).verify(|_| Ok(())), "did not read all"),
    ];
    for (snapshot, reason) in cases {
        let error = records(snapshot, Level::new(2, None)).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    let sound = many().verify(|from| from.records::<u32>().try_for_each(|it| it.map(drop)));
    assert_eq!(records(sound, Level::FIRST).unwrap().len(), 30_001);
}

#[test]
fn dropping_a_snapshot_ends_its_writer() {
    let view = std::sync::Arc::new(7_u32);
    let held = view.clone();
    let endless =
        Snapshot::write(move |out| std::iter::repeat(*held).try_for_each(|it| out.item(&it)));
    assert!(
        endless
            .into_records(Level::FIRST, &Default::default(), &Sessions::default())
            .nth(5)
            .is_some()
    );
    assert_eq!(std::sync::Arc::strong_count(&view), 1);
}

#[cfg(feature = "serde")]
#[test]
fn json_is_strict_only_for_what_format_2_has_written() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Ratio {
        value: f64,
    }
    impl Json for Ratio {}

    struct Last(f64);
    impl App for Last {
        type Command = Ratio;
        type Reply = ();

        fn apply(&mut self, _: &Context, ratio: Ratio) -> Result<()> {
            // The application's own data can be older than the format.
            Ratio::decode(br#"{"value":1,"removed":2}"#)?;
            Ratio { value: f64::NAN }.encode(&mut Vec::new())?;
            self.0 = ratio.value;
            Ok(())
        }

        fn snapshot(&self) -> Result<Snapshot> {
            Ok(Snapshot::new([Ratio { value: self.0 }]))
        }

        fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
            from.read().map(|Ratio { value }| self.0 = value)
        }
    }

    let replay = |level: Level, json: &str| {
        let mut machine = Machine::open(Last(0.0), "test", WRITER, |_| true, drop).unwrap();
        let command = Proposal::command(&json.to_owned(), None).unwrap().into_record(WRITER, 1);
        let mut records = Vec::from_iter((level.format > 1).then(|| level.record()));
        records.push(command);
        let batch = batch::batches(encode_data(1, 1, 0, &records)).next().unwrap().unwrap();
        machine.apply(&CommittedBatch::new(batch).unwrap());
        machine.state().read(|last| last.0)
    };
    let (exact, json) = (1010.0 / 67.0, r#"{"value":15.074626865671641}"#);
    assert!(Ratio::decode(br#"{"value":1,"removed":2}"#).is_ok());
    let as_before = serde_json::from_str::<Ratio>(json).unwrap().value;
    assert_eq!(replay(Level::FIRST, json), Some(as_before));
    assert_eq!(replay(Level::new(2, None), json), Some(exact));
    let with_fee = r#"{"value":1.0,"fee":5}"#;
    assert_eq!(replay(Level::FIRST, with_fee), Some(1.0));
    assert_eq!(replay(Level::new(2, None), with_fee), None);

    for level in [Level::FIRST, Level::new(2, None)] {
        assert!(records(Last(f64::NAN).snapshot().unwrap(), level).is_err());
        let (stored, mut last) = (records(Last(exact).snapshot().unwrap(), level), Last(0.0));
        load(&stored.unwrap(), |from| last.load(from)).unwrap();
        assert_eq!(last.0, exact);
        let stored = records(Snapshot::new([with_fee.to_owned()]), level).unwrap();
        assert_eq!(load(&stored, |from| last.load(from)).is_ok(), level.format == 1);
    }
}
