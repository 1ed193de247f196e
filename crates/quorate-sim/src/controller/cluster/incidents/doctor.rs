//! Runs `quorate doctor` every few seconds: its requests, and the shipping assessment.

use std::collections::BTreeSet;

use quorate_admin::{ClusterReport, Evidence, FindingKind, QuorumDescription, Survey, assess};
use quorate_controller::describe_metadata;
use quorate_maintenance::condition::{Condition, Permission};
use quorate_maintenance::min_isr::Files;
use quorate_wire::message::{
    DescribeBrokersResponse, DescribeQuorumRequest, DescribeQuorumRequestTopic,
    DescribeReplicaResponse,
};

use super::Run;
use crate::clock::Micros;
use crate::controller::cluster::Cluster;
use crate::controller::cluster::network::Caller;
use crate::controller::rpc::{Body, Request, Response, code};
use crate::facts::Facts;
use crate::machine::{endpoint, node_id};
use crate::service::Effect;

#[derive(Default)]
pub(super) struct Doctor {
    /// The start of the latest round.
    started_at: Micros,
    quorum: Option<QuorumDescription>,
    view: Option<Box<DescribeBrokersResponse>>,
    pub(super) diagnosis: Option<Diagnosis>,
}

/// The result of one round.
#[derive(Clone)]
pub(super) struct Diagnosis {
    pub(super) at: Micros,
    pub(super) is_healthy: bool,
    /// Each cause, once for each node that it names. The node -1 is none.
    pub(super) findings: BTreeSet<(FindingKind, i32)>,
    pub(super) voters: Vec<i32>,
    /// The brokers that elections do not pass over.
    pub(super) working: BTreeSet<i32>,
    /// The time at which the round began.
    pub(super) began: Micros,
}

impl Diagnosis {
    pub(super) fn names(&self, node: i32) -> bool {
        self.findings.iter().any(|(_, named)| *named == node)
    }

    /// Whether a finding says that a broker cannot be relied on as a leader.
    pub(super) fn blames(&self, broker: i32) -> bool {
        use FindingKind::{IsolatedLeader, StalledBroker, UnstableBroker};
        let kinds = [StalledBroker, IsolatedLeader, UnstableBroker];
        kinds.iter().any(|kind| self.findings.contains(&(*kind, broker)))
    }

    pub(super) fn has(&self, kind: FindingKind) -> bool {
        self.findings.iter().any(|(own, _)| *own == kind)
    }
}

impl Doctor {
    pub(super) fn on_response(&mut self, response: Response) {
        match response {
            Response::DescribeQuorum(mut response) => {
                let partition = response.topics.pop().and_then(|mut topic| topic.partitions.pop());
                let described = partition.filter(|partition| partition.error_code == code::NONE);
                self.quorum = described.map(|partition| {
                    let leader = usize::try_from(partition.leader_id - 1).expect("a leader's id");
                    QuorumDescription::new(endpoint(leader), partition, response.nodes)
                });
            }
            Response::DescribeBrokers(view) if view.error_code == code::NONE => {
                self.view = Some(view);
            }
            _ => {}
        }
    }
}

fn describe_quorum() -> Request {
    let topic = DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let body = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    Request { is_forwarded: true, ..Request::new(2, Body::DescribeQuorum(body)) }
}

impl Cluster {
    /// Takes one step of a round: DescribeQuorum, DescribeBrokers, or the nodes' own views.
    pub(super) fn tick_doctor(&mut self, run: &mut Run, facts: &Facts) {
        let timers = run.timers();
        let doctor = &mut run.doctor;
        if self.network.is_busy(Caller::Doctor) {
            return;
        }
        // A slow round would mix the states before and after an election, so it is repeated.
        if self.now >= doctor.started_at + 2 * timers.heartbeat {
            doctor.started_at = self.now;
            doctor.quorum = None;
            doctor.view = None;
            self.call(facts, Caller::Doctor, describe_quorum());
        } else if doctor.view.is_some() {
            self.effects.push(Effect::Survey);
        } else if doctor.quorum.is_some() {
            self.call(facts, Caller::Doctor, Request::new(0, Body::DescribeBrokers));
        }
    }

    /// Ends a round with the views of the controllers.
    pub(crate) fn assess(&mut self, run: &mut Run, views: Vec<Option<DescribeReplicaResponse>>) {
        let leader = run.doctor.quorum.take().expect("the quorum is described first");
        let view = run.doctor.view.take().expect("the brokers are described next");
        let mut survey = Survey::default();
        for (node, own) in views.into_iter().enumerate() {
            match own {
                Some(_) => survey.add_reachable(endpoint(node), own),
                None => survey.add_unreachable(Some(node_id(node).0), endpoint(node), "timed out"),
            }
        }
        let down = view.health.as_ref().map(|health| health.down.clone()).unwrap_or_default();
        let working = view
            .brokers
            .iter()
            .filter(|broker| Condition::from_name(&broker.condition).permits(Permission::Lead));
        let working = working.map(|broker| broker.broker_id).collect();
        let mut evidence = Evidence::new(&survey, Some(&leader));
        evidence.cluster = ClusterReport::of_leader(&survey, &leader, *view);
        // The operator passes --bootstrap-server.
        if evidence.cluster.lacks_min_isr() {
            let files = Files { brokers: Some(run.shape.min_isr), controller: None };
            evidence.cluster.replace_min_isr(&describe_metadata(&run.mirror.committed(), files));
        }
        let assessment = assess(&evidence);

        let known = run.doctor.diagnosis.take().map(|old| old.findings).unwrap_or_default();
        let mut findings = BTreeSet::new();
        for cause in &assessment.causes {
            // This finding lists several brokers in its text.
            let is_list = cause.kind == FindingKind::FencedBroker;
            let nodes = if is_list { down.clone() } else { vec![cause.node] };
            if nodes.iter().any(|node| !known.contains(&(cause.kind, *node))) {
                let text = format!("{}: {}", cause.kind.code(), cause.cause());
                run.timeline.add(self.now, "finding", text);
                self.on_finding(cause.kind);
            }
            findings.extend(nodes.into_iter().map(|node| (cause.kind, node)));
        }
        for (kind, node) in known.difference(&findings) {
            run.timeline.add(self.now, "finding", format!("{} of node {node} ends", kind.code()));
        }
        let diagnosis = Diagnosis {
            at: self.now,
            is_healthy: assessment.verdict.is_healthy(),
            findings,
            voters: leader.voters().ids().collect(),
            working,
            began: run.doctor.started_at,
        };
        self.judge_elections(run, &diagnosis);
        self.judge_verdict(run, &diagnosis);
        run.doctor.diagnosis = Some(diagnosis);
    }
}
