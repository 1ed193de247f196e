//! A broker's log directories: placement, failure and AssignReplicasToDirs (KIP-858).

use quorate_wire::Uuid;
use quorate_wire::message::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestDirectory,
    AssignReplicasToDirsRequestPartition, AssignReplicasToDirsRequestTopic,
};

use super::Broker;
use crate::controller::model::PartitionKey;
use crate::controller::rpc::{Body, Request};
use crate::random::Random;

impl Broker {
    /// Spreads new replicas over the working directories.
    pub(super) fn choose_directory(&self, (_, index): PartitionKey) -> Uuid {
        let working = self.directories.iter().filter(|id| Some(**id) != self.failed_directory);
        *working.cycle().nth(index.unsigned_abs() as usize).expect("one directory works")
    }

    /// Fails a directory, unless it would be the last one.
    pub(crate) fn fail_directory(&mut self, random: &mut Random) {
        if self.directories.len() < 2 || !self.is_serving() {
            return;
        }
        let failed = *self.failed_directory.get_or_insert(random.pick(&self.directories));
        for replica in self.replicas.values_mut().filter(|it| it.directory == failed) {
            (replica.is_offline, replica.leader) = (true, None);
        }
    }

    /// Brings a failed directory back while the broker is down. It has no clean shutdown file, and
    /// loses all its messages in the way that a power cut loses the unflushed ones.
    pub(super) fn repair_directory(&mut self) {
        if self.failed_directory.take().is_some() {
            (self.clean_epoch, self.has_lost_power) = (None, true);
            for replica in self.replicas.values_mut().filter(|it| it.is_offline) {
                (replica.is_offline, replica.flushed) = (false, 0);
            }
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
