//! Features, controllers and counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::Offset;
use quorate_wire::metadata::{FeatureLevelRecord, RegisterControllerRecord};

use crate::features::{ELIGIBLE_LEADER_REPLICAS, MetadataVersion};
use crate::{Acls, Credentials, NO_LEADER, Partition};

/// The features, controller registrations, ACLs and counts of a [`Metadata`](crate::Metadata).
///
/// Cloning takes constant time. Equality ignores [`Summary::features_offset`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Summary {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) counts: Counts,
    pub(crate) next_producer_id: i64,
    pub(crate) acls: Acls,
}

/// Small tables that rarely change, and are copied whole when they do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) features: BTreeMap<String, FeatureLevelRecord>,
    pub(crate) metadata_version: Option<MetadataVersion>,
    pub(crate) features_offset: Option<Offset>,
    pub(crate) controllers: BTreeMap<i32, RegisterControllerRecord>,
    pub(crate) credentials: Credentials,
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        self.features == other.features && self.controllers == other.controllers
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) brokers: usize,
    pub(crate) fenced_brokers: usize,
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) offline_partitions: usize,
    pub(crate) imbalanced_partitions: usize,
}

impl Counts {
    /// Counts a partition if it is offline or imbalanced, or subtracts it if `sign` is -1.
    #[inline]
    pub(crate) fn add_state(&mut self, partition: Partition<'_>, sign: isize) {
        if partition.replicas().first() != Some(&partition.leader()) {
            self.imbalanced_partitions = self.imbalanced_partitions.strict_add_signed(sign);
        }
        if partition.leader() == NO_LEADER {
            self.offline_partitions = self.offline_partitions.strict_add_signed(sign);
        }
    }
}

impl Summary {
    /// The finalized `metadata.version`. It can be a level that this release does not know.
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.cluster.metadata_version
    }

    /// The finalized level of a feature, or 0. The Raft layer has the level of `kraft.version`.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.cluster.features.get(name).map_or(0, |record| record.feature_level)
    }

    /// Lists the enabled features by name, including `metadata.version`.
    pub fn features(&self) -> impl Iterator<Item = (&str, i16)> {
        self.cluster.features.values().map(|record| (record.name.as_str(), record.feature_level))
    }

    /// The offset of the last feature change. After a snapshot load, the snapshot's last offset.
    pub fn features_offset(&self) -> Option<Offset> {
        self.cluster.features_offset
    }

    /// Whether eligible leader replicas (KIP-966) are enabled.
    pub fn elr_enabled(&self) -> bool {
        self.feature_level(ELIGIBLE_LEADER_REPLICAS) != 0
    }

    /// Looks up a controller's registration.
    pub fn controller(&self, id: i32) -> Option<&RegisterControllerRecord> {
        self.cluster.controllers.get(&id)
    }

    /// Lists the registered controllers by id.
    pub fn controllers(&self) -> impl Iterator<Item = &RegisterControllerRecord> {
        self.cluster.controllers.values()
    }

    /// The ACLs.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The SCRAM credentials and delegation tokens.
    pub fn credentials(&self) -> &Credentials {
        &self.cluster.credentials
    }

    /// The number of registered brokers, fenced or not.
    pub fn broker_count(&self) -> usize {
        self.counts.brokers
    }

    /// The number of fenced brokers.
    pub fn fenced_broker_count(&self) -> usize {
        self.counts.fenced_brokers
    }

    /// The number of topics.
    pub fn topic_count(&self) -> usize {
        self.counts.topics
    }

    /// The number of partitions.
    pub fn partition_count(&self) -> usize {
        self.counts.partitions
    }

    /// The number of partitions without a leader.
    pub fn offline_partition_count(&self) -> usize {
        self.counts.offline_partitions
    }

    /// The number of partitions that are not led by their first replica, including offline ones.
    pub fn imbalanced_partition_count(&self) -> usize {
        self.counts.imbalanced_partitions
    }
}
