//! Named scenarios. Each generates a plan from a seed, and has expectations beyond the checkers.

mod bare_majority;
mod caught_up;
mod clock_jumps;
mod commit_latency;
mod corruption;
mod dead_disk;
mod default;
mod dying_connections;
mod empty_volumes;
mod failed_sync;
mod failing_voter;
mod flipping_partitions;
mod former_leader;
mod hand_over;
mod held_by_both;
mod hints;
mod hosts;
mod idle;
mod inbound_only;
mod interrupted_download;
mod isolated_follower;
mod isolated_leader;
mod killed_leader;
mod lagging_epoch;
mod late_names;
mod leader_write_fails;
mod long_absence;
mod lost_state;
mod membership;
mod new_disk;
mod observers_return;
mod old_voters;
mod overlapping_logs;
mod own_epoch;
mod power_cuts;
mod reads;
mod reassignment;
mod removed_leader;
mod removed_on_purpose;
mod removed_while_away;
mod repeated_fetches;
mod replaced_voters;
mod resize;
mod restarted_followers;
mod retired;
mod returning_voter;
mod rolling_segments;
mod second_voter;
mod silent_leader;
mod single_voter;
mod sizes;
mod slow_apply;
mod slow_flushes;
mod slow_start;
mod snapshot_faults;
mod snapshots;
mod spares;
mod start_scripts;
mod timers;
mod unaware_voter;
mod uncommitted_limit;
mod unequal_logs;
mod voter_list;
mod wiped_founder;
mod without_its_leader;

use std::time::Duration;

use quorate_core::message::ErrorCode;

use crate::DiskOperation;
use crate::checkers::ensure;
use crate::clock::{MS, Micros, SECOND};
use crate::history::{History, RoleChange};
use crate::plan::{Action, Generation, Network, Plan, Snapshots, Target, Timeouts};
use crate::random::Random;
use crate::world::micros;

/// A named kind of run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// The public bug report or fix on which the scenario is based, if any.
    pub row: Option<&'static str>,
    /// A one-sentence description.
    pub about: &'static str,
    /// Generates a plan.
    pub plan: fn(&mut Random) -> Plan,
    /// Checks a finished run, and describes any unmet expectation.
    pub expect: fn(&Plan, &History) -> Result<(), String>,
}

impl Scenario {
    /// Generates the plan for a seed.
    pub fn draw(&self, seed: u64) -> Plan {
        (self.plan)(&mut Random::new(seed ^ 0x5175_6f72_6174_6500)).ordered()
    }
}

/// All scenarios. The first is the default.
pub const ALL: &[Scenario] = &[
    default::SCENARIO,
    sizes::SCENARIO,
    caught_up::SCENARIO,
    clock_jumps::SCENARIO,
    commit_latency::SCENARIO,
    corruption::SCENARIO,
    dead_disk::SCENARIO,
    dying_connections::SCENARIO,
    failed_sync::SCENARIO,
    flipping_partitions::SCENARIO,
    former_leader::SCENARIO,
    hand_over::SCENARIO,
    held_by_both::SCENARIO,
    hints::SCENARIO,
    idle::SCENARIO,
    inbound_only::SCENARIO,
    isolated_follower::SCENARIO,
    isolated_leader::SCENARIO,
    killed_leader::SCENARIO,
    lagging_epoch::SCENARIO,
    late_names::SCENARIO,
    leader_write_fails::SCENARIO,
    long_absence::SCENARIO,
    lost_state::SCENARIO,
    membership::SCENARIO,
    new_disk::SCENARIO,
    observers_return::SCENARIO,
    old_voters::SCENARIO,
    overlapping_logs::SCENARIO,
    own_epoch::SCENARIO,
    power_cuts::SCENARIO,
    reads::UNDER_FAULTS,
    reads::DEPOSED_LEADER,
    reads::REMOVED_LEADER,
    reads::RETURNING_VOTER,
    reassignment::OUTLIVES_ITS_LEADER,
    reassignment::CHANGING_TARGETS,
    removed_leader::SCENARIO,
    removed_on_purpose::SCENARIO,
    removed_while_away::SCENARIO,
    repeated_fetches::SCENARIO,
    replaced_voters::SCENARIO,
    restarted_followers::SCENARIO,
    returning_voter::SCENARIO,
    rolling_segments::SCENARIO,
    second_voter::SCENARIO,
    silent_leader::SCENARIO,
    single_voter::SCENARIO,
    slow_apply::SCENARIO,
    slow_flushes::SCENARIO,
    slow_start::SCENARIO,
    snapshot_faults::SCENARIO,
    snapshots::SCENARIO,
    start_scripts::SCENARIO,
    empty_volumes::SCENARIO,
    timers::SCENARIO,
    reads::TRANSFERS,
    unaware_voter::SCENARIO,
    uncommitted_limit::SCENARIO,
    unequal_logs::SCENARIO,
    without_its_leader::SCENARIO,
    voter_list::SCENARIO,
    retired::SCENARIO,
    spares::SCENARIO,
    resize::SCENARIO,
    wiped_founder::SCENARIO,
    failing_voter::SCENARIO,
    hosts::UNDER_FAULTS,
    hosts::LOST,
    bare_majority::SCENARIO,
    interrupted_download::SCENARIO,
];

/// Finds a scenario by name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| scenario.name == name)
}

fn nothing_more(_: &Plan, _: &History) -> Result<(), String> {
    Ok(())
}

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Cuts a node off from all others, in both directions.
fn isolate(who: Target, lasts: Micros) -> Action {
    Action::Isolate { who, sends: false, hears: false, observers: true, lasts }
}

/// Kills a node or cuts its power.
fn crash(random: &mut Random, who: Target, down: Micros) -> Action {
    Action::Crash { who, power: random.percent(50), mid_write: None, down }
}

/// Cuts every link from the start.
fn cut_all_links(plan: &mut Plan, lasts: Micros) {
    for from in 0..plan.nodes() {
        for to in (from + 1..plan.nodes()).map(Target::Node) {
            plan.at(0, Action::Cut { from: Target::Node(from), to, both: true, lasts });
        }
    }
}

fn at_least(what: &str, found: usize, due: usize) -> Result<(), String> {
    ensure(found >= due, || format!("{found} {what}, at least {due} are due"))
}

fn committed(history: &History, due: usize) -> Result<(), String> {
    at_least("records committed", usize::try_from(history.committed.0).unwrap_or(0), due)
}

fn voters_are(history: &History, due: &[usize]) -> Result<(), String> {
    ensure(history.voters == due, || format!("{:?} vote at the end, not {due:?}", history.voters))
}

/// Whether a node hears later of a commit than it may: after its leader, by this much for each node. What is
/// committed before the sixth second is left out, when the cluster was still new.
fn late_commit(
    plan: &Plan,
    history: &History,
    limit: impl Fn(usize) -> Micros,
) -> Result<(), String> {
    let Some(leader) = history.leaders().last() else { return Err("nobody led".to_owned()) };
    for (at, of, offset) in &history.high_watermarks {
        if *of != leader.node || *at < 6 * SECOND || *at > plan.quiet_at - 3 * SECOND {
            continue;
        }
        for node in 0..plan.nodes() {
            let heard = history
                .high_watermarks
                .iter()
                .find(|(_, other, known)| *other == node && known >= offset)
                .map(|(at, ..)| *at);
            ensure(heard.is_some_and(|heard| heard <= *at + limit(node)), || {
                format!("{offset} was committed at {at}, n{} heard of it at {heard:?}", node + 1)
            })?;
        }
    }
    Ok(())
}
