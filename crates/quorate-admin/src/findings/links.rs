//! Faults of the network, from each node's account of whom it reaches and who reaches it.

use quorate_core::wording::term;
use quorate_wire::message::{DescribeReplicaResponse, DescribedLink, DescribedVoter};

use super::{ADDRESS_STEP, Finding, FindingKind, is_at, is_voter, voters_of};
use crate::survey::{Absence, UnreachableNode};
use crate::{Endpoint, QuorumDescription, Survey};

/// Nodes that need each other make contact more often than this.
const RECENT_MS: i64 = 3000;
/// A shorter series of failures can be a restart.
const LASTING_MS: i64 = 1000;

/// The voters, and the latest attempts of nodes to reach them.
pub(super) struct Links<'a> {
    pub(super) survey: &'a Survey,
    pub(super) leader: Option<&'a QuorumDescription>,
    pub(super) voters: Vec<DescribedVoter>,
    edges: Vec<Edge>,
}

/// An attempt of one node to reach another.
struct Edge {
    from: i32,
    /// Negative for a bootstrap server that is not a known voter.
    to: i32,
    link: DescribedLink,
    /// Whether the attempt was made for this survey, so that it cannot be outdated.
    is_probe: bool,
}

impl Edge {
    fn is(&self, outcome: &str) -> bool {
        self.link.outcome == outcome
    }

    fn is_recent(&self) -> bool {
        self.link.age_ms < RECENT_MS
    }

    fn target(&self) -> String {
        let address = Endpoint::new(&self.link.host, self.link.port);
        match self.to {
            ..0 => format!("the bootstrap server {address}"),
            id => format!("node {id} at {address}"),
        }
    }
}

fn follows_a_leader(view: &DescribeReplicaResponse) -> bool {
    view.leader_id >= 0 && view.leaderless_ms < 0
}

/// Combines what a node has observed with the result of its probe.
fn edges_of(view: &DescribeReplicaResponse, probe: Option<&Vec<DescribedLink>>) -> Vec<Edge> {
    let observed = view.diagnostics().and_then(|it| it.links).unwrap_or_default();
    let (from, mut edges) = (view.node_id, Vec::new());
    for link in probe.into_iter().flatten() {
        let mut link = link.clone();
        let same = observed.iter().find(|other| other.node_id == link.node_id);
        link.heard_ms = same.map_or(-1, |same| same.heard_ms);
        edges.push(Edge { from, to: link.node_id, link, is_probe: true });
    }
    for link in observed {
        let mut owners = view.voters.iter().filter(|voter| is_at(voter, &link.host, link.port));
        let to = match link.node_id {
            ..0 if follows_a_leader(view) => continue,
            id @ ..0 => owners.next().map_or(id, |voter| voter.voter_id),
            id if view.voters.is_empty() || owners.any(|voter| voter.voter_id == id) => id,
            // The voter has moved since.
            _ => continue,
        };
        let has_returned = link.outcome != DescribedLink::OK
            && !link.is_one_way
            && (0..=link.age_ms).contains(&link.heard_ms);
        // A probe sends no Raft request, so it cannot tell whether those are accepted.
        let is_superseded = edges.iter().any(|edge| edge.is_probe && edge.to == to)
            && ![DescribedLink::UNAUTHENTICATED, DescribedLink::UNAUTHORIZED]
                .contains(&link.outcome.as_str());
        if to != from && !has_returned && !is_superseded {
            edges.push(Edge { from, to, link, is_probe: false });
        }
    }
    edges
}

impl<'a> Links<'a> {
    pub(super) fn new(survey: &'a Survey, leader: Option<&'a QuorumDescription>) -> Links<'a> {
        let voters = leader.map_or_else(|| survey.latest_voters().to_vec(), voters_of);
        let edges = survey.views().flat_map(|(at, view)| {
            let probe = survey.probes.iter().find(|(prober, _)| prober == at);
            edges_of(view, probe.map(|(_, links)| links))
        });
        Links { survey, leader, voters, edges: edges.collect() }
    }

    /// Whether there is a leader, even if this client cannot reach it.
    pub(super) fn has_leader(&self) -> bool {
        let is_cut_off = |view: &DescribeReplicaResponse| {
            self.between(view.node_id, view.leader_id).any(|edge| !edge.is(DescribedLink::OK))
        };
        // A node with a new disk can respond at the address of a leader that is gone.
        let is_refuted = |view: &DescribeReplicaResponse| {
            let named = || self.survey.views().filter(|(_, it)| it.node_id == view.leader_id);
            named().next().is_some() && named().all(|(_, it)| it.leader_id != it.node_id)
        };
        let mut following = self.survey.views().filter(|(_, view)| follows_a_leader(view));
        self.leader.is_some() || following.any(|(_, view)| !is_cut_off(view) && !is_refuted(view))
    }

    /// Whether a voter has responded to this client, if only to refuse it.
    pub(super) fn is_seen(&self, voter: &DescribedVoter) -> bool {
        self.survey.has_reached(voter)
            || self.survey.without_view().any(|at| is_at(voter, &at.host, at.port))
            || self.absent(voter).is_some_and(|node| node.absence == Absence::Denied)
    }

    /// Whether the client, the leader or another node has heard from a voter just now.
    pub(super) fn is_running(&self, voter: &DescribedVoter) -> bool {
        let id = voter.voter_id;
        let has_responded = |edge: &Edge| {
            let is_silent =
                edge.is(DescribedLink::UNREACHABLE) || edge.is(DescribedLink::UNRESOLVED);
            edge.link.is_one_way || (!is_silent && edge.is_recent())
        };
        self.is_seen(voter)
            || self.is_fetching(id)
            || self.edges.iter().any(|edge| edge.to == id && has_responded(edge))
    }

    pub(super) fn is_fetching(&self, id: i32) -> bool {
        self.leader.is_some_and(|leader| leader.voter(id).is_some_and(|it| leader.is_live(it)))
    }

    /// Whether a node's latest attempt to reach another has succeeded.
    pub(super) fn reaches(&self, from: i32, to: i32) -> bool {
        self.between(from, to).any(|edge| edge.is(DescribedLink::OK))
    }

    /// Whether a node cannot resolve the host name of a voter.
    pub(super) fn is_unresolved(&self, id: i32) -> bool {
        self.with(DescribedLink::UNRESOLVED).any(|edge| edge.to == id)
    }

    /// Returns the reason why a node has failed to connect to a voter.
    pub(super) fn failure(&self, id: i32) -> Option<&str> {
        let has_leader = self.has_leader();
        let mut edges = self.edges.iter().filter(|edge| edge.is_recent() || !has_leader);
        let edge = edges.find(|edge| edge.to == id && edge.is(DescribedLink::UNREACHABLE))?;
        Some(&edge.link.reason)
    }

    /// Returns this client's failure to reach a voter.
    pub(super) fn absent(&self, voter: &DescribedVoter) -> Option<&UnreachableNode> {
        self.survey.unreachable.iter().find(|it| is_at(voter, &it.endpoint.host, it.endpoint.port))
    }

    /// Adds the faults of the network, except those that a misplaced node in `findings` explains.
    pub(super) fn add_faults(&self, findings: &mut Vec<Finding>) {
        use FindingKind::*;
        let names = self.with(DescribedLink::UNRESOLVED).collect();
        findings.extend(blame(UnresolvableName, names, unresolved));
        findings.extend(self.with(DescribedLink::UNREACHABLE).filter_map(|edge| self.moved(edge)));
        findings.extend(self.edges.iter().filter_map(|edge| self.loopback(edge)));
        findings.extend(self.with(DescribedLink::UNREACHABLE).filter_map(|it| self.mistyped(it)));
        let denied = self.with(DescribedLink::UNAUTHORIZED).collect();
        findings.extend(blame(AuthorizationFailed, denied, |edge| {
            let cause = format!("{} denies the requests of node {}", edge.target(), edge.from);
            let step = term(
                "List the principals of all controllers in super.users on every controller. \
                        The denying node logs the principal with `access denied`",
                "Let the authorizer of every node accept the principals of all nodes",
            );
            (cause, step.to_owned())
        }));
        let is_misplaced = |id| {
            self.survey.foreign.iter().any(|it| it.node == id)
                || findings
                    .iter()
                    .any(|f| f.node == id && matches!(f.kind, WrongAddress | ClusterIdMismatch))
        };
        let failed = self.with(DescribedLink::UNREACHABLE).filter(|edge| !is_misplaced(edge.to));
        let (one_way, mut both_ways): (Vec<_>, Vec<_>) = failed.partition(|it| self.is_one_way(it));
        both_ways.retain(|edge| self.is_partitioned(edge));
        findings.extend(blame(OneWayPartition, one_way, |edge| {
            blocked(edge, &format!("although node {} reaches node {}", edge.to, edge.from))
        }));
        findings.extend(blame(NetworkPartition, both_ways, |edge| {
            blocked(edge, "although both are running")
        }));
    }

    /// Returns the failures of TLS and SASL between nodes.
    pub(super) fn authentication_failures(&self) -> Vec<Finding> {
        let failed = self.with(DescribedLink::UNAUTHENTICATED).collect();
        blame(FindingKind::AuthenticationFailed, failed, |edge| {
            let (from, target, reason) = (edge.from, edge.target(), &edge.link.reason);
            let step = term(
                "Compare the certificates, trust stores, credentials and security protocols \
                        of both nodes with `quorate config check`",
                "Compare the certificates and the security settings of both nodes",
            );
            (format!("node {from} cannot authenticate with {target}: {reason}"), step.to_owned())
        })
    }

    fn with(&self, outcome: &'static str) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |edge| edge.is(outcome))
    }

    fn between(&self, from: i32, to: i32) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |edge| (edge.from, edge.to) == (from, to))
    }

    fn is_target_seen(&self, edge: &Edge) -> bool {
        self.voters.iter().any(|voter| voter.voter_id == edge.to && self.is_seen(voter))
    }

    fn is_one_way(&self, edge: &Edge) -> bool {
        if !edge.is_probe {
            return edge.link.is_one_way;
        }
        match self.between(edge.to, edge.from).find(|back| back.is_probe) {
            Some(back) => back.is(DescribedLink::OK),
            // A Kafka node cannot probe, and an observer is not probed.
            None => (0..RECENT_MS).contains(&edge.link.heard_ms),
        }
    }

    fn is_partitioned(&self, edge: &Edge) -> bool {
        let is_lasting = |edge: &Edge| {
            edge.is(DescribedLink::UNREACHABLE)
                && edge.is_recent()
                && edge.link.failing_ms >= LASTING_MS
        };
        let is_mutual = is_lasting(edge) && self.between(edge.to, edge.from).any(is_lasting);
        self.is_target_seen(edge) && (edge.is_probe || is_mutual)
    }

    /// Checks whether a voter advertises a loopback address that does not lead another node to it.
    fn loopback(&self, edge: &Edge) -> Option<Finding> {
        let (from, to, DescribedLink { host, port, .. }) = (edge.from, edge.to, &edge.link);
        let address = Some(Endpoint::new(host, *port)).filter(Endpoint::is_loopback)?;
        let voter = self.voters.iter().find(|voter| voter.voter_id == to)?;
        let (at, view) = self.survey.views().find(|(_, view)| is_voter(view, voter))?;
        let is_advertised = view.listeners.iter().any(|own| own.port == *port && own.host == *host);
        let is_missed = if edge.is(DescribedLink::UNREACHABLE) {
            (edge.is_probe || edge.link.is_one_way)
                && (!at.is_loopback() || self.absent(voter).is_some())
        } else {
            // A node with the same port connects to itself.
            !at.is_loopback()
                && self.survey.views().any(|(own, it)| it.node_id == from && own.port == *port)
        };
        (is_advertised && is_missed).then(|| {
            let cause = format!(
                "voter {to} runs at {at} but advertises the loopback address {address}, where \
                 node {from} does not reach it"
            );
            let setting = term("advertised.listeners", "advertised address");
            let step = format!("Correct that voter's {setting}, and restart it");
            Finding::new(FindingKind::WrongAddress, to, &cause, &step)
        })
    }

    /// Checks whether nobody reaches a running voter at its address, not even this client.
    fn mistyped(&self, edge: &Edge) -> Option<Finding> {
        let (to, address) = (edge.to, Endpoint::new(&edge.link.host, edge.link.port));
        let voter = self.voters.iter().find(|voter| voter.voter_id == to)?;
        let (at, _) = self.survey.views().find(|(_, view)| is_voter(view, voter))?;
        let is_reached = self.with(DescribedLink::OK).any(|it| it.to == to && it.is_probe);
        (edge.is_probe && !is_reached && *at != address && self.absent(voter).is_some()).then(|| {
            let cause = format!("voter {to} runs at {at}, but nobody reaches it at {address}");
            let step = format!(
                "If it leads, transfer the leadership. Then correct its {}, or open that address \
                 in the firewall",
                term("advertised.listeners", "advertised address")
            );
            Finding::new(FindingKind::WrongAddress, to, &cause, &step)
        })
    }

    /// Checks whether an unreachable voter runs at another address than the recorded one.
    fn moved(&self, edge: &Edge) -> Option<Finding> {
        let DescribedLink { host, port, .. } = &edge.link;
        let voter = self.voters.iter().find(|voter| voter.voter_id == edge.to)?;
        let (at, view) = self.survey.views().find(|(_, view)| is_voter(view, voter))?;
        // The host in controller.quorum.voters need not be the one that the node advertises.
        let is_advertised = (view.listeners.iter())
            .any(|own| own.port == *port && (own.host == *host || view.kraft_version == 0));
        let is_known = !view.listeners.is_empty() && (edge.is_probe || edge.link.is_one_way);
        (is_known && !is_advertised && *at != Endpoint::new(host, *port)).then(|| {
            let (from, target) = (edge.from, edge.target());
            let cause = format!("node {from} looks for {target}, but that node runs at {at}");
            Finding::new(FindingKind::WrongAddress, edge.to, &cause, ADDRESS_STEP)
        })
    }
}

fn unresolved(edge: &Edge) -> (String, String) {
    let (from, target, DescribedLink { host, reason, .. }) = (edge.from, edge.target(), &edge.link);
    let cause = format!("node {from} cannot reach {target}: {reason}");
    let step = format!(
        "Run `getent hosts {host}` on node {from}. Correct the DNS record, or start the host if it \
         has one only while it runs. If it was renamed, see docs/operating/addresses.md"
    );
    (cause, step)
}

fn blocked(edge: &Edge, although: &str) -> (String, String) {
    let (from, target, link) = (edge.from, edge.target(), &edge.link);
    let DescribedLink { host, port, reason, .. } = link;
    let reason = reason.trim_start_matches(&format!("{host}:{port}: "));
    (
        format!("node {from} cannot connect to {target} ({reason}), {although}"),
        format!("Check the firewalls and routes: run `nc -vz {host} {port}` on node {from}"),
    )
}

/// Attributes failed attempts to as few nodes as possible, because one node's fault shows on all
/// of its links. `explain` returns the cause and the next step for one attempt.
fn blame(
    kind: FindingKind,
    mut edges: Vec<&Edge>,
    explain: impl Fn(&Edge) -> (String, String),
) -> Vec<Finding> {
    edges.sort_by_key(|edge| (edge.from, edge.to));
    edges.dedup_by_key(|edge| (edge.from, edge.to));
    let mut findings = Vec::new();
    loop {
        let count = |id| edges.iter().filter(|edge| edge.from == id || edge.to == id).count();
        // In a tie, the last one wins: a node that fails to connect.
        let nodes = edges.iter().map(|edge| edge.to).chain(edges.iter().map(|edge| edge.from));
        let Some(node) = nodes.filter(|id| *id >= 0).max_by_key(|id| count(*id)) else {
            return findings;
        };
        let mut own: Vec<_> = edges.extract_if(.., |it| it.from == node || it.to == node).collect();
        own.sort_by_key(|edge| (edge.to < 0, edge.from != node));
        let (mut cause, step) = explain(own[0]);
        let others = own[1..].iter().filter(|edge| edge.to >= 0);
        let others: Vec<_> = others.map(|it| format!("{} to {}", it.from, it.to)).collect();
        if !others.is_empty() {
            cause = format!("{cause} (also from {})", others.join(", "));
        }
        findings.push(Finding::new(kind, node, &cause, &step));
    }
}
