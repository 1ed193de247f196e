//! Gives every partition its replication factor and its racks, with the fewest copies.

use std::cmp::Reverse;

use crate::Error;
use crate::cluster::Cluster;

/// How to choose among the brokers that have space for a new replica.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Fit {
    /// The lowest penalty.
    Even,
    /// The least free space.
    Tightest,
    /// The most free space.
    Roomiest,
}

/// Repairs the partitions that break rule 1 or 2. A replica that fits nowhere overcommits a broker,
/// which the search then has to relieve.
pub(crate) fn run(cluster: &mut Cluster, fit: Fit) -> Result<(), Error> {
    let count = |rack: &Vec<usize>| rack.iter().filter(|&&b| cluster.nodes[b].is_active).count();
    let active: Vec<usize> = cluster.shares.racks.iter().map(count).collect();
    let mut broken: Vec<usize> = (0..cluster.parts.len())
        .filter(|&p| !cluster.parts[p].is_pinned)
        .filter(|&p| breaks_factor(cluster, p) || can_use_more_racks(cluster, p, &active))
        .collect();
    broken.sort_by_key(|&p| Reverse(cluster.parts[p].size));
    broken.into_iter().try_for_each(|p| place(cluster, p, fit))
}

fn breaks_factor(cluster: &Cluster, p: usize) -> bool {
    let part = &cluster.parts[p];
    part.original.len() != part.factor || cluster.input(p).replicas.len() != part.factor
}

/// Returns whether a replica could move to a rack with two fewer. `active` counts brokers by rack.
fn can_use_more_racks(cluster: &Cluster, p: usize, active: &[usize]) -> bool {
    let part = &cluster.parts[p];
    let movable = || part.replicas.iter().map(|&b| &cluster.nodes[b]).filter(|it| it.is_active);
    let most = movable().map(|node| cluster.in_rack(part, node.rack)).max().unwrap_or(0);
    most >= 2
        && active.iter().enumerate().any(|(rack, &brokers)| {
            cluster.in_rack(part, rack) + 2 <= most
                && movable().filter(|node| node.rack == rack).count() < brokers
        })
}

/// Keeps the held replicas, and adds each other one to a rack with the fewest. Preferring the
/// current brokers among those racks gives the fewest copies.
fn place(cluster: &mut Cluster, p: usize, fit: Fit) -> Result<(), Error> {
    let (input, factor) = (cluster.input(p), cluster.parts[p].factor);
    let mut in_rack = vec![0; cluster.shares.racks.len()];
    let mut is_used = vec![false; cluster.nodes.len()];
    let mut held = Vec::new();
    cluster.parts[p].is_repaired = true;
    for b in cluster.parts[p].replicas.clone() {
        if cluster.nodes[b].is_active {
            cluster.remove(p, b);
        } else {
            held.push(cluster.nodes[b].id);
            in_rack[cluster.nodes[b].rack] += 1;
            is_used[b] = true;
        }
    }
    if held.len() > factor {
        return Err(Error::Held { partition: input.name(), factor, brokers: held });
    }
    for usable in held.len()..factor {
        let (part, nodes) = (&cluster.parts[p], &cluster.nodes);
        let level = |b: usize| (nodes[b].is_active && !is_used[b]).then(|| in_rack[nodes[b].rack]);
        let lowest = (0..nodes.len()).filter_map(level).min();
        let is_open = |b: &usize| lowest.is_some() && level(*b) == lowest;
        let rank = |b: usize| {
            let left = nodes[b].free(0) - part.size;
            let missing = if part.size > 0 { (-left).max(0) } else { 0 };
            let cost = match fit {
                Fit::Even => cluster.cost(part, b, 1),
                Fit::Tightest => left as f64,
                Fit::Roomiest => -left as f64,
            };
            (missing, cost, nodes[b].usage.replicas as f64 / cluster.shares.replicas[b])
        };
        let best = |brokers: &mut dyn Iterator<Item = usize>| {
            let ranked = brokers.filter(is_open).map(|b| (rank(b), b));
            ranked.reduce(|best, next| if next.0 < best.0 { next } else { best })
        };
        let kept = best(&mut part.original.iter().copied());
        let Some((_, b)) = kept.or_else(|| best(&mut (0..nodes.len()))) else {
            return Err(Error::TooFewBrokers { partition: input.name(), factor, usable });
        };
        in_rack[nodes[b].rack] += 1;
        is_used[b] = true;
        cluster.add(p, b);
    }
    // A copy into a crowded rack would have to be repeated when the held broker returns.
    let most = cluster.parts[p].added().map(|b| in_rack[cluster.nodes[b].rack]).max().unwrap_or(0);
    let mut unused = cluster.nodes.iter().zip(is_used).filter(|(_, is_used)| !is_used);
    match unused.find(|(node, _)| in_rack[node.rack] + 2 <= most) {
        Some((node, _)) if breaks_factor(cluster, p) => {
            Err(Error::TooFewRacks { partition: input.name(), broker: node.id })
        }
        _ => Ok(()),
    }
}
