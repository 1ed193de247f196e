//! Orders the moves so that no receiver exceeds 90 % of its capacity.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::Cluster;
use crate::{Error, Layout, Move};

/// Which moves a pass takes, beside those whose receivers have space for all their pending moves.
/// Only a move that frees space on a broker that is short of it is worth a risk.
#[derive(Clone, Copy)]
enum Risk {
    None,
    WithinLimit,
    /// A single move may use the space between 85 % and 90 %.
    WithinPeak,
}

/// Returns all partitions in execution order. As far as space permits, those that lost replicas
/// come first, the most exposed at the front, and then the other repairs.
pub(crate) fn partitions(cluster: &Cluster) -> Result<Vec<usize>, Error> {
    let (nodes, dead) = (&cluster.nodes, cluster.layout.dead());
    let mut pending: Vec<usize> = (0..cluster.parts.len()).collect();
    pending.sort_by_cached_key(|&p| {
        let replicas = &cluster.input(p).replicas;
        let live = cluster.input(p).live(&dead);
        (if live < replicas.len() { live } else { usize::MAX }, !cluster.parts[p].is_repaired)
    });
    let mut bytes: Vec<i64> = nodes.iter().map(|node| node.initial).collect();
    let mut incoming: Vec<i64> = nodes.iter().map(|node| node.received).collect();
    let (mut order, mut risk) = (Vec::with_capacity(pending.len()), Risk::None);
    while !pending.is_empty() {
        let done = order.len();
        pending.retain(|&p| {
            let part = &cluster.parts[p];
            let is_short =
                |b: usize| incoming[b] > 0 && bytes[b] + incoming[b] > nodes[b].peak_limit;
            let fits = |b: usize| match risk {
                Risk::None => false,
                Risk::WithinLimit => bytes[b] + part.size <= nodes[b].limit,
                Risk::WithinPeak => {
                    order.len() == done && bytes[b] + part.size <= nodes[b].peak_limit
                }
            };
            let accepts = |b| !is_short(b) || (fits(b) && part.removed().any(is_short));
            if part.size > 0 && !part.added().all(accepts) {
                return true;
            }
            for b in part.added() {
                bytes[b] += part.size;
                incoming[b] -= part.size;
            }
            part.removed().for_each(|b| bytes[b] -= part.size);
            order.push(p);
            false
        });
        risk = match risk {
            _ if order.len() > done => Risk::None,
            Risk::None => Risk::WithinLimit,
            Risk::WithinLimit => Risk::WithinPeak,
            Risk::WithinPeak => {
                let receivers = pending.iter().flat_map(|&p| cluster.parts[p].added());
                let short = receivers.filter(|&b| bytes[b] + incoming[b] > nodes[b].peak_limit);
                let brokers: BTreeSet<i32> = short.map(|b| nodes[b].id).collect();
                return Err(Error::NoOrder { brokers: brokers.into_iter().collect() });
            }
        };
    }
    Ok(order)
}

/// Joins two consecutive plans, unless that overfills a disk on the way. A partition that is in
/// both moves only at its later turn.
pub(crate) fn join(layout: &Layout, first: &[Move], second: Vec<Move>) -> Option<Vec<Move>> {
    let later: BTreeSet<usize> = second.iter().map(|it| it.index).collect();
    let mut moves: Vec<Move> =
        first.iter().filter(|it| !later.contains(&it.index)).cloned().collect();
    moves.extend(
        second.into_iter().filter(|it| it.replicas != layout.partitions[it.index].replicas),
    );
    let nodes = Cluster::new(layout, &[]).nodes;
    let mut free: BTreeMap<i32, i64> =
        nodes.iter().map(|node| (node.id, node.peak_limit - node.initial)).collect();
    for Move { index, replicas } in &moves {
        let before = &layout.partitions[*index];
        let size = before.size.cast_signed();
        let intact = before.replicas.iter().filter(|id| !before.lost.contains(id));
        for &id in intact.filter(|id| !replicas.contains(id)) {
            free.entry(id).and_modify(|free| *free += size);
        }
        for id in replicas.iter().filter(|id| size > 0 && !before.replicas.contains(id)) {
            *free.get_mut(id).filter(|free| **free >= size)? -= size;
        }
    }
    Some(moves)
}
