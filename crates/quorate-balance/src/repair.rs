//! Gives every partition its replication factor and its racks, with the fewest copies.

use std::cmp::Reverse;

use crate::Error;
use crate::cluster::{Cluster, Part};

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
        .filter(|&p| {
            has_lost(&cluster.parts[p])
                || breaks_factor(cluster, p)
                || can_use_more_racks(cluster, p, &active)
        })
        .collect();
    broken.sort_by_key(|&p| Reverse(cluster.parts[p].size));
    let dead = cluster.layout.dead();
    for p in broken {
        place(cluster, p, fit, cluster.input(p).live(&dead))?;
        if breaks_factor(cluster, p) {
            check_racks(cluster, p)?;
        }
        cluster.parts[p].is_repaired =
            breaks_factor(cluster, p) || cluster.parts[p].added().next().is_some();
    }
    Ok(())
}

fn has_lost(part: &Part) -> bool {
    part.lost.iter().any(|b| part.original.contains(b))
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
/// current brokers among those racks gives the fewest copies. A lost replica is the last choice,
/// and never takes the place of one of the `live` ones.
fn place(cluster: &mut Cluster, p: usize, fit: Fit, live: usize) -> Result<(), Error> {
    let (input, factor) = (cluster.input(p), cluster.parts[p].factor);
    let mut in_rack = vec![0; cluster.shares.racks.len()];
    let mut is_used = vec![false; cluster.nodes.len()];
    let mut held = Vec::new();
    let mut max_lost = factor.saturating_sub(live);
    for b in cluster.parts[p].replicas.clone() {
        if cluster.nodes[b].is_active || cluster.parts[p].lost.contains(&b) {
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
        let is_usable = |b: usize| match part.lost.contains(&b) {
            true => max_lost > 0 && !part.is_copy(b),
            false => nodes[b].is_active,
        };
        let level = |b: usize| (is_usable(b) && !is_used[b]).then(|| in_rack[nodes[b].rack]);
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
            let ranked =
                brokers.filter(|b| is_open(b) && !part.lost.contains(b)).map(|b| (rank(b), b));
            ranked.reduce(|best, next| if next.0 < best.0 { next } else { best })
        };
        let kept = best(&mut part.original.iter().copied());
        let intact = kept.or_else(|| best(&mut (0..nodes.len()))).map(|(_, b)| b);
        let Some(b) = intact.or_else(|| part.lost.iter().copied().filter(is_open).min()) else {
            return Err(Error::TooFewBrokers { partition: input.name(), factor, usable });
        };
        max_lost -= usize::from(intact.is_none());
        in_rack[nodes[b].rack] += 1;
        is_used[b] = true;
        cluster.add(p, b);
    }
    Ok(())
}

/// Refuses a copy into a crowded rack, which would have to be repeated when a held broker returns.
/// The replacements of lost replicas are exempt.
fn check_racks(cluster: &Cluster, p: usize) -> Result<(), Error> {
    let (part, nodes) = (&cluster.parts[p], &cluster.nodes);
    let mut in_rack = vec![0; cluster.shares.racks.len()];
    part.replicas.iter().for_each(|&b| in_rack[nodes[b].rack] += 1);
    let mut levels: Vec<usize> = part.added().map(|b| in_rack[nodes[b].rack]).collect();
    levels.sort_unstable();
    let is_unused = |b: &usize| part.replicas.binary_search(b).is_err();
    let replaced = part.lost.iter().copied().filter(is_unused).count();
    let most = levels.into_iter().nth_back(replaced).unwrap_or(0);
    let mut emptier = (0..nodes.len()).filter(|&b| in_rack[nodes[b].rack] + 2 <= most);
    match emptier.find(|b| is_unused(b) && !part.lost.contains(b)) {
        Some(b) => {
            Err(Error::TooFewRacks { partition: cluster.input(p).name(), broker: nodes[b].id })
        }
        None => Ok(()),
    }
}
