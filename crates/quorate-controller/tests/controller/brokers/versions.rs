use quorate_wire::message::UnregisterBrokerRequest;

use super::cluster::*;
use crate::fixtures::{election, feature_update, growth, reassignment};

/// A record with a field that the level lacks does not encode, which fails its request.
#[test]
fn partitions_change_at_every_metadata_version_and_across_an_upgrade() {
    for level in 7..=33 {
        let mut cluster = Cluster::with(level, level >= 23, |_| {});
        cluster.create(2, vec![partition(&[1, 2], &[2, 1])]);
        cluster.call(&election(0, &[("t", &[0])]));
        assert_eq!(cluster.partition(0).leader, 1);
        cluster.call(&growth("t", 2, Some(&[&[4, 3]])));
        cluster.call(&UnregisterBrokerRequest { broker_id: 4, ..Default::default() });
        assert_eq!(cluster.partition(1).leader, 3);
        cluster.call(&reassignment("t", &[(0, Some(&[1, 3]))]));
        assert_eq!(cluster.partition(0).directories.len(), if level >= 17 { 3 } else { 0 });

        assert_eq!(cluster.call(&feature_update(1, &[("metadata.version", 33)])).error_code, 0);
        cluster.alter(0, &[1, 2, 3]);
        assert_eq!(cluster.partition(0).replicas, [1, 3], "level {level}");
    }
}
