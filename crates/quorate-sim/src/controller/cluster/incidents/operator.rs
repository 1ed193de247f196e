//! The operator, who carries out one task after the other with the shipping commands' logic.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_admin::FindingKind;
use quorate_maintenance::flags::DEMOTED;
use quorate_maintenance::min_isr::{Files, lowered};
use quorate_maintenance::plans::config_record;
use quorate_maintenance::stopping::decision::{Decision, Evidence, Question, Silences, examine};
use quorate_metadata::features::{ELIGIBLE_LEADER_REPLICAS, METADATA_VERSION};
use quorate_wire::message::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    DescribeBrokersResponse, FeatureUpdateKey, UpdateFeaturesRequest,
};

use super::Run;
use super::plans::flag;
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{Phase, broker_id};
use crate::controller::cluster::Cluster;
use crate::controller::cluster::network::Caller;
use crate::controller::incidents::script::Task;
use crate::controller::incidents::shape::{Shape, Topic, UPGRADED_VERSION};
use crate::controller::model::{BROKER_RESOURCE, MIN_ISR, UNCLEAN_ELECTION};
use crate::controller::rpc::{Body, Request, Response, code};
use crate::counters::Extra;
use crate::facts::Facts;

/// `can-stop` waits this long for each broker's next Fetch request.
const MAX_SILENCE: Micros = 3 * SECOND;
/// The timeout of `can-stop`, and that of `can-stop --wait` in a rollout, in lag timeouts.
const TIMEOUT: u64 = 1;
const WAIT_TIMEOUT: u64 = 6;

#[derive(Default)]
pub(super) struct Operator {
    tasks: VecDeque<Task>,
    step: Step,
    /// The response to the command's last DescribeBrokers request.
    view: Option<Box<DescribeBrokersResponse>>,
    has_set_up: bool,
    pub(super) created_topics: usize,
    /// Whether it has stopped a broker or stored a plan.
    pub(super) has_disturbed: bool,
}

#[derive(Default)]
enum Step {
    #[default]
    Idle,
    /// `can-stop` watches the Fetch requests since this time.
    Watching(CanStop, Micros),
    /// `can-stop` waits for the view of the brokers.
    Asking(CanStop),
    /// As with `systemctl stop`, the operator waits until this broker has exited. Until its shutdown
    /// is in the log, `can-stop` cannot know of it.
    Stopping(usize),
    /// A rollout waits until this broker's next process has started.
    Restarting(usize),
    /// A command waits for the view of the brokers, and then plans.
    Planning(Task),
    /// The cluster default of the minimum ISR is being set before an upgrade.
    Upgrading,
}

/// One invocation of `can-stop`.
struct CanStop {
    broker: usize,
    /// The length of the maintenance. Without one, this is a step of a rollout.
    maintenance: Option<Micros>,
    started_at: Micros,
    silences: Silences,
}

impl Operator {
    pub(super) fn add(&mut self, task: Task) {
        self.tasks.push_back(task);
    }

    pub(super) fn on_response(&mut self, response: Response) {
        if let Response::DescribeBrokers(view) = response
            && view.error_code == code::NONE
        {
            self.view = Some(view);
        }
    }
}

impl Cluster {
    pub(super) fn tick_operator(&mut self, run: &mut Run, facts: &Facts) {
        if self.network.is_busy(Caller::Command) || self.is_quiet() {
            return;
        }
        if !run.operator.has_set_up {
            let model = self.timeline.latest();
            if self.brokers.iter().all(|broker| broker.is_active(model)) {
                run.operator.has_set_up = true;
                let topics = run.shape.topics.iter().map(|topic| assign(topic, &run.shape));
                self.create_topics(facts, topics.collect());
            }
            return;
        }
        run.operator.step = match std::mem::take(&mut run.operator.step) {
            Step::Idle => self.begin_task(run, facts),
            Step::Watching(command, since) => self.watch_fetches(run, facts, command, since),
            Step::Asking(command) => match run.operator.view.take() {
                Some(view) => self.decide(run, command, &view),
                None => Step::Watching(command, self.now),
            },
            Step::Stopping(broker) if self.brokers[broker].phase == Phase::ShuttingDown => {
                Step::Stopping(broker)
            }
            Step::Stopping(_) => Step::Idle,
            Step::Restarting(broker) => match self.brokers[broker].phase {
                Phase::Down | Phase::ShuttingDown => Step::Restarting(broker),
                _ if broker + 1 == self.brokers.len() => Step::Idle,
                _ => self.ask(broker + 1, None),
            },
            Step::Planning(task) => {
                if let Some(view) = run.operator.view.take() {
                    self.store_plan(run, facts, task, &view);
                }
                Step::Idle
            }
            Step::Upgrading => self.upgrade(run, facts),
        };
    }

    fn begin_task(&mut self, run: &mut Run, facts: &Facts) -> Step {
        let Some(task) = run.operator.tasks.pop_front() else { return Step::Idle };
        run.timeline.add(self.now, "operator", format!("begins {task:?}"));
        match task {
            Task::Roll => self.ask(0, None),
            Task::Maintain { broker, lasts } => self.ask(broker, Some(lasts)),
            Task::Drain { .. } | Task::Rebalance | Task::Replicas { .. } => {
                self.call(facts, Caller::Command, Request::new(0, Body::DescribeBrokers));
                Step::Planning(task)
            }
            Task::Pause | Task::Resume => {
                self.set_paused(run, facts, task == Task::Pause);
                Step::Idle
            }
            Task::Demote { broker } | Task::Promote { broker } => {
                let is_demoted = matches!(task, Task::Demote { .. });
                self.alter_configs(facts, &[flag(DEMOTED, broker_id(broker), is_demoted)]);
                Step::Idle
            }
            Task::Upgrade => self.upgrade(run, facts),
            Task::CreateTopic { partitions } => {
                run.operator.created_topics += 1;
                let topic = CreatableTopic {
                    name: format!("new{}", run.operator.created_topics),
                    num_partitions: partitions.try_into().expect("there are few partitions"),
                    replication_factor: 3,
                    ..Default::default()
                };
                self.create_topics(facts, vec![topic]);
                Step::Idle
            }
        }
    }

    /// Takes the step of `lowered-min-isr` if `doctor` names it, and otherwise raises the features.
    fn upgrade(&mut self, run: &mut Run, facts: &Facts) -> Step {
        let in_files = run.shape.min_isr;
        let files =
            Files { brokers: Some(in_files), controller: Some(run.shape.controller_min_isr) };
        let metadata = run.mirror.committed();
        // Without a running broker, `doctor` says that it could not check.
        if metadata.brokers().all(|broker| broker.is_fenced()) {
            return Step::Upgrading;
        }
        if lowered(&metadata, files).is_some() {
            self.on_finding(FindingKind::LoweredMinIsr);
            let record = config_record(BROKER_RESOURCE, "", MIN_ISR, Some(in_files.to_string()));
            self.alter_configs(facts, &[record]);
            return Step::Upgrading;
        }
        let update = |(feature, max_version_level): (&str, i16)| FeatureUpdateKey {
            feature: feature.to_owned(),
            max_version_level,
            upgrade_type: 1,
            ..Default::default()
        };
        let levels = [(METADATA_VERSION, UPGRADED_VERSION), (ELIGIBLE_LEADER_REPLICAS, 1)];
        let feature_updates = levels.map(update).into();
        let body = UpdateFeaturesRequest { feature_updates, ..Default::default() };
        self.call(facts, Caller::Command, Request::new(2, Body::UpdateFeatures(body)));
        Step::Idle
    }

    fn create_topics(&mut self, facts: &Facts, topics: Vec<CreatableTopic>) {
        let body = CreateTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() };
        self.call(facts, Caller::Command, Request::new(7, Body::CreateTopics(body)));
    }

    fn ask(&self, broker: usize, maintenance: Option<Micros>) -> Step {
        let silences = Silences::default();
        Step::Watching(CanStop { broker, maintenance, started_at: self.now, silences }, self.now)
    }

    fn watch_fetches(
        &mut self,
        run: &mut Run,
        facts: &Facts,
        mut command: CanStop,
        since: Micros,
    ) -> Step {
        let model = self.timeline.latest();
        let silent = (0..self.brokers.len()).filter(|index| run.hosts[*index].fetched_at < since);
        let silent = Vec::from_iter(silent.map(broker_id).filter(|id| model.is_active(*id)));
        // The command polls twice a second, and each broker needs as long for its next Fetch.
        let wait = if silent.is_empty() { SECOND } else { MAX_SILENCE };
        if self.now < since + wait {
            return Step::Watching(command, since);
        }
        let elapsed = Duration::from_micros(self.now - command.started_at);
        command.silences.record(elapsed, &run.mirror.committed(), &silent);
        self.call(facts, Caller::Command, Request::new(0, Body::DescribeBrokers));
        Step::Asking(command)
    }

    fn decide(
        &mut self,
        run: &mut Run,
        mut command: CanStop,
        view: &DescribeBrokersResponse,
    ) -> Step {
        let CanStop { broker, maintenance, started_at, .. } = command;
        let id = broker_id(broker);
        let lag = run.timers().lag;
        let waits = maintenance.is_none();
        // These are the flags that the manual gives for scripts.
        let question = Question {
            ids: &[id],
            waits,
            accepts_unavoidable: true,
            accepts_lost: &[],
            min_isr: Some(run.shape.min_isr),
        };
        let metadata = run.mirror.committed();
        let silent =
            command.silences.distrusted(Duration::from_micros(self.now - started_at), &metadata);
        let evidence =
            Evidence { metadata: &metadata, view: Some(view), silent: &silent, quorum: None };
        let examination = examine(&question, evidence);
        if examination.decision == Decision::CanStop {
            self.count(Extra::StopApproved);
            run.timeline.add(
                self.now,
                "operator",
                format!("broker {id} can stop, and gets SIGTERM"),
            );
            run.operator.has_disturbed = true;
            self.on_approval(run, broker, &examination.impact);
            self.terminate(run, broker, self.now + maintenance.unwrap_or(2 * lag / 5));
            return if waits { Step::Restarting(broker) } else { Step::Stopping(broker) };
        }
        let timeout = lag * if waits { WAIT_TIMEOUT } else { TIMEOUT };
        if self.now < started_at + timeout && (waits || !examination.undecided.is_empty()) {
            return Step::Watching(command, self.now);
        }
        self.count(Extra::StopRefused);
        self.on_refusal(run, id);
        let warnings = examination.warnings.join("; ");
        run.timeline.add(self.now, "operator", format!("broker {id} cannot stop: {warnings}"));
        Step::Idle
    }
}

/// Assigns the replicas by hand, so that both runs start with the same ones.
fn assign(topic: &Topic, shape: &Shape) -> CreatableTopic {
    let brokers = shape.used_brokers;
    let assignments = (0..topic.partitions).map(|partition| {
        let first = topic.leader.unwrap_or(partition);
        let mut replicas =
            Vec::from_iter((0..topic.factor).map(|n| broker_id((first + n) % brokers)));
        // The followers take turns at being the next leader.
        if topic.leader.is_none() && partition / brokers % 2 == 1 {
            replicas[1..].reverse();
        }
        CreatableReplicaAssignment {
            partition_index: partition.try_into().expect("there are few partitions"),
            broker_ids: replicas,
            ..Default::default()
        }
    });
    let unclean = CreatableTopicConfig {
        name: UNCLEAN_ELECTION.to_owned(),
        value: Some("true".to_owned()),
        ..Default::default()
    };
    CreatableTopic {
        name: topic.name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        configs: Vec::from_iter(topic.allows_unclean_election.then_some(unclean)),
        ..Default::default()
    }
}
