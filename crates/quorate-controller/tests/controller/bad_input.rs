//! Oversized and mutated requests. The harness fails a test if the leader resigns.

use bytes::Bytes;
use quorate_core::message::code::*;
use quorate_driver::service::ServiceAction;
use quorate_wire::Uuid;
use quorate_wire::message::*;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::controllers::registration;
use crate::fixtures::*;
use crate::harness::*;
use crate::{admin, logs};

/// Checks that each topic fails with POLICY_VIOLATION, using memory in proportion to the request.
fn assert_too_large(h: &mut Harness, request: &CreateTopicsRequest, ending: &str) {
    let bytes = request_frame(7, request).len() as u64;
    let sent = h.send(request);
    let memory = allocation_counter::measure(|| h.settle()).bytes_max;
    assert!(memory < 2 * bytes + (48 << 20), "{memory} bytes for a request of {bytes}");
    let results = h.response(&sent).unwrap().topics;
    let expected = request.topics.iter().map(|topic| (&topic.name, POLICY_VIOLATION));
    assert!(results.iter().map(|result| (&result.name, result.error_code)).eq(expected));
    assert!(results[0].error_message.as_ref().unwrap().ends_with(ending), "{:?}", results[0]);
    assert_eq!(h.take_records(), []);
}

#[test]
fn limits_are_checked_before_records_are_generated() {
    let mut h = Harness::new();
    add_brokers(&mut h, (1..=1000).map(broker));
    let overflow = [topic("a", i32::MAX, 1), topic("b", i32::MAX, 1), topic("c", 3, 1)];
    assert_too_large(&mut h, &creation(overflow), "number of partitions per request.");
    assert_too_large(&mut h, &creation([topic("a", 10_000, 1)]), "large batch operation.");
    assert_too_large(&mut h, &creation([topic("a", 9999, 1000)]), "8388547 bytes.");
    let padded = format!("{:32767}", 1);
    let long_values = (0..300).map(|n| configured(&n.to_string(), &[("flush.ms", &padded)]));
    assert_too_large(&mut h, &creation(long_values), "8388547 bytes.");

    assert_eq!(create(&mut h, topic("a", 9999, 1)).error_code, 0);
    assert_eq!(h.take_batches().iter().map(Vec::len).collect::<Vec<_>>(), [10_000]);
    let results = h.call(&deletion(&vec![(Some("a"), Uuid::ZERO); 10_001])).responses;
    assert_eq!((results[10_000].error_code, h.take_records()), (POLICY_VIOLATION, vec![]));
}

#[test]
fn the_encoded_size_of_a_batch_is_limited_with_and_without_validate_only() {
    let mut h = Harness::start(formatted(FEATURES, config()), 1061);
    h.elect();
    add_brokers(&mut h, [broker(1)]);
    for validate_only in [true, false] {
        let request = CreateTopicsRequest { validate_only, ..creation([topic("t", 20, 1)]) };
        assert_too_large(&mut h, &request, "1000 bytes.");
    }
    assert_eq!(create(&mut h, topic("t", 5, 1)).error_code, 0);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_request_that_is_too_large_to_decode_gets_an_error_for_each_entry() {
    let request = creation((0..300_000).map(|n| topic(&n.to_string(), 1, 1)));
    assert_too_large(&mut cluster(), &request, "16777216 bytes of decoded entries.");
}

#[test]
fn oversized_partition_changes_write_nothing() {
    let mut h = Harness::new();
    add_brokers(&mut h, (1..=1000).map(broker));
    create(&mut h, topic("wide", 1, 1000));
    create(&mut h, topic("long", 1, 1));
    assert_eq!(h.call(&growth("long", 10_001, None)).results[0].error_code, 0);
    h.take_batches();
    for (count, limit) in [(i32::MAX, "partitions per request."), (10_001, "8388547 bytes.")] {
        let result = h.call(&growth("wide", count, None)).results.remove(0);
        assert_eq!(result.error_code, POLICY_VIOLATION);
        assert!(result.error_message.unwrap().ends_with(limit));
    }
    let moves: Vec<_> = (0..10_001).map(|index| (index, Some(&[1, 2][..]))).collect();
    assert_eq!(h.call(&reassignment("long", &moves)).error_code, POLICY_VIOLATION);
    assert_eq!(h.take_records(), []);
}

#[test]
fn a_long_topic_name_is_not_quoted_for_every_partition() {
    let (mut h, name) = (cluster(), "x".repeat(2000));
    let mut elected = h.call(&election(0, &[(&name, &vec![0; 20_001])])).replica_election_results;
    let last = elected[0].partition_result.pop().unwrap();
    assert_eq!((last.error_code, last.error_message), (UNKNOWN_TOPIC_OR_PARTITION, None));
    let mut moved = h.call(&reassignment(&name, &vec![(0, None); 20_001])).responses;
    let last = moved[0].partitions.pop().unwrap();
    assert_eq!((last.error_code, last.error_message), (UNKNOWN_TOPIC_OR_PARTITION, None));
}

#[test]
fn a_malformed_request_closes_its_connection() {
    let mut h = cluster();
    let frame = request_frame(7, &creation([topic("t", 1, 1)]));
    for missing in 1..10 {
        let id = h.send_frame(frame.slice(..frame.len() - missing)).unwrap();
        h.settle();
        assert_eq!(h.replies[&id], None);
    }
    assert_eq!((logs::take().matches("malformed request").count(), h.take_records()), (1, vec![]));
}

/// Returns Kafka's encoding of each controller request at each version, with a header.
pub(crate) fn golden_frames() -> Vec<Bytes> {
    let read = |name| {
        let path = format!("{}/../../testdata/wire/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap()
    };
    let text = read("rpc-admin") + &read("rpc-controller");
    let frames = text.lines().filter_map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let name = line["message"].as_str()?.strip_suffix("Request")?;
        let api = *ApiKey::ALL.iter().find(|api| api.name() == name)?;
        let (version, hex) =
            (i16::try_from(line["version"].as_i64()?).ok()?, line["hex"].as_str()?);
        let mut frame = [api.code().to_be_bytes(), version.to_be_bytes()].concat();
        frame.resize(if version >= api.flexible_since() { 11 } else { 10 }, 0);
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        frame.extend((0..hex.len()).step_by(2).map(byte));
        Some(frame.into())
    });
    frames.collect()
}

/// Returns requests that succeed on a new [`cluster`], so that mutations reach the later checks.
fn valid_frames() -> Vec<Bytes> {
    let configs = [("min.insync.replicas", "2"), ("min.cleanable.dirty.ratio", "0.5")];
    let manual = assigned("b", &[(0, &[1, 2]), (1, &[2, 3])]);
    let create = creation([topic("a", 2, 3), manual, configured("c", &configs)]);
    let features = FEATURES.iter().map(|&(name, max_supported_version)| RegisteredFeature {
        name: name.into(),
        max_supported_version,
        ..Default::default()
    });
    let register = BrokerRegistrationRequest {
        broker_id: 4,
        cluster_id: CLUSTER_ID.into(),
        listeners: registration(1, "A").listeners,
        features: features.collect(),
        log_dirs: vec![directory(4)],
        ..Default::default()
    };
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 1,
        broker_epoch: 0,
        current_metadata_offset: i64::MAX,
        ..Default::default()
    };
    vec![
        request_frame(4, &create),
        request_frame(7, &create),
        request_frame(0, &envelope(&create)),
        request_frame(6, &deletion(&["a", "b", "c"].map(|name| (Some(name), Uuid::ZERO)))),
        request_frame(0, &registration(1, "CONTROLLER")),
        request_frame(3, &growth("a", 5, None)),
        request_frame(3, &growth("b", 3, Some(&[&[3, 1]]))),
        request_frame(1, &reassignment("b", &[(0, Some(&[3, 2])), (1, Some(&[3]))])),
        request_frame(0, &reassignment("b", &[(0, None), (1, Some(&[1, 2]))])),
        request_frame(2, &election(0, &[("a", &[0, 1]), ("b", &[0, 1])])),
        request_frame(2, &feature_update(2, &[(FEATURES[1].0, 0)])),
        request_frame(0, &UnregisterBrokerRequest { broker_id: 3, ..Default::default() }),
        request_frame(0, &UnregisterControllerRequest { controller_id: 1, ..Default::default() }),
        request_frame(4, &register),
        request_frame(2, &heartbeat),
        crate::describe_brokers::frame(None),
    ]
}

#[test]
fn mutated_requests_end_once_and_leave_the_controller_working() {
    let corpora = [golden_frames(), valid_frames(), admin::valid_frames()];
    assert!(corpora[0].len() > 200);
    let mut writes = 0;
    for seed in 0..100 {
        let mut random = SplitMix64::seed_from_u64(seed);
        let mut below = |bound: usize| random.next_u32() as usize % bound;
        let mut h = if seed % 2 == 0 { cluster() } else { admin::secured(&[]) };
        for _ in 0..100 {
            let corpus = &corpora[below(corpora.len())];
            let mut frame = corpus[below(corpus.len())].to_vec();
            for _ in 0..below(4) {
                let (at, byte) = (below(frame.len()), [0, 1, 2, 0x7f, 0x80, 0xff][below(6)]);
                match below(6) {
                    0 => frame.insert(at, byte),
                    1 => _ = frame.remove(at),
                    2 | 3 => frame[at] ^= 1 << below(8),
                    _ => frame[at] = byte,
                }
            }
            let frame = match below(4) {
                0 => request_frame(0, &envelope_of(frame.into())),
                _ => frame.into(),
            };
            let Some(id) = h.send_frame(frame) else { continue };
            h.actions.clear();
            h.settle();
            let (reply, has_written) = (h.replies.remove(&id), !h.take_batches().is_empty());
            // The only other possible action passes the request to the Raft layer.
            h.actions.retain(|action| !matches!(action, ServiceAction::PublishFeatures(_)));
            assert_eq!(reply.iter().len() + h.actions.len(), 1, "seed {seed}");
            assert!(!has_written || reply.flatten().is_some(), "seed {seed}");
            writes += usize::from(has_written);
        }
        let log = logs::take();
        assert!(!log.contains("ERROR"), "seed {seed}: {log}");
        assert_eq!(h.state().check_indexes(), Ok(()), "seed {seed}");
        assert!(h.controller().statistics().is_active, "seed {seed}");
    }
    assert!(writes > 500, "{writes}");
}
