//! Recorded frames with random changes, sent to running nodes: each is answered or its connection closed, and the quorum
//! commits all the while. `cargo xtask interop mutations` sends many more, to processes whose memory it watches.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Endpoint;
use quorate_core::message::{ErrorCode, KRaftVersion, Request as Raft};
use quorate_rpc::client::decode_answer;
use quorate_rpc::server::{Decoded, ServerContext, decode_request};
use quorate_testkit::closed_port;
use quorate_testkit::frames::{Mutator, recorded_requests};
use quorate_wire::Message;
use quorate_wire::message::*;

use super::fake::{Answer, Asker, CLUSTER, Fake};
use super::nodes::{Pair, run};

const COUNT: u64 = 2000;

/// Items 2 and 12: an answer decodes at the version of its request, and refuses nobody for who it is.
fn check(request: &[u8], answer: Bytes) {
    let number = |at| i16::from_be_bytes([request[at], request[at + 1]]);
    let (api, version) = (ApiKey::from_code(number(4)), number(6));
    let error = match api.expect("an answer to what is no API") {
        ApiKey::Vote => decode::<VoteRequest>(version, answer).error_code,
        ApiKey::BeginQuorumEpoch => decode::<BeginQuorumEpochRequest>(version, answer).error_code,
        ApiKey::EndQuorumEpoch => decode::<EndQuorumEpochRequest>(version, answer).error_code,
        ApiKey::Fetch => decode::<FetchRequest>(version, answer).error_code,
        ApiKey::FetchSnapshot => decode::<FetchSnapshotRequest>(version, answer).error_code,
        ApiKey::DescribeQuorum => decode::<DescribeQuorumRequest>(version, answer).error_code,
        ApiKey::AddRaftVoter => decode::<AddRaftVoterRequest>(version, answer).error_code,
        ApiKey::RemoveRaftVoter => decode::<RemoveRaftVoterRequest>(version, answer).error_code,
        ApiKey::UpdateRaftVoter => decode::<UpdateRaftVoterRequest>(version, answer).error_code,
        ApiKey::UpdateFeatures => decode::<UpdateFeaturesRequest>(version, answer).error_code,
        // An unknown version is answered at version 0.
        ApiKey::ApiVersions if !ApiVersionsResponse::VERSIONS.contains(&version) => {
            decode::<ApiVersionsRequest>(0, answer).error_code
        }
        ApiKey::ApiVersions => decode::<ApiVersionsRequest>(version, answer).error_code,
        api => panic!("an answer to {api:?}"),
    };
    assert_ne!(error, ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0);
}

fn decode<R: Request>(version: i16, answer: Bytes) -> R::Response {
    decode_answer(R::API, version, answer).expect("the answer decodes")
}

#[test]
fn a_quorum_survives_mutated_frames() {
    run(async {
        let fake = Fake::start(|_| Answer::Close).await;
        let pair = Pair::impatient(fake.port);
        let frames = recorded_requests(CLUSTER).unwrap();
        assert!(frames.len() > 50);
        let mut mutator = Mutator::new(7);
        let mut commits = 0;
        for i in 0..COUNT {
            let frame = mutator.pick(&frames);
            let mutated = mutator.mutate(frame);
            let target = &pair.nodes[usize::try_from(i % 2).unwrap()];
            // What comes is a whole frame, or nothing.
            let mut asker = Asker::connect(target.port).await;
            let asked = asker.exchange(&mutated);
            match tokio::time::timeout(Duration::from_millis(20), asked).await {
                Ok(Some(answer)) => check(&mutated, answer),
                Ok(None) => {}
                Err(_) => drop(asker.finish(&[]).await),
            }
            if i % 50 == 0 {
                pair.commit().await;
                commits += 1;
            }
        }
        assert_eq!(commits, COUNT / 50);
    });
}

#[test]
fn mutated_frames_name_only_the_closed_loopback_port() {
    let context = ServerContext {
        cluster_id: CLUSTER.to_owned(),
        kraft_version: KRaftVersion(1),
        listeners: Default::default(),
    };
    let frames = recorded_requests(CLUSTER).unwrap();
    let (mut mutator, mut checked) = (Mutator::new(1), 0);
    for frame in frames.iter().cycle().take(30_000) {
        let mut stream = mutator.mutate(frame)[..].into();
        while let Ok(Some(frame)) = quorate_wire::frame::next_frame(&mut stream, usize::MAX) {
            let Ok(Decoded::Request(request, _)) = decode_request(frame, &context) else {
                continue;
            };
            let endpoints = match request {
                Raft::Fetch(request) => request.endpoints,
                Raft::BeginQuorumEpoch(request) => request.endpoints,
                Raft::EndQuorumEpoch(request) => request.endpoints,
                Raft::AddVoter(request) => request.endpoints,
                Raft::UpdateVoter(request) => request.endpoints,
                _ => continue,
            };
            for endpoint in endpoints.values() {
                assert_eq!(*endpoint, Endpoint::new("127.0.0.1", closed_port()));
                checked += 1;
            }
        }
    }
    assert!(checked > 200, "{checked}");
}
