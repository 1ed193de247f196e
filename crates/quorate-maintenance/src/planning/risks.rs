//! What a plan costs and risks: its time, its writes and its use of racks.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{BrokerState, Layout, Partition, Plan};
use quorate_core::wording::join_ids;

use super::with_names;
use crate::plans::{Placements, arrivals, can_finish, concurrency};

/// Retention is not known. A partition is assumed to grow until it holds an hour of writes.
const RETAINED_SECONDS: u64 = 3600;
/// A move under writes needs this time to start, and to join the ISR between throttled fetches.
const OVERHEAD_MS: u64 = 3000;

/// Estimates the time of the busiest receiver. Returns `None` if a move never catches up.
pub fn expected_seconds(layout: &Layout, plan: &Plan, rate: u64) -> Option<u64> {
    let after = |micros: u64, it: &Partition| {
        let (writes, moves) = (it.write_rate, concurrency(it.write_rate, rate));
        let grown = it.size.saturating_add(writes.saturating_mul(micros / 1_000_000));
        let size = grown.min(writes.saturating_mul(RETAINED_SECONDS)).max(it.size);
        let copying =
            (u128::from(size) * 1_000_000).checked_div(rate.checked_sub(moves * writes)?.into())?;
        let overhead = writes.min(1) * OVERHEAD_MS * 1000 / moves;
        Some(micros.saturating_add(copying.try_into().unwrap_or(u64::MAX)).saturating_add(overhead))
    };
    let mut times =
        arrivals(layout, plan).into_values().map(|own| own.into_iter().try_fold(0, after));
    times.try_fold(0, |most, it| Some(it?.div_ceil(1_000_000).max(most)))
}

/// Names the busiest of these partitions, with their write rates, if its copy would not catch up.
pub fn too_busy<'a>(
    copied: impl Iterator<Item = (&'a str, i32, u64)>,
    rate: u64,
) -> Option<String> {
    let (topic, index, writes) =
        copied.max_by_key(|it| it.2).filter(|it| !can_finish(it.2, rate))?;
    Some(format!(
        "{topic}-{index} is written at {} KiB/s, so its copy would catch up late or never; it needs --rate {}KiB",
        writes >> 10,
        writes.div_ceil(512)
    ))
}

/// Names the active brokers without a rack, if others have one.
pub fn mixed_racks(layout: &Layout) -> Option<String> {
    let ids = |has_rack| {
        let active = layout.brokers.iter().filter(|it| it.state == BrokerState::Active);
        Some(Vec::from_iter(active.filter(|it| it.rack.is_some() == has_rack).map(|it| it.id)))
            .filter(|it| !it.is_empty())
            .map(join_ids)
    };
    Some(format!(
        "some brokers have a broker.rack ({}), and others have none ({}); those count as one more rack",
        ids(true)?,
        ids(false)?
    ))
}

/// Names the active brokers that are at 85 % of their capacity, or that no replica of another broker
/// fits into.
pub fn full_brokers(layout: &Layout) -> Option<String> {
    let loads = layout.loads();
    let full = layout.brokers.iter().filter(|broker| {
        let capacity = broker.capacity.filter(|_| broker.state == BrokerState::Active);
        capacity.is_some_and(|all| {
            let free =
                (all / 100 * 85 + all % 100 * 85 / 100).saturating_sub(loads[&broker.id].bytes);
            let others = layout
                .partitions
                .iter()
                .filter(|it| it.size > 0 && !it.replicas.contains(&broker.id));
            free == 0 || (others.clone().all(|it| it.size > free) && others.count() > 0)
        })
    });
    with_names(
        "these brokers are full, because another replica would exceed 85 % of their capacity",
        full.map(|it| it.id.to_string()).collect(),
    )
}

/// Warns of what a plan cannot repair, and of what it makes worse.
pub fn warnings(
    layout: &Layout,
    plan: &Plan,
    placements: &Placements,
) -> impl Iterator<Item = String> {
    let (result, name) =
        (plan.apply(layout), |it: &Partition| format!("{}-{}", it.topic, it.partition));
    let unavailable = plan.unavailable.iter().map(|it| name(&layout.partitions[*it]));
    let lost = result.partitions.iter().filter(|it| !it.pinned && !it.lost.is_empty()).map(name);
    let shared = placements.iter().filter(|(_, it)| it.shared_budget.is_some());
    let racks = BTreeMap::from_iter(layout.brokers.iter().map(|it| (it.id, &it.rack)));
    let spanned = |ids: &[i32]| BTreeSet::from_iter(ids.iter().map(|id| racks.get(id))).len();
    let narrowed = plan.moves.iter().filter_map(|it| {
        let old = &layout.partitions[it.index];
        (spanned(&it.replicas) < spanned(&old.replicas).min(it.replicas.len())).then(|| name(old))
    });
    let (before, after) = (layout.loads(), result.loads());
    let active = Vec::from_iter(
        layout.brokers.iter().filter(|it| it.state == BrokerState::Active).map(|it| it.id),
    );
    let mean = active
        .iter()
        .map(|id| after[id].replicas)
        .sum::<u64>()
        .div_ceil(active.len().max(1) as u64);
    let overloaded = active.iter().filter(|id| {
        after[id].replicas > before[id].replicas.max(mean + mean / 2)
            && active.iter().filter(|other| racks[other] == racks[id]).count() * spanned(&active)
                < active.len()
    });
    let warnings = [
        full_brokers(&result),
        with_names("partitions with only dead replicas cannot move", unavailable.collect()),
        with_names("replicas in failed directories have no other broker to go to", lost.collect()),
        with_names(
            "log directories with equal figures count as separate disks; if they share a volume, \
the plan stops before that fills on these brokers",
            shared.map(|(id, _)| id.to_string()).collect(),
        ),
        with_names(
            "partitions will span fewer racks, so that one rack has several of their copies",
            narrowed.collect(),
        ),
        with_names(
            "brokers in small racks will have far more replicas than the mean; check their broker.rack",
            overloaded.map(i32::to_string).collect(),
        ),
    ];
    warnings.into_iter().flatten()
}
