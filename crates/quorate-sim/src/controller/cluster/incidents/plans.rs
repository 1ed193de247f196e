//! The operator's plans of moves, through the shipping planner.

use std::sync::Arc;
use std::time::Duration;

use quorate_maintenance::flags::{DRAINING, Flag};
use quorate_maintenance::planning;
use quorate_maintenance::planning::proposal::{self, Evidence, Findings, Proposal, propose};
use quorate_maintenance::plans::{Disks, Sizes, State, StoredPlan, config_record};
use quorate_wire::message::{
    DescribeBrokersResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
    IncrementalAlterableConfig,
};
use quorate_wire::metadata::ConfigRecord;

use super::Run;
use crate::controller::broker::{broker_id, broker_index};
use crate::controller::cluster::Cluster;
use crate::controller::cluster::network::Caller;
use crate::controller::incidents::script::Task;
use crate::controller::incidents::shape::MAIN_TOPIC;
use crate::controller::model::BROKER_RESOURCE;
use crate::controller::rpc::{Body, Request};
use crate::counters::Extra;
use crate::facts::Facts;

/// The wall clock at the start of a run.
const START_MS: i64 = 1_700_000_000_000;

impl Cluster {
    pub(super) fn store_plan(
        &mut self,
        run: &mut Run,
        facts: &Facts,
        task: Task,
        view: &DescribeBrokersResponse,
    ) {
        match self.plan(run, task, view) {
            Ok(records) => {
                self.count(Extra::OperatorPlan);
                run.operator.has_disturbed = true;
                self.alter_configs(facts, &records);
            }
            Err(reason) => {
                run.timeline.add(self.now, "operator", format!("has no plan: {reason}"));
            }
        }
    }

    fn plan(
        &mut self,
        run: &Run,
        task: Task,
        view: &DescribeBrokersResponse,
    ) -> Result<Vec<ConfigRecord>, String> {
        let metadata = run.mirror.committed();
        if StoredPlan::read(&metadata).is_some() {
            return Err("another plan is stored".to_owned());
        }
        let drained =
            if let Task::Drain { broker } = task { vec![broker_id(broker)] } else { Vec::new() };
        let topics = [MAIN_TOPIC.to_owned()];
        let task = match task {
            Task::Drain { .. } => planning::Task::Drain(&drained),
            Task::Replicas { factor } => planning::Task::Factor(&topics, factor),
            _ => planning::Task::Rebalance,
        };
        let request = proposal::Request {
            task,
            seed: self.now,
            rate: run.shape.move_rate,
            min_isr: Some(run.shape.min_isr),
            topics: None,
            traffic: false,
            allows_mixed_racks: false,
        };
        let disks = Findings { sizes: self.read_sizes(run), ..Findings::default() };
        let evidence = Evidence { metadata: &metadata, view: Some(view), disks: Some(&disks) };
        let proposal = propose(&request, evidence, &mut Vec::new());
        let Proposal { draft, stored } = proposal.map_err(|refusal| refusal.reason)?;
        let mut stored = stored.map_err(|refusal| refusal.reason)?;
        if draft.plan.moves.is_empty() {
            return Err("nothing has to move".to_owned());
        }
        for (&id, placement) in &draft.placements {
            self.choose_directories(broker_index(id), &placement.choices);
        }
        let mut records = Vec::from_iter(drained.iter().map(|id| flag(DRAINING, *id, true)));
        records.extend(stored.store(&metadata, run.shape.move_rate, START_MS));
        Ok(records)
    }

    /// Pauses a running plan, or resumes a paused one.
    pub(super) fn set_paused(&mut self, run: &Run, facts: &Facts, pauses: bool) {
        let state = match State::read(&run.mirror.committed()) {
            State::Running { .. } if pauses => State::Paused,
            State::Paused if !pauses => State::running(START_MS),
            _ => return,
        };
        self.alter_configs(facts, &[state.record()]);
    }

    /// The command reads each unfenced broker twice. The sizes are constant, so it need not wait.
    fn read_sizes(&self, run: &Run) -> Sizes {
        let mut sizes = Sizes::default();
        for (&id, registration) in &self.timeline.latest().brokers {
            if !registration.is_fenced
                && let Some(response) = self.describe_log_dirs(run, broker_index(id))
            {
                let first = Disks::new(response.clone(), None);
                let second = Disks::new(response, Some((&first, Duration::from_secs(2))));
                sizes.0.insert(id, Arc::new(second));
            }
        }
        sizes
    }

    pub(super) fn alter_configs(&mut self, facts: &Facts, records: &[ConfigRecord]) {
        let config = |record: &ConfigRecord| IncrementalAlterableConfig {
            name: record.name.clone(),
            config_operation: record.value.is_none().into(),
            value: record.value.clone(),
            ..Default::default()
        };
        let groups = records.chunk_by(|first, next| first.resource_name == next.resource_name);
        let resources = groups.map(|group| IncrementalAlterConfigsResource {
            resource_type: group[0].resource_type,
            resource_name: group[0].resource_name.clone(),
            configs: group.iter().map(config).collect(),
            ..Default::default()
        });
        let body =
            IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() };
        self.call(facts, Caller::Command, Request::new(1, Body::AlterConfigs(body)));
    }
}

/// Returns the record that sets or clears a flag of a broker.
pub(super) fn flag(flag: Flag, id: i32, is_set: bool) -> ConfigRecord {
    config_record(BROKER_RESOURCE, &id.to_string(), flag.key, is_set.then(|| "true".to_owned()))
}
