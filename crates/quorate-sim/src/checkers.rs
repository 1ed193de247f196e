//! The invariants that are checked after every event, one per file.

mod busy_loop;
mod changes_done;
mod committed;
mod durability;
mod election_safety;
mod epoch_index;
mod epoch_monotonic;
mod flush_before_promise;
mod high_watermark;
mod leader_completeness;
mod leader_once;
mod leader_order;
mod linearizability;
mod log_matching;
mod majority;
mod observers;
mod one_fetch;
mod one_vote;
mod outcomes;
mod own_epoch;
mod persist_before_act;
mod reads;
mod recovery;
mod repair;
mod retention;
mod roles;
mod single_step;
mod snapshots;
mod state_machine;
mod stays_out;
mod targets;
mod transitions;
mod truncation;
mod voter_set;
mod writes;

use crate::facts::{Facts, Seen};
pub(crate) use outcomes::PRELOADED;

/// One promise.
pub(crate) trait Checker {
    /// As failures name it.
    fn name(&self) -> &'static str;

    /// Looks at what happened; the facts are those of just before. In words, what is wrong.
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String>;
}

/// All of them.
pub(crate) fn all() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(recovery::Recovery),
        Box::new(repair::Repair::default()),
        Box::new(election_safety::ElectionSafety::default()),
        Box::new(epoch_monotonic::EpochMonotonic),
        Box::new(one_vote::OneVote::default()),
        Box::new(leader_once::LeaderOnce),
        Box::new(log_matching::LogMatching::default()),
        Box::new(truncation::Truncation),
        Box::new(flush_before_promise::FlushBeforePromise),
        Box::new(persist_before_act::PersistBeforeAct),
        Box::new(own_epoch::OwnEpoch),
        Box::new(single_step::SingleStep::default()),
        Box::new(majority::Majority),
        Box::new(committed::Committed),
        Box::new(leader_completeness::LeaderCompleteness),
        Box::new(high_watermark::HighWatermark::default()),
        Box::new(durability::Durability::default()),
        Box::new(roles::Roles),
        Box::new(transitions::Transitions),
        Box::new(voter_set::EffectiveVoters),
        Box::new(changes_done::ChangesDone),
        Box::new(targets::Targets::default()),
        Box::new(stays_out::StaysOut::default()),
        Box::new(one_fetch::OneFetch::default()),
        Box::new(epoch_index::EpochIndex),
        Box::new(snapshots::Snapshots),
        Box::new(busy_loop::BusyLoop::default()),
        Box::new(outcomes::Outcomes::default()),
        Box::new(linearizability::Linearizability::default()),
        Box::new(reads::Reads::default()),
        Box::new(state_machine::InOrderOnce::default()),
        Box::new(leader_order::LeaderOrder::default()),
        Box::new(retention::Retention::default()),
        Box::new(observers::Observers::default()),
        Box::new(writes::Writes::default()),
    ]
}

/// Returns the names of all checkers in the order in which they run, and of the final quiet phase.
pub fn names() -> Vec<&'static str> {
    all().iter().map(|checker| checker.name()).chain(["liveness"]).collect()
}

/// The other sources of a failure: unexpected reports from production code, and a scenario's
/// expectations.
pub const OTHER_VOICES: &[&str] = &["assertion", "codec", "cold-read", "nothing-odd", "scenario"];

pub(crate) fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}
