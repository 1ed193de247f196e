use std::net::{Ipv6Addr, SocketAddr};

use quorate_core::message::ErrorCode;
use quorate_network::Resolver;
use quorate_wire::message::{DescribeReplicaResponse, FetchResponse};

use super::Action::{Create, Fail, Join, Repair, Wait};
use super::Mode::{InitialVoters, Peers, Recovery, Requested, SoleVoter, Unanimous};
use super::Verdict::{
    Empty, Java, KnowsLeader, New, OtherCluster, Own, Records, Refused, Rejected, Silent,
};
use super::contact::{is_own, judge_java, judge_view};
use super::*;
use crate::Connector;

const MODES: [Mode; 6] = [SoleVoter, Requested, Unanimous, InitialVoters, Peers, Recovery];

#[rustfmt::skip]
const TABLE: [(Verdict, [Action; 6]); 10] = [
    //              SoleVoter Requested Unanimous InitialVoters Peers   Recovery
    (Records,      [Join,     Join,     Join,     Join,         Join,   Fail]),
    (Java,         [Join,     Join,     Join,     Join,         Join,   Fail]),
    (KnowsLeader,  [Join,     Join,     Join,     Join,         Join,   Create]),
    (Empty,        [Create,   Create,   Wait,     Create,       Create, Create]),
    (New,          [Create,   Create,   Create,   Create,       Create, Create]),
    (OtherCluster, [Create,   Fail,     Wait,     Create,       Create, Create]),
    (Rejected,     [Fail,     Fail,     Wait,     Create,       Repair, Fail]),
    (Refused,      [Fail,     Fail,     Wait,     Create,       Wait,   Fail]),
    (Silent,       [Wait,     Create,   Wait,     Create,       Wait,   Create]),
    (Own,          [Create,   Create,   Wait,     Create,       Create, Create]),
];

fn report(host: &str, verdict: Verdict) -> Report {
    Report { address: Endpoint::new(host, 9093), verdict, reason: String::new() }
}

#[test]
fn every_verdict_and_pair_of_verdicts_in_every_mode() {
    for (column, mode) in MODES.into_iter().enumerate() {
        assert_eq!(decide(mode, &[]).action, Create);
        for (first, row) in TABLE {
            assert_eq!(
                decide(mode, &[report("a", first)]).action,
                row[column],
                "{mode:?} {first:?}"
            );
            for (second, other) in TABLE {
                let mut by_rank = [Join, Repair, Fail, Wait, Create].into_iter();
                let expected = by_rank.find(|it| [row[column], other[column]].contains(it));
                let decision = decide(mode, &[report("a", first), report("b", second)]);
                assert_eq!(Some(decision.action), expected, "{mode:?} {first:?} {second:?}");
                assert_eq!(decision.causes.is_empty(), decision.action == Create);
            }
        }
    }
}

#[test]
fn only_a_sole_voter_waits_for_every_address_of_a_name() {
    let reports = [report("a/::1", Own), report("a/::2", Silent), report("a/::3", New)];
    let actions = |reports| MODES.map(|mode| decide(mode, reports).action);
    assert_eq!(actions(&reports[..]), [Wait, Create, Create, Create, Create, Create]);
    assert_eq!(actions(&reports[..2]), [Wait, Create, Wait, Create, Wait, Create]);
}

#[test]
fn verdicts_of_a_view() {
    for (error_code, cluster, log_end_offset, leader_id, epoch, voters, verdict) in [
        (31, "", 0, -1, 0, 0, Rejected),
        (0, "other", 5, 1, 1, 1, OtherCluster),
        (0, "ours", 5, -1, 1, 1, Records),
        (0, "ours", 0, 1, 1, 0, KnowsLeader),
        (0, "ours", 0, -1, 1, 0, Empty),
        (0, "ours", 0, -1, 0, 1, Empty),
        (0, "ours", 0, -1, 0, 0, New),
    ] {
        let view = DescribeReplicaResponse {
            error_code,
            cluster_id: cluster.to_owned(),
            log_end_offset,
            leader_id,
            epoch,
            voters: vec![Default::default(); voters],
            ..Default::default()
        };
        assert_eq!(judge_view(&view, "ours").0, verdict, "{view:?}");
    }
}

#[test]
fn a_java_controller_is_empty_only_in_epoch_zero() {
    let none = ErrorCode::NONE;
    for (error, partition_error, epoch, verdict) in [
        (none, ErrorCode::NOT_LEADER_OR_FOLLOWER, 0, Empty),
        (none, ErrorCode::NOT_LEADER_OR_FOLLOWER, -1, Rejected),
        (none, ErrorCode::FENCED_LEADER_EPOCH, 1, Java),
        (ErrorCode::INCONSISTENT_CLUSTER_ID, none, 0, OtherCluster),
        (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, none, 0, Rejected),
    ] {
        let responses = vec![Default::default()];
        let mut response = FetchResponse { error_code: error.0, responses, ..Default::default() };
        response.responses[0].partitions.push(Default::default());
        let partition = &mut response.responses[0].partitions[0];
        (partition.error_code, partition.current_leader.leader_epoch) = (partition_error.0, epoch);
        assert_eq!(judge_java(&response).0, verdict, "{response:?}");
    }
}

#[tokio::test]
async fn a_node_knows_its_own_address_under_any_name() {
    let connector = Connector::plaintext().with_resolver(Resolver::new(|name| match name {
        "dual" => Ok(vec![(Ipv6Addr::LOCALHOST, 0).into(), SocketAddr::from(([127, 0, 0, 1], 0))]),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    }));
    for (host, port, own, expected) in [
        ("unknown", 9093, "unknown", true),
        ("unknown", 9093, "0.0.0.0", false),
        ("dual", 9093, "127.0.0.1", true),
        ("dual", 9093, "0.0.0.0", true),
        ("dual", 9094, "0.0.0.0", false),
        ("pods/127.0.0.1", 9093, "dual", true),
        ("pods/127.0.0.2", 9093, "dual", false),
    ] {
        let (address, own) = (Endpoint::new(host, port), [Endpoint::new(own, 9093)]);
        assert_eq!(is_own(&connector, &address, &own).await, expected, "{address} {own:?}");
    }
}
