//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Plans partition moves: [`plan`] is a pure function from a [`Layout`] to a [`Plan`].
//!
//! The JSON formats stay compatible.
//!
//! # Rules
//!
//! 1. A partition ends with its replication factor of distinct *remaining* brokers, which are the
//!    active and the held ones. A held broker neither gains nor loses replicas.
//! 2. No rack has two more replicas of a partition than a rack with an unused remaining broker. An
//!    existing violation stays if only a change to a held broker could repair it.
//! 3. A broker that receives bytes ends at most 85 % full, and stays within 90 % if the moves run
//!    one by one. A rebalance also brings fuller brokers down to 85 % where it can.
//! 4. A repair changes only the partitions that break rule 1 or 2, with the fewest copies.
//! 5. The same layout gives the same plan. A balanced layout, or the result of a plan, gives an
//!    empty plan.
//! 6. After a rebalance, no broker exceeds its rounded-up share of a topic's replicas or leaders by
//!    more than one, as far as rules 1 to 3 and pinned partitions allow. This outranks the totals.
//! 7. With [`Layout::traffic`], if an active broker leads over 5 % more writes than their mean, a
//!    rebalance reorders replicas and aims for 2 %. A balanced layout stays balanced.
//!
//! A *lost* replica breaks rule 1 like one on a dead broker, even if its broker is held. That
//! broker gets no new replica of the partition in the same plan, though a second plan may use it.
//! If rules 1 and 2 leave no other broker, the lost replica stays, and never becomes the preferred
//! leader. A lower replication factor drops lost replicas first, even against rule 2.
//!
//! A broker's *share* is its load if each partition were divided as equally as rule 2 allows. A
//! layout is *balanced* if it follows rule 6, its [`Spread`] of replicas, leaders and bytes is
//! within 5 %, and evening out every topic that is not wholly pinned would move at most 1 % of the
//! replicas and 2 % of the leaders.
//!
//! # Algorithm
//!
//! 1. `repair` satisfies rules 1 and 2, largest partition first.
//! 2. `search` moves or swaps replicas while that lowers a sum: convex penalties for brokers and
//!    topics that are far from their shares, and a price for each copy. The price falls in steps,
//!    so the most useful moves come first. It ends with a balanced layout or a local minimum. A
//!    second plan would pay the full price for every move from there, and therefore finds none.
//!    Replicas that still break rule 6 then move at any price, and the search resumes if needed.
//! 3. `leaders` evens out the preferred leaders along augmenting paths, which copies nothing.
//!    For rule 7, it then exchanges busy and idle leaderships between pairs of brokers.
//! 4. `order` sorts the moves so that space is freed before it is needed.
//!
//! Fitting partitions on almost full disks is bin packing, so the planner can miss a solution.
//! Large partitions can also wait for each other's space there. Rule 3 then overrides rule 5: the
//! plan has only moves that can be ordered, and a second plan may continue from its result.

mod cluster;
mod error;
mod json;
mod layout;
mod leaders;
mod order;
mod repair;
mod search;
mod shares;
mod topics;

use self::cluster::Cluster;
pub use self::error::Error;
pub use self::json::MAX_LAYOUT_BYTES;
pub use self::layout::{
    Broker, BrokerState, Layout, Load, MAX_BROKERS, Move, Partition, Plan, Spread,
};
use self::repair::Fit;

/// How many further plans may be joined to one that lacked space.
const MAX_EXTENSIONS: usize = 8;

/// Validates a layout, and plans the moves that repair and balance it.
pub fn plan(layout: &Layout) -> Result<Plan, Error> {
    layout.validate()?;
    let (mut plan, mut is_complete) = attempts(layout)?;
    for _ in 0..MAX_EXTENSIONS {
        if !is_complete
            && let Ok((next, is_last)) = attempts(&continued(layout, &plan))
            && !next.moves.is_empty()
            && let Some(moves) = order::join(layout, &plan.moves, next.moves)
        {
            (plan.moves, is_complete) = (moves, is_last);
        } else {
            break;
        }
    }
    Ok(plan)
}

/// Returns the layout from which a plan is extended. Unlike [`Plan::apply`], it keeps the brokers
/// that lost a replica, so that the extension does not return the partition to them.
fn continued(layout: &Layout, plan: &Plan) -> Layout {
    let mut after = layout.clone();
    plan.moves.iter().for_each(|it| after.partitions[it.index].replicas.clone_from(&it.replicas));
    after
}

/// Tries other packings while space is lacking. Also returns whether the plan was free to use all
/// the space that it frees; if not, a further plan may find more moves.
fn attempts(layout: &Layout) -> Result<(Plan, bool), Error> {
    let mut outcome = attempt(layout, Fit::Even, &[]);
    let mut no_reuse = Vec::new();
    for fit in [Fit::Tightest, Fit::Even, Fit::Roomiest, Fit::Even, Fit::Tightest] {
        match outcome {
            Err(Error::NoSpace { .. }) if fit == Fit::Even => continue,
            Err(Error::NoSpace { .. }) => {}
            Err(Error::NoOrder { brokers }) if no_reuse.is_empty() => no_reuse = brokers,
            Err(Error::NoOrder { .. }) => {
                no_reuse = layout.brokers.iter().map(|broker| broker.id).collect();
            }
            _ => break,
        }
        outcome = attempt(layout, fit, &no_reuse);
    }
    Ok((outcome?, no_reuse.is_empty()))
}

/// Plans without using the space that the plan itself frees on the brokers of `no_reuse`.
fn attempt(layout: &Layout, fit: Fit, no_reuse: &[i32]) -> Result<Plan, Error> {
    let mut cluster = Cluster::new(layout, no_reuse);
    repair::run(&mut cluster, fit)?;
    search::run(&mut cluster)?;
    let order = order::partitions(&cluster)?;
    let leaders = leaders::choose(&cluster);
    let moves = order.into_iter().filter_map(|p| cluster.to_move(p, leaders[p])).collect();
    Ok(Plan { moves, unavailable: cluster.unavailable })
}
