//! The reasons why this client could not examine a node.

use quorate_core::wording::term;

use super::links::Links;
use super::{Finding, FindingKind, is_at};
use crate::error::Detail;
use crate::survey::{Absence, UnreachableNode};

/// Returns one finding for each way in which nodes have refused this client. A node that fails
/// to authenticate with its peers too is left out.
pub(super) fn refusals(links: &Links<'_>, findings: &[Finding]) -> Vec<Finding> {
    let is_explained = |UnreachableNode { endpoint: at, .. }: &UnreachableNode| {
        let voter = links.voters.iter().find(|voter| is_at(voter, &at.host, at.port));
        let subject = voter.map(|voter| (FindingKind::AuthenticationFailed, voter.voter_id));
        findings.iter().any(|finding| Some((finding.kind, finding.node)) == subject)
    };
    let denied = links.survey.unreachable.iter().filter(|node| node.absence == Absence::Denied);
    let denied = denied.filter(|node| !is_explained(node));
    let (unauthorized, unauthenticated): (Vec<_>, Vec<_>) =
        denied.partition(|node| node.detail == Some(Detail::Unauthorized));
    let findings = [
        summarize(
            FindingKind::AuthorizationFailed,
            "this command is denied by",
            &unauthorized,
            term(
                "Pass --command-config for a principal that has DESCRIBE on the cluster",
                "Use a connector whose principal the authorizer accepts",
            ),
        ),
        summarize(
            FindingKind::AuthenticationFailed,
            "this command cannot authenticate with",
            &unauthenticated,
            term(
                "Pass --command-config with the listener's security.protocol, trust store and \
             credentials",
                "Use a connector with the listener's protocol, trust store and credentials",
            ),
        ),
    ];
    findings.into_iter().flatten().collect()
}

/// Reports the addresses that do not respond, unless `findings` says why.
pub(super) fn silences(links: &Links<'_>, findings: &[Finding]) -> Vec<Finding> {
    use FindingKind::*;
    let is_explained = |node: &UnreachableNode| {
        let at = &node.endpoint;
        let voter = links.voters.iter().find(|voter| is_at(voter, &at.host, at.port));
        let Some(id) = voter.map(|voter| voter.voter_id) else {
            // The leader lists an observer for a while after it has stopped. If only Kafka nodes
            // respond, the finding about the missing leader names the address.
            let is_named = links.survey.views().next().is_none()
                && findings.iter().any(|finding| finding.kind == NoLeader);
            return node.node.is_some() || (is_named && !is_unresolved(node));
        };
        findings.iter().any(|finding| match finding.kind {
            MajorityDown => !is_unresolved(node),
            UnresolvableName => links.is_unresolved(id),
            VoterDown | WrongAddress | OneWayPartition => finding.node == id,
            _ => false,
        })
    };
    let silent = links.survey.unreachable.iter().filter(|node| node.absence == Absence::Silent);
    let (unresolved, silent): (Vec<_>, Vec<_>) =
        silent.filter(|node| !is_explained(node)).partition(|node| is_unresolved(node));
    let (brokers, silent): (Vec<_>, Vec<_>) =
        silent.into_iter().partition(|node| node.detail == Some(Detail::Broker));
    let is_down = |id| findings.iter().any(|other| other.kind == VoterDown && other.node == id);
    let unseen =
        Vec::from_iter(links.voters.iter().filter(|voter| !links.survey.has_reached(voter)));
    // The silent address then belongs to no voter, so the command's own network is not at fault.
    let is_each_voter_found =
        unseen.len() < links.voters.len() && unseen.iter().all(|voter| is_down(voter.voter_id));
    let seen = if unseen.is_empty() { "Every voter" } else { "Every running voter" };
    let addresses = links.survey.views().map(|(at, view)| format!("node {} at {at}", view.node_id));
    let (kind, step) = match links.survey.nodes.is_empty() && findings.is_empty() {
        true => (
            NoController,
            term(
                "Check --bootstrap-controller and the network, and start the controllers that are \
             stopped",
                "Check the addresses and the network, and start the nodes that are stopped",
            ),
        ),
        false if is_each_voter_found => (
            NotExamined,
            &*format!(
                "{seen} responds at another address ({}). If one has moved, restore its \
                 address, or update {} on all nodes. Otherwise start the node, or leave it out",
                addresses.collect::<Vec<_>>().join(", "),
                term("controller.quorum.bootstrap.servers", "the bootstrap addresses")
            ),
        ),
        false => (
            NotExamined,
            term(
                "Check --bootstrap-controller, or run this command on a host that reaches every \
             controller",
                "Check the addresses, or use a host that reaches every node",
            ),
        ),
    };
    let lookup = unresolved.first().map(|node| {
        format!("Check the name with `getent hosts {}` on this host", node.endpoint.host)
    });
    let findings = [
        summarize(
            UnresolvableName,
            "this command cannot reach",
            &unresolved,
            &lookup.unwrap_or_default(),
        ),
        summarize(kind, "this command gets no response from", &silent, step),
    ];
    let broker = summarize(
        kind,
        "this command finds no controller at",
        &brokers,
        term(
            "List only controllers in --bootstrap-controller",
            "List only the nodes of this cluster",
        ),
    );
    broker.into_iter().chain(findings.into_iter().flatten()).collect()
}

fn is_unresolved(node: &UnreachableNode) -> bool {
    node.detail == Some(Detail::Unresolved)
}

/// Names all addresses, and the reason for the first.
fn summarize(
    kind: FindingKind,
    subject: &str,
    nodes: &[&UnreachableNode],
    step: &str,
) -> Option<Finding> {
    let addresses: Vec<_> = nodes.iter().map(|node| node.endpoint.to_string()).collect();
    let cause = format!("{subject} {}: {}", addresses.join(", "), nodes.first()?.reason);
    Some(Finding::new(kind, -1, &cause, step))
}
