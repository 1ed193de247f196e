//! Nodes that belong to different clusters, or to different quorums with one cluster id.

use std::collections::BTreeMap;

use quorate_core::wording::join_ids;
use quorate_core::wording::term;
use quorate_wire::Uuid;
use quorate_wire::message::{DescribeReplicaResponse, DescribedVoter};

use super::{Finding, FindingKind, View, is_at};
use crate::Survey;

/// Reports the nodes of other clusters. If no cluster has the most nodes, none is blamed.
pub(super) fn mismatches(survey: &Survey) -> Vec<Finding> {
    let kind = FindingKind::ClusterIdMismatch;
    if !is_tie(survey) {
        let step = term(
            "Check the address, and run `quorate info` on that node. Do not edit meta.properties",
            "Check the address, and that node's cluster name. Do not edit meta.properties",
        );
        let foreign = survey.foreign.iter();
        return foreign.map(|it| Finding::new(kind, it.node, &it.reason, step)).collect();
    }
    let ours = survey.views().map(|(at, view)| (at, &view.cluster_id));
    let all = ours.chain(survey.foreign.iter().map(|it| (&it.endpoint, &it.cluster_id)));
    let mut all: Vec<_> = all.map(|(at, id)| format!("{at} belongs to cluster {id}")).collect();
    all.sort();
    let cause = format!("the cluster ids differ, and none has the most nodes: {}", all.join("; "));
    let step = "Check the addresses, and compare the ids with a broker's: the right one is theirs. \
                Do not edit meta.properties";
    vec![Finding::new(kind, -1, &cause, step)]
}

/// Whether as many nodes of another cluster have responded as of the examined one.
pub(super) fn is_tie(survey: &Survey) -> bool {
    let count = |id: &str| survey.foreign.iter().filter(|it| it.cluster_id == id).count();
    survey.views().next().is_some()
        && survey.foreign.iter().any(|it| count(&it.cluster_id) >= survey.nodes.len())
}

/// Static voters have no directory ids, so only their addresses tell them apart.
fn is_same_voter(first: &DescribedVoter, second: &DescribedVoter) -> bool {
    let directories = [first.voter_directory_id, second.voter_directory_id];
    let is_same = match directories.contains(&Uuid::ZERO) {
        true => first.endpoints.iter().any(|at| is_at(second, &at.host, at.port)),
        false => directories[0] == directories[1],
    };
    first.voter_id == second.voter_id && is_same
}

pub(crate) fn shares_a_voter(
    first: &DescribeReplicaResponse,
    second: &DescribeReplicaResponse,
) -> bool {
    first.voters.iter().any(|voter| second.voters.iter().any(|other| is_same_voter(voter, other)))
}

/// Whether one node leads, and the other leads other voters or has stopped with them in its log.
/// A deposed leader may not know it yet, but it shares voters with its successor.
pub(super) fn are_rivals(
    first: &DescribeReplicaResponse,
    second: &DescribeReplicaResponse,
) -> bool {
    let leads = |view: &DescribeReplicaResponse| view.role == "leader";
    let refuses = |view: &DescribeReplicaResponse| {
        view.integrity_fault.is_some()
            || super::reported(view).iter().any(|alarm| alarm.kind == FindingKind::TwoHistories)
    };
    let stands_apart =
        |view: &DescribeReplicaResponse| leads(view) || (refuses(view) && !view.voters.is_empty());
    (leads(first) && stands_apart(second) || leads(second) && stands_apart(first))
        && !shares_a_voter(first, second)
}

pub(super) fn two_histories(survey: &Survey) -> Option<Finding> {
    let (node, evidence) = two_leaders_of_an_epoch(survey).or_else(|| rivals(survey))?;
    let mut cause = format!("two histories with one cluster id: {evidence}. {}", sides(survey));
    let step = "Find out which side has your topics; it may be the one without a leader. \
                `quorate metadata --directory DIR` shows them. Start no broker meanwhile. Stop \
                the other side, and keep its directories: they may hold records that exist nowhere \
                else";
    // A node that refuses its leader knows the steps for its side.
    let mut alarms = survey.views().flat_map(|(_, view)| super::reported(view));
    let step = match alarms.find(|alarm| alarm.kind == FindingKind::TwoHistories) {
        Some(alarm) => {
            cause = format!("{cause}. The alarm says: {}", alarm.cause());
            &format!("{step}. {}", alarm.next_step())
        }
        None => step,
    };
    Some(Finding::new(FindingKind::TwoHistories, node, &cause, step))
}

fn two_leaders_of_an_epoch(survey: &Survey) -> Option<(i32, String)> {
    let mut known = BTreeMap::new();
    for (_, view) in survey.views() {
        let past = view.diagnostics().unwrap_or_default().leaders;
        let current = (view.leader_id >= 0).then_some((view.epoch, view.leader_id));
        for (epoch, leader) in past.iter().map(|l| (l.epoch, l.leader_id)).chain(current) {
            let (other, witness) = *known.entry(epoch).or_insert((leader, view.node_id));
            if other != leader {
                let evidence = format!(
                    "epoch {epoch} has leader {other} according to node {witness}, and leader \
                     {leader} according to node {}",
                    view.node_id
                );
                return Some((view.node_id, evidence));
            }
        }
    }
    None
}

fn rivals(survey: &Survey) -> Option<(i32, String)> {
    survey.views().enumerate().find_map(|(index, (here, first))| {
        let mut others = survey.views().skip(index + 1);
        let (there, second) = others.find(|(_, second)| are_rivals(first, second))?;
        let (one, other) = (first.node_id, second.node_id);
        let nodes = format!("node {one} at {here} and node {other} at {there}");
        Some((other, format!("{nodes} have no voter in common, by directory id or address")))
    })
}

/// Lists the nodes with their addresses and log ends, grouped by the voters that they know.
fn sides(survey: &Survey) -> String {
    let mut sides: Vec<Vec<View<'_>>> = Vec::new();
    for (at, view) in survey.views().filter(|(_, view)| !view.voters.is_empty()) {
        let is_same = |other: &DescribeReplicaResponse| {
            let is_known = |voter| other.voters.iter().any(|it| is_same_voter(voter, it));
            other.voters.len() == view.voters.len() && view.voters.iter().all(is_known)
        };
        match sides.iter_mut().find(|side| is_same(side[0].1)) {
            Some(side) => side.push((at, view)),
            None => sides.push(vec![(at, view)]),
        }
    }
    let sides = sides.iter().map(|side| {
        let nodes = side.iter().map(|(at, view)| {
            format!("node {} at {at} (log end {})", view.node_id, view.log_end_offset)
        });
        let voters = join_ids(side[0].1.voters.iter().map(|voter| voter.voter_id));
        format!("The side with voters {voters}: {}", nodes.collect::<Vec<_>>().join(", "))
    });
    sides.collect::<Vec<_>>().join(". ")
}
