//! Frames that Kafka's own controllers sent: each is understood, and written again with the same bytes.

use std::path::Path;

use bytes::Bytes;
use quorate_core::ids::{Endpoints, Epoch, NodeId, Offset};
use quorate_core::message::{
    ErrorCode, FetchOutcome, FetchResponse, FetchSnapshotResponse, KRaftVersion, LogRange,
    Received, Request, Response, SnapshotRange, Unreachable,
};
use quorate_rpc::client::{Origin, correlation_id, decode_response, encode_request};
use quorate_rpc::server::{Decoded, ServerContext, decode_request, encode_response};
use quorate_rpc::{ApiKey, api_of, api_versions};
use serde_json::Value;

/// An exchange as it was captured; the frames without their lengths.
struct Pair {
    number: u64,
    api: ApiKey,
    version: i16,
    client_id: String,
    cluster_id: String,
    request: Bytes,
    response: Bytes,
    /// The response as Kafka prints it.
    json: Value,
}

fn pairs() -> Vec<Pair> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/wire/frames.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let number = |line: &Value, name: &str| line[name].as_i64().unwrap();
    lines
        .chunks(2)
        .filter_map(|pair| {
            let [request, response] = pair else { panic!("an odd line") };
            let key = i16::try_from(number(request, "apiKey")).unwrap();
            Some(Pair {
                number: request["pair"].as_u64().unwrap(),
                api: api_versions::SERVED.into_iter().find(|api| api.code() == key)?,
                version: i16::try_from(number(request, "version")).unwrap(),
                client_id: request["clientId"].as_str().unwrap().to_owned(),
                cluster_id: request["json"]["clusterId"].as_str().unwrap_or("any").to_owned(),
                request: unhex(request),
                response: unhex(response),
                json: response["json"].clone(),
            })
        })
        .collect()
}

fn unhex(line: &Value) -> Bytes {
    let hex = line["hex"].as_str().unwrap();
    let bytes = (8..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap());
    bytes.collect()
}

fn context(cluster_id: &str) -> ServerContext {
    ServerContext {
        cluster_id: cluster_id.to_owned(),
        kraft_version: KRaftVersion(1),
        listeners: Endpoints::new(),
    }
}

/// Without the length in front.
fn body(slices: Vec<Bytes>) -> Bytes {
    let whole: Bytes = slices.concat().into();
    assert_eq!(whole.len() - 4, usize::try_from(correlation_id(&whole).unwrap()).unwrap());
    whole.slice(4..)
}

/// What a server would have to send for a client to receive this.
fn sent(response: Response<Received>) -> (Response<LogRange>, Vec<Bytes>) {
    let mut records = Vec::new();
    let response = match response {
        Response::Vote(response) => Response::Vote(response),
        Response::BeginQuorumEpoch(response) => Response::BeginQuorumEpoch(response),
        Response::EndQuorumEpoch(response) => Response::EndQuorumEpoch(response),
        Response::FetchSnapshot(response) => {
            let FetchSnapshotResponse { error, current, snapshot, slice } = response;
            let slice = slice.map(|slice| {
                let len = u32::try_from(slice.bytes.len()).unwrap();
                records.push(slice.bytes);
                let (position, size) = (slice.position, slice.size);
                SnapshotRange { id: snapshot, position, len, size }
            });
            Response::FetchSnapshot(FetchSnapshotResponse { error, current, snapshot, slice })
        }
        Response::AddVoter(outcome) => Response::AddVoter(outcome),
        Response::RemoveVoter(outcome) => Response::RemoveVoter(outcome),
        Response::UpdateVoter(response) => Response::UpdateVoter(response),
        Response::UpdateKRaftVersion(outcome) => Response::UpdateKRaftVersion(outcome),
        Response::AlterQuorum(outcome) => Response::AlterQuorum(outcome),
        Response::ApiVersions(levels) => Response::ApiVersions(levels),
        Response::DescribeQuorum(response) => Response::DescribeQuorum(response),
        Response::DescribeReplica(response) => Response::DescribeReplica(response),
        Response::TopLevel(error) => panic!("never comes in: {error:?}"),
        Response::Fetch(FetchResponse { error, current, high_watermark, log_start, outcome }) => {
            let outcome = match outcome {
                FetchOutcome::Diverging(end) => FetchOutcome::Diverging(end),
                FetchOutcome::Snapshot(id) => FetchOutcome::Snapshot(id),
                FetchOutcome::Records(received) => {
                    assert_eq!(received.rejected, None);
                    records = received.batches.into_iter().map(|batch| batch.bytes).collect();
                    let (from, to) = (Offset(0), Offset(0));
                    FetchOutcome::Records(LogRange { from, to, max_bytes: 0, generation: 0 })
                }
            };
            Response::Fetch(FetchResponse { error, current, high_watermark, log_start, outcome })
        }
    };
    (response, records)
}

#[test]
fn captured_exchanges_are_written_again_byte_for_byte() {
    let mut count = 0;
    // Kafka's tools name no cluster, and change features that are not ours.
    let of_tools = [
        ApiKey::ApiVersions,
        ApiKey::UpdateFeatures,
        ApiKey::AddRaftVoter,
        ApiKey::RemoveRaftVoter,
    ];
    for pair in pairs().into_iter().filter(|pair| !of_tools.contains(&pair.api)) {
        count += 1;
        let (context, what) = (context(&pair.cluster_id), format!("pair {}", pair.number));
        let decoded = decode_request(pair.request.clone(), &context).unwrap();
        let Decoded::Request(request, format) = decoded else { panic!("{what} needs the replica") };
        assert_eq!((api_of(&request), format.api), (pair.api, pair.api), "{what}");
        let origin = Origin { client_id: &pair.client_id, cluster_id: &pair.cluster_id };
        let id = correlation_id(&pair.response).unwrap();
        let again = encode_request(&request, pair.version, id, &origin).unwrap();
        assert_eq!(body(again), pair.request, "{what}: {request:?}");

        let now_ms = 1_900_000_000_000;
        let response =
            decode_response(pair.api, pair.version, pair.response.clone(), now_ms).unwrap();
        let shown = format!("{what}: {response:?}");
        let (response, records) = sent(response);
        let again = encode_response(format, &response, records, &context, now_ms).unwrap();
        assert_eq!(body(again), pair.response, "{shown}");
    }
    assert_eq!(count, 51);
}

/// The captured Fetch answers: the number of the pair, the answer, and its partition as JSON.
fn fetches() -> Vec<(u64, FetchResponse<Received>, Value)> {
    let fetches = pairs().into_iter().filter(|pair| pair.api == ApiKey::Fetch).map(|pair| {
        let response = decode_response(pair.api, pair.version, pair.response, 0).unwrap();
        let Response::Fetch(fetch) = response else { panic!("{response:?}") };
        (pair.number, fetch, pair.json["responses"][0]["partitions"][0].clone())
    });
    fetches.collect()
}

// A mix-up of offsets that both directions share would write the same bytes again.
#[test]
fn a_captured_answer_has_these_values() {
    let (_, fetch, _) = fetches().into_iter().find(|(pair, ..)| *pair == 22).unwrap();
    assert_eq!(fetch.high_watermark, Some(Offset(17)));
    assert_eq!(fetch.log_start, Some(Offset(0)));
    assert_eq!((fetch.current.leader, fetch.current.epoch), (Some(NodeId(2)), Epoch(1)));
    let FetchOutcome::Records(received) = fetch.outcome else { panic!("records") };
    assert_eq!(received.batches.len(), 1);
    assert_eq!((received.batches[0].base, received.batches[0].end), (Offset(17), Offset(18)));
}

#[test]
fn every_captured_answer_has_the_values_of_its_json() {
    let captured = fetches();
    assert_eq!(captured.len(), 26);
    for (pair, fetch, json) in captured {
        let known = |name: &str| json[name].as_i64().filter(|offset| *offset >= 0).map(Offset);
        assert_eq!(fetch.high_watermark, known("highWatermark"), "pair {pair}");
        assert_eq!(fetch.log_start, known("logStartOffset"), "pair {pair}");
        assert_eq!(i64::from(fetch.error.0), json["errorCode"].as_i64().unwrap(), "pair {pair}");
        let current = &json["currentLeader"];
        assert_eq!(i64::from(fetch.current.epoch.0), current["leaderEpoch"].as_i64().unwrap());
        let leader = current["leaderId"].as_i64().filter(|id| *id >= 0);
        assert_eq!(fetch.current.leader.map(|id| i64::from(id.0)), leader, "pair {pair}");
        let (part, end) = match fetch.outcome {
            FetchOutcome::Diverging(at) => ("divergingEpoch", at),
            FetchOutcome::Snapshot(at) => ("snapshotId", at),
            FetchOutcome::Records(_) => continue,
        };
        assert_eq!(Some(end.offset.0), json[part]["endOffset"].as_i64(), "pair {pair}");
        assert_eq!(Some(i64::from(end.epoch.0)), json[part]["epoch"].as_i64(), "pair {pair}");
    }
}

#[test]
fn captured_fetches_carry_batches_and_control_records() {
    let (mut batches, mut control) = (0, 0);
    for (_, fetch, _) in fetches() {
        let FetchOutcome::Records(received) = fetch.outcome else { continue };
        batches += received.batches.len();
        control += received.batches.iter().map(|batch| batch.control.len()).sum::<usize>();
    }
    assert!(batches > 5 && control > 1, "{batches} batches, {control} control records");
}

#[test]
fn captured_slices_of_a_snapshot_carry_bytes() {
    let mut slices = 0;
    for pair in pairs().into_iter().filter(|pair| pair.api == ApiKey::FetchSnapshot) {
        let response = decode_response(pair.api, pair.version, pair.response, 0).unwrap();
        let Response::FetchSnapshot(FetchSnapshotResponse { slice: Some(slice), .. }) = response
        else {
            continue;
        };
        slices += 1;
        let end = slice.position + slice.bytes.len() as u64;
        assert!(!slice.bytes.is_empty() && end <= slice.size, "pair {}", pair.number);
    }
    assert!(slices > 0);
}

#[test]
fn captured_api_versions_lead_to_the_highest_common_versions() {
    let mut asked_again = 0;
    for pair in pairs().into_iter().filter(|pair| pair.api == ApiKey::ApiVersions) {
        let decoded = decode_request(pair.request, &context("any")).unwrap();
        let Decoded::Answer(answer) = decoded else { panic!("it needs no state") };
        assert_eq!(correlation_id(&body(answer)), correlation_id(&pair.response));
        match api_versions::decode_response(pair.version, pair.response).unwrap() {
            api_versions::Answer::AskAgain(version) => {
                assert_eq!((pair.version, version), (5, 4));
                asked_again += 1;
            }
            api_versions::Answer::Versions(versions) => {
                assert_eq!(versions.choose(ApiKey::Vote), Some(2));
                assert!(matches!(versions.choose(ApiKey::Fetch), Some(17 | 18)));
                assert_eq!(versions.choose(ApiKey::DescribeReplica), None);
                assert_eq!(versions.feature("kraft.version"), Some((0, 1)));
            }
        }
    }
    assert_eq!(asked_again, 1);
}

#[test]
fn a_request_of_another_cluster_is_refused_at_the_top_level() {
    for pair in pairs() {
        let wrong = context("another");
        let decoded = decode_request(pair.request, &wrong).unwrap();
        let has_no_cluster_id = matches!(
            decoded,
            Decoded::Request(Request::DescribeQuorum | Request::DescribeReplica, _)
        );
        let has_no_cluster_id = has_no_cluster_id
            || matches!(pair.api, ApiKey::ApiVersions | ApiKey::UpdateFeatures)
            || pair.cluster_id == "any";
        if has_no_cluster_id {
            continue;
        }
        let Decoded::Answer(answer) = decoded else { panic!("pair {}", pair.number) };
        let error = match decode_response(pair.api, pair.version, body(answer), 0) {
            Err(Unreachable::TopLevel(error)) => error,
            Ok(Response::AddVoter(outcome) | Response::RemoveVoter(outcome)) => outcome.error,
            other => panic!("pair {}: {other:?}", pair.number),
        };
        assert_eq!(error, ErrorCode::INCONSISTENT_CLUSTER_ID, "pair {}", pair.number);
    }
}

/// Every byte of every captured frame may be wrong, and every frame may end early.
#[test]
fn damaged_frames_are_refused_or_understood_but_never_fatal() {
    for pair in pairs() {
        let context = context(&pair.cluster_id);
        for at in 0..pair.request.len() {
            let _ = decode_request(pair.request.slice(..at), &context);
            for flip in [0x01, 0x80, 0xff] {
                let mut bytes = pair.request.to_vec();
                bytes[at] ^= flip;
                let _ = decode_request(bytes.into(), &context);
            }
        }
        for at in 0..pair.response.len().min(400) {
            let cut = pair.response.slice(..at);
            if pair.api == ApiKey::ApiVersions {
                let _ = api_versions::decode_response(pair.version, cut);
                continue;
            }
            assert!(decode_response(pair.api, pair.version, cut, 0).is_err());
            for flip in [0x01, 0x80, 0xff] {
                let mut bytes = pair.response.to_vec();
                bytes[at] ^= flip;
                let _ = decode_response(pair.api, pair.version, bytes.into(), 0);
            }
        }
    }
}
