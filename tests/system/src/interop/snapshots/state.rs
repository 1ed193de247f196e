//! Checks that snapshots of Quorate and of Kafka, taken at different offsets, hold the same state.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_metadata::{ApplyError, MetadataImage};
use quorate_testkit::logs::{Log, compare_snapshots, values};
use quorate_wire::metadata::{MetadataRecord, ZkMigrationStateRecord};

/// Two snapshots that hold the same state.
#[derive(Debug)]
pub(super) struct Agreed {
    pub(super) ours: OffsetAndEpoch,
    pub(super) javas: OffsetAndEpoch,
    /// Configurations in Java's of topics that are no more.
    pub(super) stray: usize,
}

/// Replays the earlier of the two latest snapshots and the log after it into Quorate's metadata
/// image. The image must then have the records of the later snapshot. `family` is Java's release,
/// such as `4.0`.
pub(super) fn compare(ours: &Log, javas: &Log, family: &str) -> Result<Agreed> {
    let latest = |log: &Log| {
        let latest = log.snapshots.last();
        let latest = latest.with_context(|| format!("{} has no snapshot", log.dir.display()))?;
        anyhow::Ok((latest.id, latest.values().collect::<Result<Vec<_>>>()?))
    };
    let ((our_id, our_data), (java_id, java_data)) = (latest(ours)?, latest(javas)?);
    let (java_data, stray) = without_strays(java_data)?;
    let is_java_later = our_id.offset < java_id.offset;
    let (earlier, (start, data), end, mut expected) = match is_java_later {
        true => (ours, (our_id, our_data), java_id.offset.0, java_data),
        false => (javas, (java_id, java_data), our_id.offset.0, our_data),
    };
    let mut image = MetadataImage::default();
    image.load(start, data.into_iter().map(Ok::<_, ApplyError>))?;
    let mut next = start.offset.0;
    for batch in earlier.intact_batches().take_while(|batch| batch.end_offset() <= end) {
        if batch.base_offset() != next {
            continue;
        }
        let offsets = (next..).map(Offset);
        next = batch.end_offset();
        if !batch.is_control() {
            let position = OffsetAndEpoch::new(Offset(next), Epoch(batch.leader_epoch()));
            image.apply(position, offsets.zip(values(&batch)?.iter().map(Bytes::as_ref)))?;
        }
    }
    ensure!(next == end, "{} lacks the offsets {next}..{end}", earlier.dir.display());
    let replayed = image.snapshot().context("the log is within a transaction there")?;
    let mut replayed = replayed.collect::<Vec<_>>();
    if is_java_later && family == "3.9" {
        add_default_migration_state(&mut replayed)?;
    }
    sort(&mut replayed)?;
    sort(&mut expected)?;
    compare_snapshots(replayed.into_iter().map(Ok), expected.into_iter().map(Ok))
        .with_context(|| format!("our snapshot {our_id} and Java's {java_id} differ"))?;
    Ok(Agreed { ours: our_id, javas: java_id, stray })
}

/// Kafka 3.9 writes the state of a migration from ZooKeeper even if it is NONE. Quorate and Kafka 4
/// write no record then, which Kafka 3.9 reads as NONE.
fn add_default_migration_state(records: &mut Vec<Bytes>) -> Result<()> {
    const NONE: i8 = 0;
    for value in records.iter() {
        if let (MetadataRecord::ZkMigrationState(_), _) = MetadataRecord::decode(value.clone())? {
            return Ok(());
        }
    }
    let state = ZkMigrationStateRecord { zk_migration_state: NONE, ..Default::default() };
    records.push(MetadataRecord::ZkMigrationState(state).encode(0)?);
    Ok(())
}

/// Puts records in order, and lists in them that come from a map of Java's: the order there is chance, and another at each
/// start of a node.
fn sort(records: &mut [Bytes]) -> Result<()> {
    for value in records.iter_mut() {
        let (mut record, version) = MetadataRecord::decode(value.clone())?;
        match &mut record {
            MetadataRecord::RegisterController(controller) => {
                controller.end_points.sort_by(|a, b| a.name.cmp(&b.name));
                controller.features.sort_by(|a, b| a.name.cmp(&b.name));
            }
            MetadataRecord::RegisterBroker(broker) => {
                broker.end_points.sort_by(|a, b| a.name.cmp(&b.name));
                broker.features.sort_by(|a, b| a.name.cmp(&b.name));
            }
            _ => continue,
        }
        *value = record.encode(version)?;
    }
    records.sort();
    Ok(())
}

/// Without the configurations of topics that are no more: Kafka's image keeps them where a topic was made and removed in one
/// go, as in a log that is read at a start.
fn without_strays(records: Vec<Bytes>) -> Result<(Vec<Bytes>, usize)> {
    const TOPIC: i8 = 2;
    let mut decoded = Vec::new();
    for record in &records {
        decoded.push(MetadataRecord::decode(record.clone())?.0);
    }
    let topics: BTreeSet<&str> = decoded
        .iter()
        .filter_map(|record| match record {
            MetadataRecord::Topic(topic) => Some(topic.name.as_str()),
            _ => None,
        })
        .collect();
    let is_stray = |record: &MetadataRecord| match record {
        MetadataRecord::Config(config) => {
            config.resource_type == TOPIC && !topics.contains(config.resource_name.as_str())
        }
        _ => false,
    };
    let all = records.len();
    let records = records.into_iter().zip(&decoded).filter(|(_, record)| !is_stray(record));
    let records: Vec<Bytes> = records.map(|(bytes, _)| bytes).collect();
    let strays = all - records.len();
    Ok((records, strays))
}

#[cfg(test)]
mod tests {
    use quorate_testkit::logs::sample;
    use quorate_wire::batch::encode_data;
    use quorate_wire::metadata::{ConfigRecord, FeatureLevelRecord, TopicRecord};

    use super::*;

    fn config(topic: &str, value: &str) -> Bytes {
        let config = MetadataRecord::Config(ConfigRecord {
            resource_type: 2,
            resource_name: topic.to_owned(),
            name: "retention.ms".to_owned(),
            value: Some(value.to_owned()),
            ..Default::default()
        });
        config.encode(0).expect("it fits")
    }

    /// A log directory with a snapshot, and with a log from there that changes a configuration.
    fn directory(end: i64, configs: &[Bytes]) -> Log {
        let level = MetadataRecord::FeatureLevel(FeatureLevelRecord {
            name: "metadata.version".to_owned(),
            feature_level: 25,
            ..Default::default()
        });
        let topic = MetadataRecord::Topic(TopicRecord {
            name: "a".to_owned(),
            topic_id: quorate_wire::Uuid([7; 16]),
            ..Default::default()
        });
        let first = [level, topic].map(|record| record.encode(0).expect("it fits"));
        let records: Vec<Bytes> = first.into_iter().chain(configs.iter().cloned()).collect();
        sample::with_snapshot(end, &records, &[encode_data(end, 1, 1, &[config("a", "2")])])
    }

    #[test]
    fn states_agree_by_the_log_between_them_and_strays_are_javas_alone() {
        let (old, new, stray) = (config("a", "1"), config("a", "2"), config("gone", "3"));
        let ours = directory(5, std::slice::from_ref(&old));
        let javas = directory(6, &[stray.clone(), new.clone()]);
        let late = directory(6, std::slice::from_ref(&old));
        let strays = directory(5, &[old, stray]);
        let found = [(&ours, &javas), (&ours, &late), (&strays, &javas), (&javas, &ours)]
            .map(|(ours, javas)| compare(ours, javas, "4.0"));
        let [agreed, late, strays, reverse] = found;
        assert_eq!(agreed.expect("the same").stray, 1);
        for differs in [late, strays, reverse] {
            let said = differs.expect_err("another state").to_string();
            assert!(said.contains("differ"), "{said}");
        }
    }

    #[test]
    fn only_kafka_3_9_must_write_that_there_is_no_migration() {
        let (none, migrating) = (Some(0), Some(1));
        let ours = directory(5, &[config("a", "1")]);
        for (family, state, is_equal) in [
            ("3.9", none, true),
            ("3.9", migrating, false),
            ("3.9", None, false),
            ("4.0", none, false),
            ("4.0", None, true),
        ] {
            let mut records = vec![config("a", "2")];
            if let Some(zk_migration_state) = state {
                let state = ZkMigrationStateRecord { zk_migration_state, ..Default::default() };
                records.push(MetadataRecord::ZkMigrationState(state).encode(0).unwrap());
            }
            let result = compare(&ours, &directory(6, &records), family);
            assert_eq!(result.is_ok(), is_equal, "{family}, {state:?}: {result:?}");
        }
    }
}
