//! A broker's log directories: placement, failure, replacement and AssignReplicasToDirs (KIP-858).

use quorate_wire::Uuid;
use quorate_wire::message::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestDirectory,
    AssignReplicasToDirsRequestPartition, AssignReplicasToDirsRequestTopic,
};

use super::{Broker, uuid};
use crate::controller::model::PartitionKey;
use crate::controller::rpc::{Body, Request};
use crate::random::Random;

/// An entry of `log.dirs`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Directory {
    pub(super) id: Uuid,
    /// The broker epoch in the clean shutdown marker (KIP-966).
    pub(super) clean_epoch: Option<i64>,
}

/// An operator's fix for a failed log directory, applied while the broker is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repair {
    /// It returns with its flushed messages.
    Remount,
    /// It returns with its id, but without messages.
    Empty,
    /// It is removed from `log.dirs`. The other directories keep their clean shutdown markers.
    Remove,
    /// A newly formatted directory takes its place.
    Replace,
}

impl Broker {
    /// Formats a directory and adds it to `log.dirs`.
    pub(crate) fn add_directory(&mut self) {
        self.directories.push(Directory { id: uuid(self.id, self.formatted), clean_epoch: None });
        self.formatted += 1;
    }

    pub(crate) fn directories(&self) -> Vec<Uuid> {
        self.directories.iter().map(|directory| directory.id).collect()
    }

    /// Whether a directory is, or ever was, one of this broker's.
    pub(crate) fn has_formatted(&self, id: Uuid) -> bool {
        (0..self.formatted).any(|number| uuid(self.id, number) == id)
    }

    pub(crate) fn has_directory(&self, id: Uuid) -> bool {
        self.directories.iter().any(|directory| directory.id == id)
    }

    pub(crate) fn has_new_disk(&self) -> bool {
        self.formatted as usize > self.directories.len()
    }

    pub(crate) fn working_directories(&self) -> Vec<Uuid> {
        self.directories().into_iter().filter(|id| Some(*id) != self.failed_directory).collect()
    }

    /// Removes the clean shutdown markers, and returns their epoch if every directory has the same.
    pub(super) fn take_markers(&mut self) -> Option<i64> {
        let epochs = self.directories.iter_mut().map(|directory| directory.clean_epoch.take());
        epochs.reduce(|a, b| a.filter(|_| a == b)).flatten()
    }

    pub(super) fn write_markers(&mut self) {
        for directory in &mut self.directories {
            let works = Some(directory.id) != self.failed_directory;
            directory.clean_epoch = self.epoch.filter(|_| works);
        }
    }

    /// Selects the assigned directory if it works, and otherwise spreads replicas over the others.
    pub(crate) fn choose_directory(&self, key: PartitionKey, assigned: Option<Uuid>) -> Uuid {
        let working = self.working_directories();
        let spread = working[key.1.unsigned_abs() as usize % working.len()];
        assigned.filter(|id| working.contains(id)).unwrap_or(spread)
    }

    /// Moves some replicas between working directories, like AlterReplicaLogDirs. Returns whether
    /// any moved.
    pub(crate) fn move_replicas(&mut self, random: &mut Random) -> bool {
        let (target, mut has_moved) = (random.pick(&self.working_directories()), false);
        for replica in self.replicas.values_mut().filter(|it| !it.is_offline) {
            if replica.directory != target && random.percent(50) {
                (replica.directory, has_moved) = (target, true);
            }
        }
        has_moved
    }

    /// Fails a directory and returns it, unless it would be the last one.
    pub(crate) fn fail_directory(&mut self, random: &mut Random) -> Option<Uuid> {
        if self.directories.len() < 2 || !self.is_serving() {
            return None;
        }
        let directory = random.pick(&self.directories).id;
        Some(self.fail(directory))
    }

    /// Fails this directory, unless another has failed already. Returns the failed one.
    pub(crate) fn fail(&mut self, directory: Uuid) -> Uuid {
        self.has_failed_directory = true;
        let failed = *self.failed_directory.get_or_insert(directory);
        for replica in self.replicas.values_mut().filter(|it| it.directory == failed) {
            (replica.is_offline, replica.leader) = (true, None);
        }
        failed
    }

    /// Changes a directory of a stopped broker. Messages are lost only when the next registration
    /// is committed.
    pub(crate) fn repair_directory(&mut self, id: Uuid, repair: Repair) {
        for replica in self.replicas.values_mut().filter(|it| it.directory == id) {
            replica.is_offline = false;
            if repair == Repair::Empty {
                replica.flushed = 0;
            }
        }
        if matches!(repair, Repair::Remount | Repair::Empty) {
            self.has_lost_power = true;
            return;
        }
        self.directories.retain(|directory| directory.id != id);
        if repair == Repair::Replace || self.directories.is_empty() {
            self.add_directory();
        }
    }

    /// Builds a request for the replicas whose directory differs from the one in the metadata.
    pub(crate) fn assign_directories(&self) -> Option<Request> {
        let (broker_id, broker_epoch) = (self.id, self.epoch?);
        let mut body =
            AssignReplicasToDirsRequest { broker_id, broker_epoch, ..Default::default() };
        for (key, replica) in &self.replicas {
            if self.metadata.partitions.get(key)?.directory(self.id)? == replica.directory {
                continue;
            }
            let partitions = vec![AssignReplicasToDirsRequestPartition {
                partition_index: key.1,
                ..Default::default()
            }];
            let topics = vec![AssignReplicasToDirsRequestTopic {
                topic_id: key.0,
                partitions,
                ..Default::default()
            }];
            body.directories.push(AssignReplicasToDirsRequestDirectory {
                id: replica.directory,
                topics,
                ..Default::default()
            });
        }
        (!body.directories.is_empty()).then(|| Request::new(0, Body::AssignDirectories(body)))
    }
}
