//! The scenario `incidents`: all that Quorate adds to Kafka, under overlapping faults.
//!
//! Each seed draws a [shape](shape) and a [script](script), and runs them twice. The reference run
//! lacks one addition, or all of them. `cluster/incidents.rs` carries out a run, and has its judges.

mod comparison;
pub(super) mod script;
pub(super) mod shape;

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::service::ServiceHost;

pub use self::comparison::Comparisons;
pub(super) use self::comparison::{Comparison, Harm};
use self::shape::{Addition, Shape, Timers};
use super::cluster::Cluster;
use super::cluster::incidents::Run;
use super::{Controllers, Probe};
use crate::plan::Plan;
use crate::run::run;
use crate::scenarios::Scenario;
use crate::service::Simulation;
use crate::workload::Workload;

/// The scenario with shortened timers.
pub const SCENARIO: Scenario = Scenario {
    name: "incidents",
    row: None,
    about: "all additions to Kafka at once, with an operator, overlapping faults and five judges",
    plan: |random| script::plan(Timers::SHORT, random),
    expect: |_, _| Ok(()),
};

/// The same with the shipping timers, and as many times the partitions as those are longer.
pub const REAL_TIMERS: Scenario = Scenario {
    name: "incidents-real-timers",
    about: "the same, with the default timeouts and six times the partitions",
    plan: |random| script::plan(Timers::REAL, random),
    ..SCENARIO
};

/// The workload of both scenarios. Its clones collect their results in one place.
#[derive(Clone)]
pub struct Incidents {
    timers: Timers,
    /// Present in a reference run, whose plan lacks the spares if they are left out.
    reference: Option<Shape>,
    results: Results,
}

/// What the runs leave behind.
#[derive(Clone, Default)]
pub(super) struct Results(Arc<Mutex<Collected>>);

#[derive(Default)]
pub(super) struct Collected {
    pub(super) comparisons: Comparisons,
    /// The harm and the timeline of the run that ended last.
    pub(super) harm: Harm,
    pub(super) timeline: String,
    pub(super) reference_timeline: String,
}

/// The run with which another is compared.
pub(super) struct Reference {
    pub(super) seed: u64,
    pub(super) harm: Harm,
    pub(super) timeline: String,
    /// The checker that has failed in it, and its message.
    pub(super) failure: Option<(&'static str, String)>,
}

impl Results {
    pub(super) fn lock(&self) -> MutexGuard<'_, Collected> {
        self.0.lock().expect("no run panics while it holds the results")
    }
}

impl Incidents {
    /// Creates the workload of [`SCENARIO`] or [`REAL_TIMERS`].
    pub fn of(scenario: &Scenario) -> Incidents {
        let timers = if scenario.name == REAL_TIMERS.name { Timers::REAL } else { Timers::SHORT };
        Incidents { timers, reference: None, results: Results::default() }
    }

    /// Returns the faults, findings and actions of the run that ended last.
    pub fn timeline(&self, with_reference: bool) -> String {
        let results = self.results.lock();
        if !with_reference {
            return results.timeline.clone();
        }
        format!(
            "The reference run:\n{}\nThe run:\n{}",
            results.reference_timeline, results.timeline
        )
    }

    /// Returns the harm of all runs so far, beside that of their reference runs.
    pub fn comparisons(&self) -> Comparisons {
        self.results.lock().comparisons.clone()
    }

    fn run_reference(&self, plan: &Plan, seed: u64, shape: &Shape) -> Reference {
        let shape = shape.of_reference();
        let mut plan = plan.clone();
        if !shape.has(Addition::Spares) {
            plan.schedule.retain(|(_, action)| action.as_pool().is_none());
        }
        let workload =
            Incidents { timers: self.timers, reference: Some(shape), results: Results::default() };
        let failure = run(&plan, seed, &workload).failure;
        let mut results = workload.results.lock();
        Reference {
            seed,
            harm: results.harm,
            timeline: std::mem::take(&mut results.timeline),
            failure: failure.map(|failure| (failure.checker, failure.what)),
        }
    }
}

impl Workload for Incidents {
    type Machine = ServiceHost<Probe>;

    fn machine(&self, node: NodeId) -> ServiceHost<Probe> {
        Controllers::default().machine(node)
    }

    fn command(&self, n: u64, size: usize) -> Bytes {
        Controllers::default().command(n, size)
    }

    fn digest(&self, machine: &ServiceHost<Probe>) -> u64 {
        Controllers::default().digest(machine)
    }

    fn service(&self, plan: &Plan, seed: u64) -> Option<Simulation<ServiceHost<Probe>>> {
        let results = self.results.clone();
        let run = match &self.reference {
            Some(shape) => Run::new(plan, shape.clone(), None, results),
            None => {
                let shape = Shape::draw(self.timers, plan, seed);
                let reference = self.run_reference(plan, seed, &shape);
                Run::new(plan, shape, Some(reference), results)
            }
        };
        let clients = Box::new(Cluster::for_incidents(plan, seed, run));
        Some(Simulation { clients, host: |host| host })
    }
}
