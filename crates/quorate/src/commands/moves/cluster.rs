//! The requests that read and change a cluster's plan and partitions.

use std::time::{Duration, Instant};

use quorate_admin::log_ends::Name;
use quorate_admin::{Admin, Connector, Endpoint, block_on, log_dirs};
use quorate_core::message::ErrorCode;
use quorate_maintenance::condition::Permission;
use quorate_maintenance::electing::name;
use quorate_maintenance::outlook::{Outlook, awaited_heartbeats};
use quorate_maintenance::plans::{Memory, Outcome, Stage, State, StoredPlan};
use quorate_metadata::Metadata;
use quorate_offline::replay::quorum::Mirror;
use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, DescribeBrokersResponse, DescribedPlan,
    ElectLeadersRequest, ElectLeadersTopic, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig, ReassignablePartition,
    ReassignableTopic,
};
use quorate_wire::metadata::ConfigRecord;

use super::brokers::{BrokerClient, other_cluster};
use super::sizes::{Survey, unreadable};
use crate::client::{Brokers, Controllers, Prefer};
use crate::commands::broker::read_view;
use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::note;

/// The entries of one request, well below Kafka's limit of 10,000 records.
pub(super) const MAX_ENTRIES: usize = 200;
/// The wait for a broker that only confirms the controllers on the command line.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Cluster {
    admin: Admin,
    pub(super) brokers: Brokers,
    are_defaults: bool,
    mirror: Mirror,
    timeout: Duration,
}

impl Cluster {
    pub(super) fn connect(controllers: &Controllers, timeout_s: u16) -> Result<Cluster, Failure> {
        let target = controllers.bootstrap().resolve(Prefer::Defaults)?;
        let cluster = Cluster {
            admin: target.admin(timeout_s.into()),
            brokers: target.brokers,
            are_defaults: target.are_defaults,
            mirror: Mirror::default(),
            timeout: Duration::from_secs(timeout_s.into()),
        };
        if !target.brokers_in_file.is_empty() && !cluster.brokers.are_given() {
            cluster.check_if_responding(Some(&target.connector), &target.brokers_in_file)?;
        }
        Ok(cluster)
    }

    pub(super) fn metadata(&mut self) -> Result<Metadata, Failure> {
        Ok(self.mirror.read(&self.admin, self.timeout, &printer())?)
    }

    /// Fails if `--bootstrap-server` names another cluster than the controllers, or might.
    pub(super) fn check_same_cluster(&self) -> Result<(), Failure> {
        let bootstrap = self.brokers.endpoints()?;
        if bootstrap.is_empty() {
            return Ok(());
        }
        if self.are_defaults {
            let connector = self.brokers.connector()?;
            let (cluster_id, _) =
                block_on(log_dirs::brokers(&connector, &bootstrap)).map_err(|error| {
                    Failure::new(format!(
                        "no broker confirms that these controllers are the cluster of \
                         --bootstrap-server: {}",
                        error.message()
                    ))
                    .next("check --bootstrap-server, and the settings in --broker-config")
                    .next("to stop a plan while the brokers are down, omit --bootstrap-server")
                })?;
            return self.check_cluster_id(&cluster_id);
        }
        // The command line names the controllers, and a plan must stop while the brokers are down.
        self.check_if_responding(self.brokers.connector().ok().as_ref(), &bootstrap)
    }

    /// Fails if one of these brokers responds, and belongs to another cluster.
    fn check_if_responding(
        &self,
        connector: Option<&Connector>,
        bootstrap: &[Endpoint],
    ) -> Result<(), Failure> {
        let ask = || {
            let brokers = log_dirs::brokers(connector?, bootstrap);
            block_on(async { Ok(tokio::time::timeout(CHECK_TIMEOUT, brokers).await) })
                .ok()?
                .ok()?
                .ok()
        };
        let Some((cluster_id, _)) = ask() else {
            note(
                "warning: no broker responds, so it is not known whether they belong to these \
                 controllers",
            );
            return Ok(());
        };
        self.check_cluster_id(&cluster_id)
    }

    fn check_cluster_id(&self, of_brokers: &str) -> Result<(), Failure> {
        if block_on(self.admin.has_cluster_id(of_brokers))? {
            return Ok(());
        }
        Err(other_cluster(format!(
            "the brokers belong to cluster {}, and these controllers do not",
            of_brokers.escape_debug()
        )))
    }

    /// Finds the running brokers of this cluster. `failed` explains a reason why none responds.
    pub(super) fn find_brokers(
        &self,
        metadata: &Metadata,
        failed: fn(&str) -> Failure,
    ) -> Result<BrokerClient, Failure> {
        let client = self.brokers.find(metadata, failed)?;
        self.check_cluster_id(&client.cluster_id)?;
        Ok(client)
    }

    /// Prepares to read the brokers' disks.
    pub(super) fn survey(&self, metadata: &Metadata) -> Result<Survey, Failure> {
        Ok(Survey::new(self.find_brokers(metadata, unreadable)?, metadata))
    }

    /// Returns the leader's view, once it knows which brokers may receive replicas. After a failover,
    /// that takes until each has sent a current heartbeat.
    pub(super) fn settled_view(
        &self,
        metadata: &Metadata,
    ) -> Result<Option<DescribeBrokersResponse>, Failure> {
        let started = std::time::Instant::now();
        let mut is_reported = false;
        loop {
            let view = read_view(&self.admin)?;
            let undecided =
                Outlook::of_view(metadata, view.as_ref()).undecided(Permission::Receive);
            if undecided.is_empty() || started.elapsed() >= self.timeout {
                return Ok(view);
            }
            if !is_reported {
                note(&format!("waiting for {}", awaited_heartbeats(&undecided)));
                is_reported = true;
            }
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    pub(super) fn plan(&mut self) -> Result<Option<StoredPlan>, Failure> {
        Ok(StoredPlan::read(&self.metadata()?))
    }

    /// Returns the leader's progress, or `None` if that leader does not execute plans.
    pub(super) fn progress(&self) -> Result<Option<DescribedPlan>, Failure> {
        let view = read_view(&self.admin)?;
        Ok(view.and_then(|view| view.health).and_then(|health| health.moves))
    }

    pub(super) fn alter(
        &self,
        records: &[ConfigRecord],
        validate_only: bool,
    ) -> Result<(), Failure> {
        alter(&self.admin, records, validate_only)
    }

    /// Sets the replicas of partitions, or with `None`, cancels their reassignments.
    pub(super) fn reassign(&self, changes: &[(Name, Option<Vec<i32>>)]) -> Result<(), Failure> {
        for chunk in changes.chunks(MAX_ENTRIES) {
            let topics = chunk.iter().cloned().map(|((name, partition_index), replicas)| {
                let partitions =
                    vec![ReassignablePartition { partition_index, replicas, ..Default::default() }];
                ReassignableTopic { name, partitions, ..Default::default() }
            });
            let request = AlterPartitionReassignmentsRequest {
                topics: topics.collect(),
                ..Default::default()
            };
            let response = block_on(self.admin.send_to_controller(&request))?;
            check(response.error_code, response.error_message)?;
            for topic in response.responses {
                for it in topic.partitions.iter().filter(|it| it.error_code != 0) {
                    let (name, index, error) =
                        (&topic.name, it.partition_index, ErrorCode(it.error_code));
                    note(&format!(
                        "warning: the replicas of {name}-{index} were not changed: {error}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The caller finds the result for each partition in the metadata.
    pub(super) fn elect_uncleanly(&self, names: impl Iterator<Item = Name>) -> Result<(), Failure> {
        const UNCLEAN: i8 = 1;
        let names = Vec::from_iter(names);
        let topics = names.chunk_by(|a, b| a.0 == b.0).map(|own| ElectLeadersTopic {
            topic: own[0].0.clone(),
            partitions: own.iter().map(|it| it.1).collect(),
            ..Default::default()
        });
        let topic_partitions = Some(topics.collect());
        let request =
            ElectLeadersRequest { election_type: UNCLEAN, topic_partitions, ..Default::default() };
        // A retry would act on a state that nobody has checked.
        let once = self.admin.clone().with_timeout(Duration::ZERO);
        check(block_on(once.send_to_controller(&request))?.error_code, None)
    }

    /// Cancels the plan, if there is one, and waits until it is gone. No interrupted drain resumes.
    pub(super) fn cancel(&mut self) -> Result<Option<Outcome>, Failure> {
        let metadata = self.metadata()?;
        let (plan, mut memory) = (StoredPlan::read(&metadata), Memory::read(&metadata));
        (memory.resume, memory.displaced) = (None, Vec::new());
        let changes = memory.changes(&metadata);
        if !changes.is_empty() {
            self.alter(&changes, false)?;
        }
        let Some(plan) = plan else { return Ok(None) };
        let (requested, started) =
            (self.alter(&[State::Cancelled.record()], false), Instant::now());
        if self.plan()?.is_some() {
            requested?;
        }
        while self.plan()?.is_some_and(|stored| stored.id == plan.id || stored.damage.is_some()) {
            if self.progress()?.is_none() {
                self.clean_up(&plan)?;
            } else if started.elapsed() > self.timeout {
                return Err(Failure::new("the plan is cancelled, but some moves must finish, because their new replicas are needed").next("the controller then removes the plan; `quorate moves` shows them"));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(Some(Outcome::of(&plan, &self.metadata()?)))
    }

    /// Does the executor's part of a cancellation, under a leader that has none.
    fn clean_up(&mut self, plan: &StoredPlan) -> Result<(), Failure> {
        // Kafka's cancellation loses the order of the replicas, so a second round restores it.
        for stage in [Stage::Running, Stage::Pending] {
            let metadata = self.metadata()?;
            let topics = plan.moves.iter().filter_map(|it| {
                metadata
                    .partition(it.id)
                    .filter(|now| it.stage(Some(*now)) == stage && it.can_revert(*now))?;
                let replicas = (stage == Stage::Pending).then(|| it.from.clone());
                Some((name(&metadata, it.id), replicas))
            });
            self.reassign(&Vec::from_iter(topics))?;
        }
        let metadata = self.metadata()?;
        let lists = plan
            .topics()
            .into_iter()
            .filter_map(|topic| plan.throttle(&metadata, topic, std::iter::empty()));
        Vec::from_iter(lists).chunks(MAX_ENTRIES).try_for_each(|lists| self.alter(lists, false))?;
        self.alter(&plan.removal(&metadata, plan.heals()), false)
    }
}

/// Sets or deletes configs in one request. The records of a resource must be adjacent.
pub(super) fn alter(
    admin: &Admin,
    records: &[ConfigRecord],
    validate_only: bool,
) -> Result<(), Failure> {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let config = |it: &ConfigRecord| IncrementalAlterableConfig {
        name: it.name.clone(),
        config_operation: if it.value.is_some() { SET } else { DELETE },
        value: it.value.clone(),
        ..Default::default()
    };
    let groups = records.chunk_by(|a, b| {
        (a.resource_type, &a.resource_name) == (b.resource_type, &b.resource_name)
    });
    let resources = groups.map(|group| IncrementalAlterConfigsResource {
        resource_type: group[0].resource_type,
        resource_name: group[0].resource_name.clone(),
        configs: group.iter().map(config).collect(),
        ..Default::default()
    });
    let request = IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        validate_only,
        ..Default::default()
    };
    let response = block_on(admin.send_to_controller_with(&request, |response| {
        response.responses.iter().any(|it| it.error_code == ErrorCode::NOT_CONTROLLER.0)
    }))?;
    response.responses.into_iter().try_for_each(|it| check(it.error_code, it.error_message))
}

fn check(code: i16, message: Option<String>) -> Result<(), Failure> {
    let step = match ErrorCode(code) {
        ErrorCode::NONE => return Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
            "this needs ALTER and ALTER_CONFIGS on the cluster, and ALTER_CONFIGS on the topics"
        }
        ErrorCode::BROKER_ID_NOT_REGISTERED => "`quorate broker list` shows the brokers",
        _ => "`quorate moves` shows the stored plan",
    };
    Err(Failure::new(format!(
        "the leader refused the change with {}: {}",
        ErrorCode(code),
        message.unwrap_or_default()
    ))
    .next(step))
}
