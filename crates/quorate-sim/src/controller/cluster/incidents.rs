//! One run of the scenario `incidents`.
//!
//! The operator and `doctor` use the shipping code, and see only what the controllers tell them. Four
//! judges use only [`Truth`], which is the simulator's own knowledge, and a fifth compares the elections
//! with the verdict. Each harm that they accept is named in `docs/operating/automatic.md`, and has a counter.

mod actions;
mod approvals;
mod coverage;
mod doctor;
mod elections;
mod faults;
mod hosts;
mod operator;
mod plans;
mod rest;
mod storage;
mod timeline;
mod truth;
mod verdict;

use std::collections::{BTreeMap, VecDeque};

use quorate_controller::{Controller, Hooks};
use quorate_core::OffsetAndEpoch;
use quorate_driver::CommittedBatch;
use quorate_metadata::MetadataImage;

use self::approvals::Approval;
use self::doctor::Doctor;
use self::elections::Elections;
use self::faults::Faults;
use self::hosts::Host;
use self::operator::Operator;
use self::storage::Storage;
use self::timeline::Timeline;
use self::truth::Truth;
use self::verdict::Doubts;
use super::Cluster;
use super::network::Caller;
use crate::checkers::ensure;
use crate::clock::Micros;
use crate::controller::evidence::Appearances;
use crate::controller::incidents::script::{self, Event};
use crate::controller::incidents::shape::{Addition, Shape, Timers};
use crate::controller::incidents::{Comparison, Harm, Reference, Results};
use crate::controller::model::PartitionKey;
use crate::controller::rpc::Response;
use crate::controller::settings::Settings;
use crate::facts::Facts;
use crate::plan::Plan;
use crate::random::Random;

pub(crate) const VERDICT: &str = "verdict";
pub(crate) const APPROVALS: &str = "approvals";
pub(crate) const ELECTIONS: &str = "elections";
pub(crate) const NO_HARM: &str = "no-harm";
pub(crate) const REST: &str = "rest";

/// Both runs count the unwritable time until this many lag timeouts after the faults.
const COUNTED_REST: u64 = 5;

pub(crate) struct Run {
    shape: Shape,
    script: VecDeque<(Micros, Event)>,
    /// Absent in the reference run itself, which has no judges.
    reference: Option<Reference>,
    results: Results,
    harm: Harm,
    faults: Faults,
    hosts: Vec<Host>,
    appearances: Appearances,
    storage: Storage,
    /// The committed metadata, as a command reads it.
    mirror: MetadataImage,
    operator: Operator,
    doctor: Doctor,
    truth: Truth,
    doubts: Doubts,
    elections: Elections,
    /// For each broker, the latest partition that it led until that went offline, and the time.
    taken_offline: BTreeMap<i32, (PartitionKey, Micros)>,
    approval: Option<Approval>,
    /// What keeps the cluster from its rest, as of the last tick.
    unrest: Option<String>,
    timeline: Timeline,
}

impl Run {
    pub(crate) fn new(
        plan: &Plan,
        shape: Shape,
        reference: Option<Reference>,
        results: Results,
    ) -> Run {
        Run {
            script: script::events(plan, &shape).into(),
            reference,
            results,
            harm: Harm::default(),
            faults: Faults::default(),
            hosts: vec![Host::default(); shape.brokers],
            appearances: Appearances::default(),
            storage: Storage::new(),
            mirror: MetadataImage::default(),
            operator: Operator::default(),
            doctor: Doctor::default(),
            truth: Truth::new(shape.brokers),
            doubts: Doubts::default(),
            elections: Elections::default(),
            taken_offline: BTreeMap::new(),
            approval: None,
            unrest: Some("the faults have not ended".to_owned()),
            timeline: Timeline::new(&shape),
            shape,
        }
    }

    pub(super) fn timers(&self) -> Timers {
        self.shape.timers
    }

    pub(super) fn ranks_candidates(&self) -> bool {
        self.shape.has(Addition::Ranking)
    }

    fn is_judged(&self) -> bool {
        self.reference.is_some()
    }

    pub(super) fn controller(&self, settings: &Settings, node: usize) -> Controller {
        let mut config = settings.config(node);
        self.shape.configure(&mut config);
        let mut hooks = Hooks::default();
        self.appearances.attach(&mut hooks);
        self.storage.attach(&mut hooks);
        if self.shape.has_http {
            hooks.on_overview = Some(Box::new(drop));
        }
        settings.controller(config, hooks)
    }

    pub(super) fn on_batch(&mut self, batch: &CommittedBatch) {
        let end = OffsetAndEpoch::new(batch.end_offset(), batch.epoch());
        self.mirror.apply(end, batch.records()).expect("committed records replay");
    }

    pub(super) fn on_response(&mut self, caller: Caller, response: Response) {
        match caller {
            Caller::Doctor => self.doctor.on_response(response),
            Caller::Command => self.operator.on_response(response),
            _ => {}
        }
    }

    pub(super) fn unsettled(&self) -> Option<String> {
        self.unrest.clone()
    }
}

/// A run can end at any event, so it hands its results over only now.
impl Drop for Run {
    fn drop(&mut self) {
        let mut results = self.results.lock();
        results.harm = self.harm;
        results.timeline = self.timeline.take();
        if let Some(Reference { seed, harm, timeline, .. }) = self.reference.take() {
            let addition = self.shape.compared;
            results
                .comparisons
                .insert(seed, Comparison { addition, with: self.harm, without: harm });
            results.reference_timeline = timeline;
        }
    }
}

impl Cluster {
    pub(crate) fn for_incidents(plan: &Plan, seed: u64, run: Run) -> Cluster {
        let settings = Settings::for_incidents(&run.shape);
        let cluster = Cluster::with_settings(plan, settings, Random::new(!seed));
        Cluster { incidents: Some(Box::new(run)), ..cluster }
    }

    /// Calls `step` in this scenario, and does nothing in the others.
    pub(super) fn with_run(&mut self, step: impl FnOnce(&mut Cluster, &mut Run)) {
        if let Some(mut run) = self.incidents.take() {
            step(self, &mut run);
            self.incidents = Some(run);
        }
    }

    pub(super) fn tick_incidents(&mut self, run: &mut Run, facts: &Facts) {
        run.timeline.flush(self.now);
        while run.script.front().is_some_and(|(at, _)| *at <= self.now) {
            let (_, event) = run.script.pop_front().expect("there is an event");
            self.begin(run, facts, event);
        }
        self.tick_operator(run, facts);
        self.tick_hosts(run, facts);
        self.tick_storage(run);
        self.observe_truth(run, facts);
        self.judge_harm(run);
        if run.is_judged() {
            self.tick_doctor(run, facts);
            self.judge_approval(run);
        }
        self.judge_rest(run, facts);
    }

    /// The time until which both runs count their unwritable time.
    fn end_of_comparison(&self, run: &Run) -> Micros {
        self.quiet_at + COUNTED_REST * run.timers().lag
    }

    /// `storage.rs` checks that no move fills a disk, and `comparison.rs` sums over the seeds.
    fn judge_harm(&mut self, run: &mut Run) {
        let timers = run.timers();
        if (script::SETUP * timers.lag..self.end_of_comparison(run)).contains(&self.now) {
            run.harm.unwritable += run.truth.unwritable.len() as u64 * timers.tick;
        }
        run.harm.lost_messages = self.lost_messages;
        let min_isr = self.timeline.latest().default_min_isr;
        let lowered = || format!("the minimum ISR has fallen to {min_isr}");
        self.verify(NO_HARM, ensure(min_isr == run.shape.min_isr, lowered));
        let Some(reference) = &mut run.reference else { return };
        if let Some((checker, what)) = reference.failure.take() {
            self.verify(checker, Err(format!("in the reference run: {what}")));
        }
        if self.lost_messages > reference.harm.lost_messages {
            let what = format!(
                "clean elections lose {} acknowledged messages, and {} in the reference run",
                self.lost_messages, reference.harm.lost_messages
            );
            self.verify(NO_HARM, Err(what));
        }
    }
}
