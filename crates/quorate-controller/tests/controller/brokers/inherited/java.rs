//! A model of the records that a Kafka 4.4.0 controller writes for one partition, mistakes included.

use quorate_wire::metadata::{
    BrokerRegistrationChangeRecord, ClearElrRecord, FeatureLevelRecord, MetadataRecord,
    PartitionRecord, RegisterBrokerRecord, UnregisterBrokerRecord,
};

use super::change;
use super::random::{Event, UNASSIGNED, can_lead, elr, without};
use crate::brokers::cluster::*;

pub(super) struct Java {
    pub min_isr: usize,
    /// The replica count of the partition by which Kafka caps the minimum, if that is another one.
    pub foreign_cap: Option<usize>,
    /// A registration to copy.
    pub template: RegisterBrokerRecord,
}

impl Java {
    /// Replicates the records of an event to a standby.
    pub(super) fn handle(&mut self, cluster: &mut Cluster, event: &Event) {
        match event {
            &Event::Stop(id) => {
                set_fenced(cluster, id, 1);
                self.update(cluster, None, |next| next.isr = without(&next.isr, &[id]));
            }
            Event::Register { id, is_clean, directories } => {
                if !is_clean {
                    self.update(cluster, Some(*id), |_| {});
                }
                let record = RegisterBrokerRecord {
                    broker_id: *id,
                    broker_epoch: cluster.end_offset(),
                    log_dirs: directories.clone(),
                    fenced: true,
                    ..self.template.clone()
                };
                cluster.replicate(&[MetadataRecord::RegisterBroker(record)]);
            }
            &Event::Unfence(id) => {
                set_fenced(cluster, id, -1);
                self.update(cluster, None, |_| {});
            }
            &Event::Unregister(broker_id) => {
                let broker_epoch = cluster.epoch(broker_id);
                let record =
                    UnregisterBrokerRecord { broker_id, broker_epoch, ..Default::default() };
                cluster.replicate(&[MetadataRecord::UnregisterBroker(record)]);
            }
            &Event::Report(id, directory) => self.update(cluster, None, |next| {
                let position = next.replicas.iter().position(|&replica| replica == id);
                next.directories[position.unwrap()] = directory;
            }),
            Event::Isr(isr) => self.update(cluster, None, |next| next.isr.clone_from(isr)),
            Event::Reassign(target) => self.update(cluster, None, |next| {
                let removing = without(&next.replicas, target);
                let adding = without(target, &next.replicas);
                next.replicas = [&target[..], &removing].concat();
                if !removing.is_empty() {
                    next.removing_replicas = removing;
                }
                if !adding.is_empty() {
                    next.adding_replicas = adding;
                }
            }),
            Event::Cancel => self.update(cluster, None, |next| {
                next.replicas = without(&next.replicas, &next.adding_replicas);
                next.isr = without(&next.isr, &next.adding_replicas);
                next.adding_replicas.clear();
                next.removing_replicas.clear();
            }),
            &Event::MinIsr { size, is_feature_off } => {
                self.min_isr = size;
                let setting = config("min.insync.replicas", &size.to_string());
                if is_feature_off {
                    cluster.replicate(&[feature(0), setting, feature(1)]);
                } else {
                    let clear = ClearElrRecord { topic_name: "t".into(), ..Default::default() };
                    cluster.replicate(&[setting, MetadataRecord::ClearElr(clear)]);
                }
            }
        }
    }

    /// Applies an edit, and then Kafka's rules for reassignments, the ELR and elections.
    fn update(
        &self,
        cluster: &mut Cluster,
        restarted_uncleanly: Option<i32>,
        edit: impl FnOnce(&mut PartitionRecord),
    ) {
        let old = cluster.partition(0);
        let mut next = old.clone();
        edit(&mut next);
        let edited = next.clone();
        complete_reassignment(&mut next);
        let directory_of = |id: &i32| {
            // Only a report edits the directories, and it leaves the replicas in their order.
            let position = old.replicas.iter().position(|replica| replica == id);
            position.map_or(UNASSIGNED, |position| edited.directories[position])
        };
        next.directories = next.replicas.iter().map(directory_of).collect();

        let mut eligible = Vec::new();
        if next.isr.len() < self.min_isr.min(self.foreign_cap.unwrap_or(old.replicas.len())) {
            eligible = without(&[elr(&old), &old.isr].concat(), &next.isr);
            eligible.retain(|&id| Some(id) != restarted_uncleanly);
        }
        let mut last_known = old.last_known_elr.clone().unwrap_or_default();
        let complete = if next.isr.is_empty() { &eligible } else { &next.isr };
        let is_acceptable = |id: &&i32| can_lead(cluster, &next, **id);
        let in_order = [&old.leader].into_iter().chain(&next.replicas);
        let clean = in_order.filter(|id| complete.contains(id)).find(is_acceptable);
        let unclean = last_known.iter().filter(|_| complete.is_empty()).find(is_acceptable);
        next.leader = clean.or(unclean).copied().unwrap_or(-1);
        if next.leader >= 0 {
            last_known.clear();
            if next.isr.is_empty() {
                next.isr = vec![next.leader];
                eligible = without(&eligible, &next.isr);
            }
        } else if old.leader >= 0 {
            last_known = vec![old.leader];
        }

        cluster.replicate(&[change(|record| {
            if next.leader != old.leader {
                record.leader = next.leader;
            }
            record.isr = changed(&old.isr, next.isr);
            record.replicas = changed(&old.replicas, next.replicas);
            record.adding_replicas = changed(&old.adding_replicas, next.adding_replicas);
            record.removing_replicas = changed(&old.removing_replicas, next.removing_replicas);
            record.directories = changed(&old.directories, next.directories);
            record.eligible_leader_replicas = changed(elr(&old), eligible);
            record.last_known_elr =
                changed(old.last_known_elr.as_deref().unwrap_or_default(), last_known);
        })]);
    }
}

fn changed<T: PartialEq>(old: &[T], new: Vec<T>) -> Option<Vec<T>> {
    (new != old).then_some(new)
}

fn complete_reassignment(state: &mut PartitionRecord) {
    let replicas = without(&state.replicas, &state.removing_replicas);
    let isr = without(&state.isr, &state.removing_replicas);
    let shrinks = state.adding_replicas.len() < state.removing_replicas.len();
    let required = if shrinks { &replicas } else { &state.adding_replicas };
    if !isr.is_empty() && required.iter().all(|id| isr.contains(id)) {
        state.replicas = replicas;
        state.isr = isr;
        state.adding_replicas.clear();
        state.removing_replicas.clear();
    }
}

fn set_fenced(cluster: &mut Cluster, broker_id: i32, fenced: i8) {
    let broker_epoch = cluster.epoch(broker_id);
    let record =
        BrokerRegistrationChangeRecord { broker_id, broker_epoch, fenced, ..Default::default() };
    cluster.replicate(&[MetadataRecord::BrokerRegistrationChange(record)]);
}

fn feature(feature_level: i16) -> MetadataRecord {
    let record = FeatureLevelRecord { name: ELR.into(), feature_level, ..Default::default() };
    MetadataRecord::FeatureLevel(record)
}
