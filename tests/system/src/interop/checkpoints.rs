//! Snapshots in the directories of a quorum: as they arrive, and what they hold.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use quorate_core::io::Snapshot;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_metadata::{ApplyError, MetadataImage};
use quorate_storage::{LogBatch, RealFs, SnapshotFile, Snapshots, checkpoint};
use quorate_testkit::TIMEOUT;
use quorate_wire::metadata::MetadataRecord;

use super::logs;

/// The snapshots of a log directory, ascending, without the 0-0 checkpoint. A directory that was just formatted may have none yet.
pub(super) fn list(log_dir: &Path) -> Result<Vec<Snapshot>> {
    if !log_dir.try_exists()? {
        return Ok(Vec::new());
    }
    Ok(Snapshots::new(RealFs, log_dir).list()?.snapshots)
}

/// The latest snapshot of a log directory.
pub(super) fn latest(log_dir: &Path) -> Result<Option<Snapshot>> {
    Ok(list(log_dir)?.pop())
}

/// Copies the snapshots of a log directory into a folder; counts them.
pub(super) fn keep(log_dir: &Path, folder: &Path) -> Result<usize> {
    fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
    let snapshots = list(log_dir)?;
    for snapshot in &snapshots {
        let name = checkpoint::file_name(snapshot.id);
        fs::copy(log_dir.join(&name), folder.join(&name)).with_context(|| name.clone())?;
    }
    Ok(snapshots.len())
}

/// How many records a snapshot has by our own reader, which makes every check: control records count, as kafka-dump-log has them.
pub(super) fn records(path: &Path) -> Result<u64> {
    let file = SnapshotFile::open(&RealFs, path)?;
    let file = file.with_context(|| format!("{} is gone", path.display()))?;
    file.check(&mut |_| {})?;
    file.batches().map(|batch| Ok(u64::try_from(batch?.batch().record_count())?)).sum()
}

/// A snapshot that came from a leader.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) snapshot: Snapshot,
    /// From its first bytes on the disk to its place in the directory.
    pub(super) took: Duration,
    /// How many sizes its unfinished file was seen to have.
    pub(super) sizes_seen: usize,
    /// How many records the others committed from when the watch began until then.
    pub(super) committed: i64,
}

/// Where the parties to a transfer have their logs.
#[derive(Clone, Debug)]
pub(super) struct Parties {
    pub(super) receiver: PathBuf,
    pub(super) leader: PathBuf,
    /// The voter that makes a majority with the leader meanwhile.
    pub(super) other: PathBuf,
}

/// Watches a node get its first snapshot, compares the file with the leader's and puts a copy into a folder.
pub(super) fn watch(parties: Parties, folder: PathBuf) -> JoinHandle<Result<Received>> {
    thread::spawn(move || {
        let Parties { receiver, leader, other } = &parties;
        let committed = || -> Result<i64> { Ok(end(leader)?.min(end(other)?)) };
        let before = committed()?;
        let deadline = Instant::now() + TIMEOUT;
        let (mut first_seen, mut sizes) = (None, BTreeSet::new());
        loop {
            for path in files(receiver) {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                if name.ends_with(".part") {
                    first_seen.get_or_insert_with(Instant::now);
                    sizes.extend(fs::metadata(&path).map(|metadata| metadata.len()));
                }
                let id = checkpoint::parse_file_name(&name);
                let Some(id) = id.filter(|id| *id != checkpoint::BOOTSTRAP) else { continue };
                let took = first_seen.map_or(Duration::ZERO, |at| at.elapsed());
                let bytes = fs::read(&path).with_context(|| path.display().to_string())?;
                if bytes != leaders(leader, &name)? {
                    bail!("the received {name} is not the leader's");
                }
                fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
                fs::write(folder.join(&name), &bytes).with_context(|| name.clone())?;
                let size = u64::try_from(bytes.len())?;
                let committed = committed()? - before;
                let (snapshot, sizes_seen) = (Snapshot { id, size }, sizes.len());
                return Ok(Received { snapshot, took, sizes_seen, committed });
            }
            if Instant::now() > deadline {
                bail!("{} gets no snapshot", receiver.display());
            }
            thread::sleep(Duration::from_millis(1));
        }
    })
}

/// How many bytes there are of each snapshot that is not complete.
pub(super) fn unfinished(log_dir: &Path) -> impl Iterator<Item = u64> {
    let is_part = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "part");
    let parts = files(log_dir).into_iter().filter(is_part);
    parts.filter_map(|path| Some(fs::metadata(path).ok()?.len()))
}

/// What is in a directory; nothing if it is not there yet, or not any more.
fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path())).collect()
}

/// The same file of the leader; Java lets it lie under another name for a minute once it is of no use.
fn leaders(log_dir: &Path, name: &str) -> Result<Vec<u8>> {
    let path = log_dir.join(name);
    fs::read(&path)
        .or_else(|_| fs::read(log_dir.join(format!("{name}.deleted"))))
        .with_context(|| format!("{} is not there", path.display()))
}

/// Where a log ends, whatever of it is committed.
pub(super) fn end(log_dir: &Path) -> Result<i64> {
    Ok(logs::batches(log_dir)?.last().map_or(0, |batch| batch.end().0))
}

/// Two snapshots that hold the same state.
#[derive(Debug)]
pub(super) struct Agreed {
    pub(super) ours: OffsetAndEpoch,
    pub(super) javas: OffsetAndEpoch,
    /// Configurations in Java's of topics that are no more.
    pub(super) stray: usize,
}

/// Checks that our latest snapshot and Java's hold the same state: the earlier of them, and the log from there to the later
/// one, add up to what the later one has.
pub(super) fn compare(ours: &Path, javas: &Path) -> Result<Agreed> {
    let id_of = |dir: &Path| -> Result<OffsetAndEpoch> {
        let latest = latest(dir)?.with_context(|| format!("{} has no snapshot", dir.display()))?;
        Ok(latest.id)
    };
    let (our_id, java_id) = (id_of(ours)?, id_of(javas)?);
    let our_data = data(&ours.join(checkpoint::file_name(our_id)))?;
    let (java_data, stray) = without_strays(data(&javas.join(checkpoint::file_name(java_id)))?)?;
    let (earlier, start, later, mut held) = match our_id.offset < java_id.offset {
        true => (ours, (our_id, our_data), java_id, java_data),
        false => (javas, (java_id, java_data), our_id, our_data),
    };
    let mut image = MetadataImage::default();
    image.load(start.0, start.1.into_iter().map(Ok::<_, ApplyError>))?;
    let mut next = start.0.offset;
    for batch in logs::batches(earlier)? {
        if batch.base() < next || batch.end() > later.offset {
            continue;
        }
        if batch.base() != next {
            bail!("{} has no batch at {next}, above its snapshot", earlier.display());
        }
        next = batch.end();
        if !batch.batch().is_control() {
            let end = OffsetAndEpoch::new(batch.end(), batch.epoch());
            let values = values(&batch)?;
            let offsets = (batch.base().0..).map(Offset);
            image.apply(end, offsets.zip(values.iter().map(Bytes::as_ref)))?;
        }
    }
    if next != later.offset {
        bail!("{} has nothing from {next} to {}", earlier.display(), later.offset);
    }
    let sums = image.snapshot().context("the log is within a transaction there")?;
    let mut sums = sums.collect::<Vec<_>>();
    sort(&mut sums)?;
    sort(&mut held)?;
    let differs = sums.iter().zip(&held).find(|(a, b)| a != b);
    if sums.len() != held.len() || differs.is_some() {
        bail!(
            "our snapshot {our_id} and Java's {java_id} differ: the later one has {} records, and the earlier one adds up \
             to {} with the log between them; the first that differ: {differs:?}",
            held.len(),
            sums.len()
        );
    }
    Ok(Agreed { ours: our_id, javas: java_id, stray })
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

/// The data records of a snapshot, in its order.
fn data(path: &Path) -> Result<Vec<Bytes>> {
    let file = SnapshotFile::open(&RealFs, path)?;
    let file = file.with_context(|| format!("{} is gone", path.display()))?;
    let mut records = Vec::new();
    for batch in file.batches() {
        let batch = batch?;
        if !batch.batch().is_control() {
            records.extend(values(&batch)?);
        }
    }
    Ok(records)
}

fn values(batch: &LogBatch) -> Result<Vec<Bytes>> {
    let mut values = Vec::new();
    for record in batch.batch().records()? {
        values.push(batch.bytes().slice_ref(record?.value.unwrap_or_default()));
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use quorate_core::Epoch;
    use quorate_storage::SnapshotContent;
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
    fn directory(name: &str, end: i64, configs: &[Bytes]) -> PathBuf {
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
        let dir = std::env::temp_dir().join(format!("quorate-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory");
        let id = OffsetAndEpoch::new(Offset(end), Epoch(1));
        let control = Vec::new();
        let content = SnapshotContent { id, last_contained_log_timestamp: 1, control };
        let mut writer = Snapshots::new(RealFs, &dir).create(id).expect("a file");
        for batch in content.batches(records, || 1) {
            writer.append(&batch.expect("it fits")).expect("written");
        }
        writer.freeze().expect("frozen");
        let change = encode_data(end, 1, 1, &[config("a", "2")]);
        fs::write(dir.join(format!("{end:020}.log")), change).expect("a log");
        dir
    }

    #[test]
    fn states_agree_by_the_log_between_them_and_strays_are_javas_alone() {
        let (old, new, stray) = (config("a", "1"), config("a", "2"), config("gone", "3"));
        let ours = directory("ours", 5, std::slice::from_ref(&old));
        let javas = directory("javas", 6, &[stray.clone(), new.clone()]);
        let late = directory("late", 6, std::slice::from_ref(&old));
        let strays = directory("strays", 5, &[old, stray]);
        let found = [(&ours, &javas), (&ours, &late), (&strays, &javas), (&javas, &ours)]
            .map(|(ours, javas)| compare(ours, javas));
        for dir in [ours, javas, late, strays] {
            fs::remove_dir_all(dir).expect("removed");
        }
        let [agreed, late, strays, reverse] = found;
        assert_eq!(agreed.expect("the same").stray, 1);
        for differs in [late, strays, reverse] {
            let said = differs.expect_err("another state").to_string();
            assert!(said.contains("differ"), "{said}");
        }
    }
}
