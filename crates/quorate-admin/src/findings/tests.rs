use quorate_core::alarms::Alarm;
use quorate_rpc::diagnostics;
use quorate_wire::message::{DescribedLink, Listener, ReplicaDiagnostics};

use super::FindingKind::*;
use super::*;

fn host(id: i32) -> String {
    format!("c{id}")
}

fn voter(id: &i32) -> DescribedVoter {
    let endpoints = vec![Listener { host: host(*id), port: 9093, ..Default::default() }];
    DescribedVoter { voter_id: *id, endpoints, ..Default::default() }
}

/// Diagnoses two leaders, each given as its id, epoch and voters.
fn kinds(leaders: [(i32, i32, &[i32]); 2]) -> Vec<FindingKind> {
    let mut survey = Survey::default();
    for (node_id, epoch, voters) in leaders {
        let view = DescribeReplicaResponse {
            node_id,
            epoch,
            leader_id: node_id,
            role: "leader".to_owned(),
            voters: voters.iter().map(voter).collect(),
            ..Default::default()
        };
        survey.add_reachable(Endpoint::new("c", 9093), Some(view));
    }
    survey.findings(None).iter().map(|finding| finding.kind).collect()
}

#[test]
fn a_deposed_leader_is_no_second_history() {
    assert_eq!(kinds([(1, 4, &[1, 2, 3]), (2, 5, &[1, 2, 3])]), []);
    assert_eq!(kinds([(1, 4, &[1, 2, 3]), (2, 4, &[1, 2, 3])]), [TwoHistories]);
    assert_eq!(kinds([(1, 4, &[1]), (2, 5, &[2])]), [TwoHistories]);
}

#[test]
fn two_histories_keep_the_faults_and_list_both_sides() {
    let mut survey = Survey::default();
    for (node_id, log_end_offset, ids) in
        [(1, 16, &[1, 2, 3][..]), (2, 17, &[1, 2, 3]), (3, 30, &[3])]
    {
        let is_reformatted = node_id == 3;
        let directory = Uuid([if is_reformatted { 9 } else { 1 }; 16]);
        let voters =
            ids.iter().map(|id| DescribedVoter { voter_directory_id: directory, ..voter(id) });
        let mut view = DescribeReplicaResponse {
            node_id,
            log_end_offset,
            leader_id: 3,
            role: if is_reformatted { "leader" } else { "follower" }.to_owned(),
            integrity_fault: (!is_reformatted).then(|| "two histories".to_owned()),
            voters: voters.collect(),
            ..Default::default()
        };
        let alarm = |fault| Alarm::new(IntegrityFault, quorate_core::NodeId(node_id), fault, "");
        let alarms = view.integrity_fault.iter().map(alarm).map(diagnostics::describe_alarm);
        let encoded = diagnostics::encode(ReplicaDiagnostics {
            alarms: alarms.collect(),
            ..Default::default()
        });
        view.unknown.push(ReplicaDiagnostics::TAG, encoded);
        survey.add_reachable(Endpoint::new(&host(node_id), 9093), Some(view));
    }
    let causes = crate::assess(&crate::Evidence::new(&survey, None)).causes;
    let subjects: Vec<_> = causes.iter().map(|it| (it.kind, it.node)).collect();
    assert_eq!(subjects, [(TwoHistories, -1), (IntegrityFault, 1), (IntegrityFault, 2)]);
    let sides = "voters 1, 2, 3: node 1 at c1:9093 (log end 16), node 2 at c2:9093 (log end 17). \
                 The side with voters 3: node 3 at c3:9093 (log end 30)";
    assert!(causes[0].cause().ends_with(sides), "{}", causes[0].cause());
    survey.nodes[0].view.as_mut().unwrap().log_end_offset = 99;
    assert!(survey.findings(None).iter().all(|it| it.kind != ReplacedDirectory));
}

fn link(to: i32, outcome: &str) -> DescribedLink {
    let mut link = DescribedLink::default();
    (link.node_id, link.host, link.port, link.outcome) = (to, host(to), 9093, outcome.to_owned());
    link.reason = "a\nreason".to_owned();
    link
}

/// Diagnoses the view of voter 1 of three.
fn own(leader_id: i32, links: &[DescribedLink]) -> Vec<(FindingKind, i32)> {
    let voters = [1, 2, 3].iter().map(voter).collect();
    let mut view = DescribeReplicaResponse { node_id: 1, leader_id, voters, ..Default::default() };
    let encoded = diagnostics::encode(ReplicaDiagnostics {
        links: Some(links.to_vec()),
        ..Default::default()
    });
    view.unknown.push(ReplicaDiagnostics::TAG, encoded);
    let findings = diagnose_node(&view);
    assert!(findings.iter().all(|it| !it.message.contains('\n') && !it.next_step().is_empty()));
    findings.iter().map(|finding| (finding.kind, finding.node)).collect()
}

#[test]
fn one_node_tells_why_it_has_no_leader() {
    let both = |outcome| [link(2, outcome), link(3, outcome)];
    assert_eq!(own(-1, &both(DescribedLink::OK)), [(NoLeader, -1)]);
    assert_eq!(own(-1, &both(DescribedLink::UNREACHABLE)), [(MajorityDown, -1)]);
    assert_eq!(own(-1, &both(DescribedLink::UNAUTHENTICATED)), [(AuthenticationFailed, 1)]);
    assert_eq!(own(-1, &both(DescribedLink::UNAUTHORIZED)), [(AuthorizationFailed, 1)]);
    assert_eq!(
        own(-1, &both(DescribedLink::UNRESOLVED)),
        [(UnresolvableName, 1), (MajorityDown, -1)]
    );
    let mut one_way = both(DescribedLink::UNREACHABLE);
    one_way.iter_mut().for_each(|link| link.is_one_way = true);
    assert_eq!(own(-1, &one_way), [(OneWayPartition, 1)]);
}

#[test]
fn outdated_failures_are_ignored() {
    assert_eq!(own(2, &[link(2, DescribedLink::OK)]), []);
    let down = link(3, DescribedLink::UNREACHABLE);
    assert_eq!(own(1, std::slice::from_ref(&down)), [(VoterDown, 3)]);
    let [mut returned, mut moved, mut old] = [down.clone(), down.clone(), down];
    (returned.age_ms, returned.heard_ms) = (500, 100);
    moved.port = 1;
    old.age_ms = 9000;
    for link in [returned, moved, old] {
        assert_eq!(own(1, &[link]), []);
    }
}
