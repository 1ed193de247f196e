//! The planner, on directories of controllers and brokers in memory.

mod cluster;
mod histories;
mod partitions;
mod records;
mod segments;
mod sources;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::ListenerName;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::{LOG_DIR, checkpoint, format};
use quorate_wire::metadata::{MetadataRecord, PartitionRecord};
use quorate_wire::{Uuid, batch};

use self::records::{feature, topic, uuid, voters};
use super::Base;
use super::file::PlanFile;
use super::inventory::{Directory, Inventory};
use super::plan::{self, Margins, Plan, PlanOptions};
use super::risks::{Kind, Risks};
use super::sources::{Comparison, compare};
use crate::{ErrorKind, Result};

const SEGMENT: &str = "00000000000000000000.log";

/// A log with all its records in epoch 1.
fn log(all: &[MetadataRecord]) -> Vec<Bytes> {
    records::log(&Vec::from_iter(all.iter().map(|record| (1, record.clone()))))
}

fn dir(node: u8) -> PathBuf {
    Path::new("/data").join(node.to_string())
}

/// The disks of all nodes.
struct Site(MemFs);

impl Site {
    /// Gives each of the `voters` a log with these records.
    fn new(voters: &[u8], records: &[MetadataRecord]) -> Site {
        let site = Site(MemFs::new(["/data"]));
        voters.iter().for_each(|id| site.write_log(*id, &log(records)));
        site
    }

    /// Writes a file in a node's directory, which is formatted if necessary.
    fn write(&self, node: u8, subdirectory: &str, name: &str, content: &[u8]) -> PathBuf {
        let (dir, id) = (dir(node), uuid(node));
        format::create_dirs(&self.0, &dir.join(subdirectory)).unwrap();
        let meta = format!("version=1\nnode.id={node}\ncluster.id=C\ndirectory.id={id}\n");
        self.0.install(&dir.join("meta.properties"), meta.as_bytes());
        let path = dir.join(subdirectory).join(name);
        self.0.install(&path, content);
        path
    }

    fn write_log(&self, node: u8, batches: &[Bytes]) {
        let state = br#"{"leaderId":-1,"leaderEpoch":9,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
        self.write(node, LOG_DIR, "quorum-state", state);
        self.write(node, LOG_DIR, SEGMENT, &batches.concat());
    }

    /// Gives a broker a replica with one message in each of these epochs. Returns its segment.
    fn write_replica(&self, broker: u8, name: &str, topic: u8, epochs: &[i32]) -> PathBuf {
        self.write_segment(broker, name, topic, 0, epochs)
    }

    /// Like [`Site::write_replica`], from offset `base` on.
    fn write_segment(
        &self,
        broker: u8,
        name: &str,
        topic: u8,
        base: usize,
        epochs: &[i32],
    ) -> PathBuf {
        let id = format!("version: 0\ntopic_id: {}", uuid(topic));
        self.write(broker, name, "partition.metadata", id.as_bytes());
        let (message, offsets) = ([Bytes::from("message")], i64::try_from(base).unwrap()..);
        let batches =
            epochs.iter().zip(offsets).map(|(it, at)| batch::encode_data(at, *it, 0, &message));
        self.write(broker, name, &format!("{base:020}.log"), &batches.collect::<Vec<_>>().concat())
    }

    /// Writes the file `KIND-offset-checkpoint`. Each line is `TOPIC PARTITION OFFSET`.
    fn write_offsets(&self, broker: u8, kind: &str, lines: &str) {
        let text = format!("0\n{}\n{lines}", lines.lines().count());
        self.write(broker, "", &format!("{kind}-offset-checkpoint"), text.as_bytes());
    }

    fn edit(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut content = self.0.content(path).unwrap();
        change(&mut content);
        self.0.install(path, &content);
    }

    /// Flips a bit in one of the `count` messages of a segment.
    fn damage(&self, segment: &Path, index: usize, count: usize) {
        let batch_len = self.0.content(segment).unwrap().len() / count;
        self.0.damage(segment, (index + 1) * batch_len - 3, 0);
    }

    fn inventory(&self, brokers: &[u8]) -> Result<Vec<Directory>> {
        let paths: Vec<_> = brokers.iter().map(|id| dir(*id)).collect();
        Ok(Inventory::read(&self.0, &paths, &|_| ())?.directories)
    }

    fn recover(&self, sources: &[u8], brokers: &[u8]) -> Result<Outcome> {
        self.recover_with(sources, &self.inventory(brokers)?)
    }

    fn recover_with(&self, sources: &[u8], directories: &[Directory]) -> Result<Outcome> {
        let paths: Vec<_> = sources.iter().map(|id| dir(*id)).collect();
        let (base, comparison) = compare(&self.0, &paths, &|_| ())?;
        Ok(Outcome { comparison: Some(comparison), ..self.plan(base, directories, &[], &[])? })
    }

    fn base(&self, sources: &[u8]) -> Base {
        let paths: Vec<_> = sources.iter().map(|id| dir(*id)).collect();
        compare(&self.0, &paths, &|_| ()).unwrap().0
    }

    fn plan(
        &self,
        base: Base,
        directories: &[Directory],
        topics: &[(String, Option<Uuid>)],
        wait_for: &[i32],
    ) -> Result<Outcome> {
        let voters = &plan::parse_voters(&["7@c7:9093".to_owned()])?;
        let (listener, margins) = (ListenerName::new("CONTROLLER"), Margins::times(1));
        let options =
            PlanOptions { voters, listener, directories, margins, topics, wait_for, tiered: &[] };
        let plan = plan::build(base, &options)?;
        let path = self.write(7, LOG_DIR, "plan.checkpoint", &plan.file.snapshot);
        let values = checkpoint::read(&self.0, &path)?.unwrap().data;
        let records = values.into_iter().map(|it| MetadataRecord::decode(it).unwrap().0).collect();
        Ok(Outcome { plan, comparison: None, records })
    }

    /// The risks that `recover install` finds on a broker, with a plan that has been through a file.
    fn install(&self, plan: &Plan, broker: u8) -> Risks {
        let file = self.write(7, "", "plan", &plan.file.encode());
        let basis = PlanFile::read(&self.0, &file).unwrap().basis.unwrap();
        basis.compare(i32::from(broker), &self.inventory(&[broker]).unwrap())
    }
}

struct Outcome {
    plan: Plan,
    comparison: Option<Comparison>,
    /// The metadata of the new quorum.
    records: Vec<MetadataRecord>,
}

impl Outcome {
    fn risk(&self, kind: Kind) -> &[String] {
        self.plan.risks.0.get(&kind).map_or(&[], Vec::as_slice)
    }

    fn partition(&self, topic: u8, index: i32) -> Option<&PartitionRecord> {
        self.records.iter().find_map(|record| match record {
            MetadataRecord::Partition(it)
                if it.topic_id == uuid(topic) && it.partition_id == index =>
            {
                Some(it)
            }
            _ => None,
        })
    }
}

#[track_caller]
fn assert_refused(result: Result<Outcome>, kind: ErrorKind, reason: &str) {
    let error = result.err().expect("a refusal");
    assert!(error.kind == kind && error.message.contains(reason), "{error:?}");
}
