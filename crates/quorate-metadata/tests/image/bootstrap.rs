//! Bootstrap records, feature levels and record versions.

use quorate_metadata::bootstrap::{self, BootstrapError};
use quorate_metadata::features::{self, LATEST_PRODUCTION, MINIMUM};
use quorate_metadata::{BootstrapRecords, MetadataVersion, encode_record};

use super::*;

/// Stages a new leader's first appends, with one record in each if there are transactions.
fn activate(log: &mut Log, records: &BootstrapRecords) -> Vec<Vec<Bytes>> {
    let batches = records.activation_batches(&log.image, 1).unwrap().into_iter();
    batches.map(|batch| log.image.stage(Offset(log.next), batch).unwrap()).collect()
}

#[test]
fn the_next_leader_redoes_a_bootstrap_that_stopped_at_any_point() {
    let records = BootstrapRecords::for_release(LATEST_PRODUCTION, 2);
    for committed in 0..9 {
        let mut log = Log::new();
        for batch in &activate(&mut log, &records)[..committed] {
            log.append_values(batch).unwrap();
        }
        log.image.rollback();
        assert_eq!(log.image.latest().metadata_version(), None);

        let batches = activate(&mut log, &records);
        assert_eq!(batches.len(), 9 + usize::from(committed > 0));
        for batch in batches {
            assert!(log.image.latest().elr_enabled());
            assert_eq!(log.image.metadata_version(), None);
            log.append_values(&batch).unwrap();
        }
        assert_eq!(log.image.committed().config(4, "", "min.insync.replicas"), Some("2"));
        assert_eq!(log.image.staged_count(), 0);
        assert!(activate(&mut log, &records).is_empty());
    }
}

#[test]
fn a_version_without_transactions_bootstraps_in_one_batch() {
    let values = [feature("metadata.version", 12), feature("group.version", 1)].map(encoded);
    let records = BootstrapRecords::new(&values, 1).unwrap();
    assert_eq!(activate(&mut Log::new(), &records), [values]);
}

#[test]
fn features_and_stored_records_are_validated() {
    let levels = |version, name: &str, level| {
        bootstrap::feature_levels(version, &[(name.to_owned(), level)].into())
    };
    let values = bootstrap::values(&levels(LATEST_PRODUCTION, "kraft.version", 1).unwrap(), &[]);
    let defaults = BootstrapRecords::for_release(LATEST_PRODUCTION, 1);
    assert_eq!(BootstrapRecords::new(&values.unwrap(), 1), Ok(defaults));
    for (name, level, text) in [
        ("other", 1, "Unsupported feature: other"),
        ("group.version", 2, "with feature level 2"),
        (features::ELIGIBLE_LEADER_REPLICAS, 1, "metadata.version level 23"),
    ] {
        assert!(levels(MINIMUM, name, level).unwrap_err().to_string().contains(text));
    }
    assert_eq!(BootstrapRecords::new(&[], 1), Err(BootstrapError::NoMetadataVersion));
    let unknown = BootstrapRecords::new(&[encoded(feature("metadata.version", 6))], 1);
    assert_eq!(unknown, Err(BootstrapError::UnknownMetadataVersion { level: 6 }));
}

#[test]
fn changes_are_encoded_at_the_version_for_the_cluster() {
    let versions = |record| {
        [16, 17, 23, 30].map(|level| {
            let value = encode_record(&record, MetadataVersion::from_level(level).unwrap()).ok()?;
            Some(MetadataRecord::decode(value).unwrap().1)
        })
    };
    let broker = |set: fn(&mut BrokerRegistrationChangeRecord)| {
        let mut change = Default::default();
        set(&mut change);
        versions(MetadataRecord::BrokerRegistrationChange(change))
    };
    assert_eq!(broker(|c| c.fenced = 1), [Some(0); 4]);
    assert_eq!(broker(|c| c.in_controlled_shutdown = 1), [Some(1); 4]);
    assert_eq!(broker(|c| c.log_dirs = vec![uuid(1)]), [None, Some(2), Some(2), Some(2)]);
    assert_eq!(broker(|c| c.cordoned_log_dirs = Some(vec![])), [None, None, None, Some(3)]);
    let mut change = PartitionChangeRecord::default();
    assert_eq!(versions(MetadataRecord::PartitionChange(change.clone())), [0, 1, 2, 2].map(Some));
    change.eligible_leader_replicas = Some(vec![1]);
    assert_eq!(versions(MetadataRecord::PartitionChange(change)), [None, None, Some(2), Some(2)]);
}
