mod format_2;
mod format_3;

use std::net::Ipv4Addr;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_core::{Instant, ListenerName, NodeId, OffsetAndEpoch};
use quorate_driver::service::{
    HostConfig, ReplyId, RequestContext, ServiceAction, ServiceHost, ServiceInput, ServiceRequest,
};
use quorate_driver::{CommittedBatch, LeaderToken, Leadership, StateMachine};
use quorate_rpc::ApiKey;
use quorate_rpc::client::decode_answer;
use quorate_wire::batch::{self, encode_data};
use quorate_wire::frame::{SIZE_LEN, encode_request};
use quorate_wire::message::{EnvelopeRequest, EnvelopeResponse};

use super::*;

/// Replies with as many bytes as the command says, and counts its commands.
struct Sizes(u32);

impl App for Sizes {
    type Command = u32;
    type Reply = Vec<u8>;

    fn apply(&mut self, _: &Context, size: u32) -> Result<Vec<u8>> {
        self.0 += 1;
        Ok(vec![b'r'; size as usize])
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.0]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.read()?;
        Ok(())
    }
}

const WRITER: u64 = 0xab;

struct Fixture {
    host: ServiceHost<Machine<Sizes>>,
    updates: mpsc::Receiver<Update<Vec<u8>>>,
    end: i64,
}

impl Fixture {
    fn new() -> Fixture {
        let (sender, updates) = mpsc::channel();
        let report = move |update| sender.send(update).unwrap();
        let machine = Machine::open(Sizes(0), "test", WRITER, |_| true, report).unwrap();
        Fixture { host: ServiceHost::new(machine, HostConfig::new([0; 32])), updates, end: 1 }
    }

    fn apply_record(&mut self, record: Bytes) -> Update<Vec<u8>> {
        let batch = batch::batches(encode_data(self.end, 1, 0, &[record])).next().unwrap().unwrap();
        self.end += 1;
        self.host.apply(&CommittedBatch::new(batch).unwrap());
        self.updates.try_recv().unwrap()
    }

    fn apply(
        &mut self,
        proposal: Result<Proposal, WriteError>,
    ) -> Result<Output<Vec<u8>>, WriteError> {
        match self.apply_record(proposal.unwrap().into_record(WRITER, 1)) {
            Update::Applied(_, mut results) => results.remove(0).result,
            other => panic!("{other:?}"),
        }
    }

    fn load(&mut self, records: Vec<Bytes>) -> Update<Vec<u8>> {
        self.host.load(&mut quorate_driver::SnapshotReader::new(
            at(9, 1),
            0,
            &mut [Ok(records)].into_iter(),
        ));
        self.updates.try_recv().unwrap()
    }

    fn lead(&mut self, epoch: Epoch) {
        let token = Some(LeaderToken::new(epoch));
        self.host.leader_changed(&Leadership { epoch, leader: Some(NodeId(1)), token });
    }

    /// Returns the response, and the number of appended records.
    fn call(&mut self, request: &EnvelopeRequest) -> (EnvelopeResponse, usize) {
        let frame = Bytes::from(encode_request(0, 1, "", request).unwrap().concat());
        let (listener, now) = (ListenerName::new("L"), Instant::default());
        let context = RequestContext::anonymous(listener, Ipv4Addr::LOCALHOST.into(), now);
        let request = ServiceRequest::parse(frame.slice(SIZE_LEN..), context).unwrap();
        self.host.push(ServiceInput::Request { id: ReplyId::new(1), request });
        self.host.poll(now);
        let mut appended = 0;
        for action in self.host.take_actions() {
            match action {
                ServiceAction::Append { records, .. } => appended += records.len(),
                ServiceAction::Reply { response: Some(frame), .. } => {
                    return (decode_answer(ApiKey::Envelope, 0, frame).unwrap(), appended);
                }
                other => panic!("{other:?}"),
            }
        }
        panic!("no response");
    }
}

fn at(offset: i64, epoch: i32) -> OffsetAndEpoch {
    OffsetAndEpoch::new(Offset(offset), Epoch(epoch))
}

fn in_session(session: u64, sequence: u64, size: u32) -> Result<Proposal, WriteError> {
    Proposal::command(&size, Some((SessionId(session), sequence)))
}

fn writer<const N: usize>(proposals: [Result<Proposal, WriteError>; N]) -> Writer<usize, Vec<u8>> {
    let mut writer = Writer::new(WRITER, "test", 8 << 20);
    for (token, proposal) in proposals.into_iter().enumerate() {
        writer.submit(proposal.unwrap(), Instant::default() + Duration::from_secs(1), token);
    }
    writer
}

fn errors(writer: &mut Writer<usize, Vec<u8>>) -> Vec<(usize, WriteError)> {
    writer.take_finished().into_iter().map(|(token, result)| (token, result.unwrap_err())).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn version_1_of_the_stored_format_does_not_change() {
    let ids = "00000000000000ab0000000000000002";
    let record = |proposal: Result<Proposal, _>| hex(&proposal.unwrap().into_record(WRITER, 2));
    assert_eq!(record(Proposal::command(&7_u32, None)), format!("510101{ids}00000007"));
    assert_eq!(record(Proposal::open_session(9)), format!("510102{ids}00000009"));
    let session = "00000000000000010000000000000003";
    assert_eq!(record(in_session(1, 3, 2)), format!("510103{ids}{session}00000002"));

    let mut fixture = Fixture::new();
    fixture.apply(Proposal::open_session(9)).unwrap();
    fixture.apply(in_session(1, 3, 2)).unwrap();
    let snapshot: Vec<_> = fixture.host.snapshot().unwrap().map(|record| hex(&record)).collect();
    let session = format!("510104{session}0000000000000002017272");
    assert_eq!(snapshot, [&session, "51010500000001", "510106"]);

    type Value = ((String, i32), Option<bool>, Result<(), Bytes>);
    let value: Value = (("a".to_owned(), -2), Some(false), Err(Bytes::from("b")));
    let mut bytes = Vec::new();
    value.encode(&mut bytes).unwrap();
    assert_eq!(hex(&bytes), "000000090000000161fffffffe0000000201000062");
    assert_eq!(Value::decode(&bytes).unwrap(), value);
    assert!((0..bytes.len() - 1).all(|len| Value::decode(&bytes[..len]).is_err()));
}

#[test]
fn a_later_format_or_an_incomplete_snapshot_stops_the_machine() {
    let failure = |update| match update {
        Update::Failed(message) => message,
        other => panic!("{other:?}"),
    };
    let later = Fixture::new().apply_record(Bytes::from_static(b"Q\x03\x01"));
    assert!(failure(later).contains("upgrade this node"));
    let mut records: Vec<_> = Fixture::new().host.snapshot().unwrap().collect();
    assert!(matches!(Fixture::new().load(records.clone()), Update::Loaded(_)));
    assert!(failure(Fixture::new().load(records[..1].to_vec())).contains("ends early"));
    records.insert(0, records[0].clone());
    assert!(failure(Fixture::new().load(records)).contains("did not read all"));
}

#[test]
fn stored_replies_are_bounded_in_format_1() {
    let mut fixture = Fixture::new();
    for _ in 1..=18 {
        fixture.apply(Proposal::open_session(100)).unwrap();
    }
    for session in 1..=17 {
        fixture.apply(in_session(session, 1, 1 << 20)).unwrap();
    }
    // The unused session 18 is the oldest, but evicting it frees no bytes.
    for session in [18, 1] {
        let expired = WriteError::SessionExpired(SessionId(session));
        assert_eq!(fixture.apply(in_session(session, 1, 0)), Err(expired));
    }
    fixture.apply(in_session(2, 2, 2 << 20)).unwrap();
    assert_eq!(fixture.apply(in_session(2, 2, 0)), Err(WriteError::ReplyNotKept));
    assert_eq!(fixture.host.service().state().read(|app| app.0), Some(18));
}

#[test]
fn the_leader_appends_a_request_once_and_only_what_it_can_decode() {
    let mut leader = Fixture::new();
    let mut writer = writer([Proposal::command(&(), None), Proposal::command(&1_u32, None)]);
    let request = writer.next_request(Epoch(2), 0).unwrap().1;
    leader.lead(Epoch(1));
    let (refusal, appended) = leader.call(&request);
    assert_eq!((ErrorCode(refusal.error_code), appended), (ErrorCode::NOT_LEADER_OR_FOLLOWER, 0));

    // The first attempt may still arrive, so a refused retry must not start a new request.
    assert_eq!(writer.next_request(Epoch(2), 0).unwrap().1, request);
    assert!(!writer.on_response(0, &refusal));
    assert_eq!(writer.next_request(Epoch(2), 0).unwrap().1, request);

    leader.lead(Epoch(2));
    let (response, appended) = leader.call(&request);
    assert_eq!((appended, leader.call(&request)), (1, (response.clone(), 0)));
    assert!(writer.on_response(0, &response));
    let reason = "expected 4 bytes, but found 0".to_owned();
    assert_eq!(errors(&mut writer), [(0, WriteError::Rejected(reason))]);

    for len in 0..request.request_data.len() {
        let request_data = request.request_data.slice(..len);
        leader.lead(Epoch(2));
        assert_eq!(leader.call(&EnvelopeRequest { request_data, ..Default::default() }).1, 0);
    }
    let mut foreign = Writer::<(), ()>::new(1, "other", 1000);
    foreign.submit(Proposal::command(&1_u32, None).unwrap(), Instant::default(), ());
    let (response, _) = leader.call(&foreign.next_request(Epoch(2), 0).unwrap().1);
    assert_eq!(ErrorCode(response.error_code), ErrorCode::INCONSISTENT_CLUSTER_ID);
}

#[test]
fn a_write_is_sent_again_only_when_the_log_proves_that_it_was_lost() {
    let mut writer = writer([Proposal::command(&1_u32, None), in_session(1, 1, 1)]);
    let send = |writer: &mut Writer<_, _>, epoch| {
        writer.next_batch(Epoch(epoch)).map_or(0, |(_, records)| records.len())
    };
    assert_eq!([send(&mut writer, 1), send(&mut writer, 2)], [2, 0]);
    writer.on_update(Update::Control(at(5, 2)));
    assert_eq!([send(&mut writer, 1), send(&mut writer, 2)], [0, 2]);

    // The snapshot may include both, and only the session can tell.
    writer.on_update(Update::Loaded(at(9, 3)));
    assert_eq!(errors(&mut writer), [(0, WriteError::Unknown)]);
    let (batch, records) = writer.next_batch(Epoch(3)).unwrap();
    writer.on_not_appended(&batch);
    writer.expire(writer.deadline().unwrap());
    assert_eq!((records.len(), errors(&mut writer)), (1, vec![(1, WriteError::Unknown)]));
}

#[test]
fn an_expired_request_does_not_hold_up_later_writes() {
    let mut writer = writer([Proposal::command(&1_u32, None)]);
    let (expired, now) = (writer.next_request(Epoch(1), 0).unwrap().1, writer.deadline().unwrap());
    writer.submit(Proposal::command(&2_u32, None).unwrap(), now + Duration::from_secs(1), 1);
    writer.expire(now);
    assert_eq!(errors(&mut writer), [(0, WriteError::Unknown)]);

    let mut leader = Fixture::new();
    leader.lead(Epoch(1));
    let next = writer.next_request(Epoch(1), 0).unwrap().1;
    assert_ne!(next, expired);
    assert_eq!([leader.call(&next).1, leader.call(&expired).1], [1, 0]);
}

#[cfg(feature = "serde")]
#[test]
fn a_command_that_json_cannot_restore_is_refused() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Ratio(f64);
    impl Json for Ratio {}
    assert!(Proposal::command(&Ratio(0.5), None).is_ok());
    assert!(matches!(Proposal::command(&Ratio(f64::NAN), None), Err(WriteError::Invalid(_))));
}

#[test]
fn requests_in_flight_together_are_appended_once_each_in_any_order() {
    let (mut leader, mut writer, epoch) = (Fixture::new(), writer([]), Epoch(1));
    leader.lead(epoch);
    let (mut busy, mut requests) = (0, Vec::new());
    for token in 0..33 {
        writer.submit(Proposal::command(&1_u32, None).unwrap(), Instant::default(), token);
        requests.extend(writer.next_request(epoch, busy).inspect(|it| busy |= 1 << it.0));
    }
    assert_eq!(requests.len(), 32);
    // Only the last one arrives before the connection breaks.
    assert_eq!(leader.call(&requests[31].1).1, 1);
    let mut appended = Vec::new();
    while let Some((slot, request)) = writer.next_request(epoch, 0) {
        let (response, count) = leader.call(&request);
        assert!(writer.on_response(slot, &response));
        appended.push(count);
    }
    assert_eq!(appended, [&[1; 31][..], &[0, 1]].concat());
}
