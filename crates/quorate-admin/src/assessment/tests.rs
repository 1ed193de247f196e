use quorate_core::NodeId;
use quorate_core::alarms::Alarm;
use quorate_rpc::diagnostics;
use quorate_wire::message::{
    ClusterHealth, DescribeQuorumResponsePartition, DescribedAlarm, DescribedVoter, PartitionCount,
    ReplicaDiagnostics, ReplicaState,
};

use super::FindingKind::*;
use super::*;
use crate::Endpoint;

const MIB: u64 = 1 << 20;

/// The view of one of three voters, led by node 1. Each alarm is a kind and its subject.
fn view(node_id: i32, alarms: &[(FindingKind, i32)], free_mib: u64) -> DescribeReplicaResponse {
    let voters = [1, 2, 3].map(|voter_id| DescribedVoter { voter_id, ..Default::default() }).into();
    let mut view = DescribeReplicaResponse {
        node_id,
        leader_id: 1,
        is_voter: true,
        voters,
        ..Default::default()
    };
    let alarm = |&(kind, node): &(FindingKind, i32)| Alarm::new(kind, NodeId(node), "a", "B");
    let encoded = diagnostics::encode(ReplicaDiagnostics {
        alarms: alarms.iter().map(alarm).map(diagnostics::describe_alarm).collect(),
        free_bytes: i64::try_from(free_mib * MIB).unwrap(),
        ..Default::default()
    });
    view.unknown.push(ReplicaDiagnostics::TAG, encoded);
    view
}

fn inspection(views: [DescribeReplicaResponse; 3]) -> Inspection {
    let mut survey = Survey::default();
    for view in views {
        survey.add_reachable(Endpoint::new(&format!("c{}", view.node_id), 9093), Some(view));
    }
    let voter =
        |replica_id| ReplicaState { replica_id, last_fetch_timestamp: 9, ..Default::default() };
    let current_voters = [1, 2, 3].map(voter).into();
    let partition =
        DescribeQuorumResponsePartition { leader_id: 1, current_voters, ..Default::default() };
    let mut leader = QuorumDescription::new(Endpoint::new("c1", 9093), partition, Vec::new());
    leader.assess(&survey);
    Inspection { survey, leader: Some(leader) }
}

fn health(under_replicated: i32) -> ClusterHealth {
    let missing = PartitionCount { count: under_replicated, ..Default::default() };
    ClusterHealth { under_replicated: Some(missing), ..Default::default() }
}

/// The evidence of a ready node whose voters all fetch.
fn of_node<'a>(view: &DescribeReplicaResponse) -> Evidence<'a> {
    let mut evidence = Evidence::of_node(view);
    evidence.voters = Some(Voters::from_fetches([1, 2, 3].map(|id| (id, Some(Duration::ZERO)))));
    evidence.cluster = ClusterReport::of_node(view, Some(&health(0)), 0, view.node_id == 1);
    evidence
}

fn subjects(findings: &[Finding]) -> Vec<(FindingKind, i32)> {
    findings.iter().map(|finding| (finding.kind, finding.node)).collect()
}

#[test]
fn missing_evidence_is_never_healthy() {
    let own = view(1, &[], 999);
    let verdict = |change: &dyn Fn(&mut Evidence<'_>)| {
        let mut evidence = of_node(&own);
        change(&mut evidence);
        assess(&evidence).verdict
    };
    assert_eq!(verdict(&|_| {}), Verdict::Healthy);
    assert_eq!(verdict(&|evidence| evidence.voters = None), Verdict::Unknown);
    assert_eq!(verdict(&|evidence| evidence.is_incomplete = true), Verdict::Warning);
    for (health, is_active, expected) in [
        (None, true, Verdict::Unknown),
        (Some(ClusterHealth::default()), true, Verdict::Unknown),
        (Some(health(1)), true, Verdict::WaitingForReplicas),
        (Some(health(0)), false, Verdict::HealthyInPart),
    ] {
        let report = ClusterReport::of_node(&own, health.as_ref(), 0, is_active);
        assert_eq!(verdict(&|evidence| evidence.cluster = report.clone()), expected);
    }
    let silent =
        Voters::from_fetches([(1, Some(Duration::ZERO)), (2, Some(Duration::ZERO)), (3, None)]);
    assert_eq!(verdict(&|evidence| evidence.voters = Some(silent.clone())), Verdict::Warning);
}

#[test]
fn a_command_a_leader_and_a_follower_agree_on_each_impaired_voter() {
    for (kind, reporter) in [
        (LaggingVoter, 1),
        (StuckVoter, 1),
        (UnderRepair, 3),
        (IntegrityFault, 3),
        (ChangedVoterList, 3),
    ] {
        let own = |id| view(id, &[(kind, 3)][..usize::from(id == reporter)], 999);
        let all = inspection([1, 2, 3].map(own));
        let leader_view = own(1);
        let mut follower = of_node(&own(2));
        follower.leader_view = Some(&leader_view);
        for mut evidence in [of_node(&leader_view), follower] {
            evidence.inspection = Some((&all, Duration::ZERO));
            assert_eq!(assess(&evidence).tolerated_failures, Some(0), "{kind:?}");
        }
        let command = assess(&Evidence::new(&all.survey, all.leader.as_ref()));
        assert_eq!(command.tolerated_failures, Some(0), "{kind:?}");
        assert!(all.has_impaired_voter());
    }
}

#[test]
fn old_evidence_does_not_lower_a_quorum_that_has_recovered() {
    let own = view(1, &[], 999);
    let tolerated = |earlier: &Inspection, age| {
        let mut evidence = of_node(&own);
        evidence.inspection = Some((earlier, age));
        assess(&evidence).tolerated_failures
    };
    let repairing = inspection([own.clone(), view(2, &[], 999), view(3, &[(UnderRepair, 3)], 999)]);
    assert_eq!(tolerated(&repairing, MAX_AGE_OF_VOTERS), Some(1));
    let lagging =
        inspection([view(1, &[(LaggingVoter, 3)], 999), view(2, &[], 999), view(3, &[], 999)]);
    assert_eq!(tolerated(&lagging, Duration::ZERO), Some(1), "the node's current view holds");
}

#[test]
fn a_page_repeats_only_the_kinds_that_need_no_login() {
    let leader_view =
        view(1, &[(WeakSecurity, 1), (AuthenticationFailed, 1), (NoFitSpare, -1)], 999);
    let mut evidence = of_node(&view(2, &[], 999));
    evidence.leader_view = Some(&leader_view);
    assert_eq!(subjects(&assess(&evidence).causes), [(NoFitSpare, -1)]);
}

#[test]
fn low_disk_space_warns_everywhere_and_holds_up_no_restart() {
    let all = inspection([view(1, &[], 0), view(2, &[], 256), view(3, &[], 255)]);
    let expected = [(LowDiskSpace, 1), (LowDiskSpace, 3)];
    let command = assess(&Evidence::new(&all.survey, all.leader.as_ref()));
    assert_eq!(subjects(&command.warnings), expected);
    assert_eq!((command.findings.len(), command.tolerated_failures), (0, Some(1)));
    let mut page = of_node(&view(1, &[], 0));
    page.inspection = Some((&all, Duration::from_secs(60)));
    let page = assess(&page);
    assert_eq!((subjects(&page.causes), page.verdict), (expected.into(), Verdict::Warning));
}

#[test]
fn a_newer_releases_finding_about_a_broker_holds_up_no_restart() {
    let own = view(1, &[], 999);
    let alarm = DescribedAlarm { code: "newer".to_owned(), ..Default::default() };
    let mut health = health(0);
    health.alarms.push(alarm);
    let mut evidence = of_node(&own);
    evidence.cluster = ClusterReport::of_node(&own, Some(&health), 0, true);
    let assessment = assess(&evidence);
    assert_eq!((assessment.findings.len(), assessment.warnings.len()), (0, 1));
}

#[test]
fn the_metadata_alone_makes_no_finding_of_a_fenced_broker() {
    let mut health = health(5);
    health.down.push(11);
    let mut report = ClusterReport::default();
    report.add_metadata(health.clone(), 3);
    assert!(report.findings.is_empty() && report.information[0].starts_with("broker 11 is fenced"));
    health.offline_count = 1;
    report.add_metadata(health, 3);
    assert_eq!(subjects(&report.findings), [(OfflinePartitions, -1)]);
}
