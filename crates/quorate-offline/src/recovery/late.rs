//! Compares a plan with the disk of a broker that it has not inspected, before that broker starts.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::Uuid;
use serde::{Deserialize, Serialize};

use super::Position;
use super::evidence::{Knowledge, Origin};
use super::history::History;
use super::inventory::{Directory, Replica};
use super::risks::{Kind, Risks};

/// The inventories and partition logs on which a plan is based.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Basis {
    origin: Origin,
    /// The id of each inspected directory, with the end of its metadata log.
    inspected: BTreeMap<String, Option<Position>>,
    deleted: BTreeSet<String>,
    logs: Logs,
    pub(super) history: History,
    /// The ids of the topics that have tiered storage. Release 0.1.2 lacks it.
    tiered: Option<BTreeSet<String>>,
    /// The snapshot turns off unclean elections for the whole cluster. Release 0.1.2 lacks it.
    #[serde(default)]
    pub(super) disables_unclean_elections: bool,
}

/// The name and the partitions of each topic id.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Logs(BTreeMap<String, (String, Vec<Planned>)>);

/// One partition. The names are short, because a plan can have a million of them.
#[derive(Serialize, Deserialize)]
pub(super) struct Planned {
    #[serde(rename = "r")]
    replicas: Vec<i32>,
    /// The replicas that may lead first.
    #[serde(rename = "l")]
    leaders: Vec<i32>,
    /// The broker, the end offset and the epochs of the best inspected replica.
    #[serde(rename = "b", skip_serializing_if = "Option::is_none")]
    best: Option<(i32, i64, Epochs)>,
    /// If a leader was not inspected: the epoch up to which it has all acknowledged messages.
    #[serde(rename = "t", skip_serializing_if = "Option::is_none")]
    trusted_epoch: Option<i32>,
}

type Epochs = Vec<(i32, i64)>;

impl Logs {
    pub(super) fn push(&mut self, id: Uuid, name: &str, next_partition: Planned) {
        let topic = self.0.entry(id.to_string()).or_insert_with(|| (name.to_owned(), Vec::new()));
        topic.1.push(next_partition);
    }

    pub(super) fn partition_count(&self, topic_id: &str) -> usize {
        self.0.get(topic_id).map_or(0, |(_, partitions)| partitions.len())
    }

    pub(super) fn topic_ids(&self) -> impl Iterator<Item = String> {
        self.0.keys().cloned()
    }

    fn get(&self, replica: &Replica) -> Option<&Planned> {
        self.0.get(&replica.topic_id)?.1.get(usize::try_from(replica.partition).ok()?)
    }
}

impl Planned {
    pub(super) fn new(
        replicas: &[i32],
        leaders: Vec<i32>,
        best: Option<(i32, &Replica)>,
        trusted_epoch: Option<i32>,
    ) -> Planned {
        let best = best.map(|(broker, it)| (broker, it.end_offset, it.epochs.clone()));
        Planned { replicas: replicas.to_vec(), leaders, best, trusted_epoch }
    }

    fn best(&self) -> Replica {
        let (_, end_offset, epochs) = self.best.clone().unwrap_or_default();
        Replica { end_offset, epochs, ..Replica::default() }
    }

    /// Describes the messages that a replica may lose to the planned leader. Even those of a lower
    /// epoch count: a later leader whose disk is gone can have committed them.
    fn loss(&self, replica: &Replica) -> Option<String> {
        let (to, (epoch, end)) = (replica.truncation(&self.best())?, replica.rank());
        match self.trusted_epoch {
            None => Some(format!("{end} to {to}")),
            Some(trusted) => (epoch > trusted).then(|| {
                format!("it ends at {end}, and {:?} will lead without an inventory", self.leaders)
            }),
        }
    }
}

impl Basis {
    pub(super) fn new(
        origin: Origin,
        directories: &[Directory],
        deleted: &BTreeSet<Uuid>,
        logs: Logs,
        tiered: BTreeSet<String>,
        history: History,
    ) -> Basis {
        let inspected = directories.iter().map(|it| (it.directory_id.clone(), it.metadata_end));
        let inspected = inspected.filter_map(|(id, end)| Some((id?, end))).collect();
        let deleted = deleted.iter().map(Uuid::to_string).collect();
        Basis {
            origin,
            inspected,
            deleted,
            logs,
            history,
            tiered: Some(tiered),
            disables_unclean_elections: true,
        }
    }

    /// Whether the plan has an inventory of a directory whose metadata log now ends at `end`.
    pub(super) fn has_inspected(&self, directory_id: &str, end: Option<Position>) -> bool {
        self.inspected.get(directory_id) == Some(&end)
    }

    /// Lists the messages that may be lost if a broker starts with these directories.
    pub(super) fn compare(&self, broker: i32, directories: &[Directory]) -> Risks {
        let mut risks = Risks::default();
        let mut on_disk = BTreeMap::new();
        let knowledge = self.origin.knowledge(directories).into_values().max();
        let knowledge = knowledge.unwrap_or(Knowledge::Anything);
        for replica in directories.iter().flat_map(|dir| &dir.replicas) {
            on_disk.insert((&replica.topic_id, replica.partition), replica);
            let name = format!("{}-{} on broker {broker}", replica.topic, replica.partition);
            let end = replica.end_offset;
            let stray = || format!("{name}: it ends at {end}, with topic id {}", replica.topic_id);
            if self.logs.get(replica).is_some()
                && self.tiered.as_ref().is_some_and(|ids| !ids.contains(&replica.topic_id))
                && let Some(offsets) = replica.remote_offsets(knowledge)
            {
                risks.add(Kind::TieredTopics, format!("{name}: {offsets}"));
            }
            match self.logs.get(replica) {
                None if end == 0 || self.is_deleted(replica, directories, knowledge) => {}
                None => risks.add(Kind::StrayReplicas, stray()),
                Some(planned) if planned.leaders.contains(&broker) => {}
                Some(planned) => match planned.loss(replica) {
                    None => {}
                    Some(_) if !planned.replicas.contains(&broker) => {
                        risks.add(Kind::StrayReplicas, stray());
                    }
                    Some(loss) => risks.add(Kind::TruncatedReplicas, format!("{name}: {loss}")),
                },
            }
        }
        for (topic_id, (topic, partitions)) in &self.logs.0 {
            let led = (0..).zip(partitions).filter(|(_, it)| it.leaders.contains(&broker));
            for (index, planned) in led {
                let ours = on_disk.get(&(topic_id, index)).copied();
                let Some(problem) = self.unfit_leader(planned, ours) else { continue };
                risks.add(
                    Kind::UncleanLeader,
                    format!("{topic}-{index}: broker {broker} {problem}"),
                );
            }
        }
        risks
    }

    /// Whether the topic of a replica that the plan lacks is known to be deleted.
    fn is_deleted(
        &self,
        replica: &Replica,
        directories: &[Directory],
        knowledge: Knowledge,
    ) -> bool {
        let id = &replica.topic_id;
        let mut views = directories.iter().filter_map(|dir| dir.metadata.as_ref());
        let is_outdated = match knowledge {
            Knowledge::Nothing => true,
            Knowledge::LostTail => views.clone().any(|view| view.has(id)),
            Knowledge::Anything | Knowledge::BeforeRecovery => false,
        };
        let is_removed = views.any(|view| view.removed.contains(id));
        self.deleted.contains(id) || is_removed || is_outdated && !self.logs.0.contains_key(id)
    }

    /// Describes why other replicas may lose messages to the broker's replica, which is to lead.
    fn unfit_leader(&self, planned: &Planned, ours: Option<&Replica>) -> Option<String> {
        let (best, empty) = (planned.best(), Replica::default());
        let (other, end) = (planned.best.as_ref().map(|it| it.0), best.end_offset);
        match (other, ours) {
            (Some(other), _) if best.has_more_than(ours.unwrap_or(&empty)) => {
                let to = best.truncation(ours.unwrap_or(&empty))?;
                Some(format!("would lead, and broker {other} would truncate from {end} to {to}"))
            }
            (_, Some(ours)) => ours.damage.first().map(|it| format!("would lead, but {it}")),
            _ if self.origin.is_complete || planned.trusted_epoch.is_none() => None,
            _ => Some("would lead, but has no log".to_owned()),
        }
    }
}
