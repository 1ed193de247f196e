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
mod separation;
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

/// One invariant. A checker without state is a function.
pub(crate) trait Checker {
    /// Looks at what happened; the facts are those of just before. In words, what is wrong.
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String>;
}

impl<F: Fn(&Facts, &Seen<'_>) -> Result<(), String>> Checker for F {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        self(facts, seen)
    }
}

/// Returns each checker with the name under which it fails.
pub(crate) fn all() -> Vec<(&'static str, Box<dyn Checker>)> {
    vec![
        ("recovery", Box::new(recovery::check)),
        ("repair", Box::<repair::Repair>::default()),
        ("known-commits", Box::new(truncation::check_known)),
        ("separation", Box::new(separation::check)),
        ("election-safety", Box::<election_safety::ElectionSafety>::default()),
        ("epoch-monotonic", Box::new(epoch_monotonic::check)),
        ("one-vote", Box::<one_vote::OneVote>::default()),
        ("leader-once", Box::new(leader_once::check)),
        ("log-matching", Box::<log_matching::LogMatching>::default()),
        ("truncation", Box::new(truncation::check)),
        ("flush-before-promise", Box::new(flush_before_promise::check)),
        ("persist-before-act", Box::new(persist_before_act::check)),
        ("own-epoch", Box::new(own_epoch::check)),
        ("single-step", Box::<single_step::SingleStep>::default()),
        ("majority", Box::new(majority::check)),
        ("committed", Box::new(committed::check)),
        ("leader-completeness", Box::new(leader_completeness::check)),
        ("high-watermark", Box::<high_watermark::HighWatermark>::default()),
        ("durability", Box::<durability::Durability>::default()),
        ("roles", Box::new(roles::check)),
        ("transitions", Box::new(transitions::check)),
        ("voter-set", Box::new(voter_set::check)),
        ("changes-done", Box::new(changes_done::check)),
        ("targets", Box::<targets::Targets>::default()),
        ("stays-out", Box::<stays_out::StaysOut>::default()),
        ("one-fetch", Box::<one_fetch::OneFetch>::default()),
        ("epoch-index", Box::<epoch_index::EpochIndex>::default()),
        ("snapshots", Box::new(snapshots::check)),
        ("busy-loop", Box::<busy_loop::BusyLoop>::default()),
        ("outcomes", Box::<outcomes::Outcomes>::default()),
        ("linearizability", Box::<linearizability::Linearizability>::default()),
        ("reads", Box::<reads::Reads>::default()),
        ("state-machine", Box::<state_machine::InOrderOnce>::default()),
        ("leader-order", Box::<leader_order::LeaderOrder>::default()),
        ("retention", Box::<retention::Retention>::default()),
        ("observers", Box::<observers::Observers>::default()),
        ("writes", Box::<writes::Writes>::default()),
    ]
}

/// Returns the names of all checkers in the order in which they run, and of the final quiet phase.
pub fn names() -> Vec<&'static str> {
    all().iter().map(|(name, _)| *name).chain(["liveness"]).collect()
}

/// The other sources of a failure: unexpected reports from production code, and a scenario's
/// expectations.
pub const OTHER_VOICES: &[&str] = &["assertion", "codec", "cold-read", "nothing-odd", "scenario"];

pub(crate) fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}
