//! An application's user-defined invariants, and the counts of its commands by kind.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::ensure;
use quorate_app::{App, Result};

type Invariant<A> = dyn Fn(&A) -> Result<()> + Send + Sync;
type KindOf<A> = dyn Fn(&<A as App>::Command) -> &'static str + Send + Sync;
type IsSuccess<A> = dyn Fn(&<A as App>::Reply) -> bool + Send + Sync;

pub(super) struct Rules<A: App> {
    pub(super) invariants: Vec<Arc<Invariant<A>>>,
    pub(super) kinds: Option<Arc<Kinds<A>>>,
}

impl<A: App> Rules<A> {
    pub(super) fn check(&self, app: &A) -> Result<()> {
        for invariant in &self.invariants {
            invariant(app).map_err(|error| format!("an invariant is broken: {error}"))?;
        }
        Ok(())
    }
}

impl<A: App> Default for Rules<A> {
    fn default() -> Rules<A> {
        Rules { invariants: Vec::new(), kinds: None }
    }
}

impl<A: App> Clone for Rules<A> {
    fn clone(&self) -> Rules<A> {
        Rules { invariants: self.invariants.clone(), kinds: self.kinds.clone() }
    }
}

/// The commands of one kind, over all runs. Each counts once, however many replicas apply it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Count {
    /// The number that were applied.
    pub applied: u64,
    /// The number whose reply was a success.
    pub succeeded: u64,
}

pub(super) struct Kinds<A: App> {
    required: Vec<&'static str>,
    pub(super) kind_of: Box<KindOf<A>>,
    pub(super) is_success: Box<IsSuccess<A>>,
    counts: Mutex<BTreeMap<&'static str, Count>>,
}

impl<A: App> Kinds<A> {
    pub(super) fn new(
        required: &[&'static str],
        kind_of: impl Fn(&A::Command) -> &'static str + Send + Sync + 'static,
        is_success: impl Fn(&A::Reply) -> bool + Send + Sync + 'static,
    ) -> Kinds<A> {
        Kinds {
            required: required.to_vec(),
            kind_of: Box::new(kind_of),
            is_success: Box::new(is_success),
            counts: Mutex::default(),
        }
    }

    pub(super) fn count(&self, kind: &'static str, is_success: bool) {
        let mut counts = self.counts();
        let count = counts.entry(kind).or_default();
        count.applied += 1;
        count.succeeded += u64::from(is_success);
    }

    /// Takes the counts, and fails if a required kind has no success.
    pub(super) fn finish(&self) -> anyhow::Result<BTreeMap<&'static str, Count>> {
        let counts = std::mem::take(&mut *self.counts());
        let mut untested = Vec::new();
        for kind in &self.required {
            let count = counts.get(kind).copied().unwrap_or_default();
            if count.succeeded == 0 {
                untested.push(format!("{kind} (0 of {})", count.applied));
            }
        }
        ensure!(
            untested.is_empty(),
            "no command of these kinds has succeeded: {}; take their arguments from the state with \
             `Apps::with_state`, or run more seeds",
            untested.join(", ")
        );
        Ok(counts)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<&'static str, Count>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
