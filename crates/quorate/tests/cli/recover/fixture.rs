//! Directories of controllers and brokers, written by hand.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_storage::{LOG_DIR, RealFs, checkpoint};
use quorate_testkit::closed_port;
use quorate_wire::batch;
use quorate_wire::metadata::MetadataRecord;
use serde_json::Value;
use tempfile::TempDir;

use super::json;
pub(super) use crate::records::log;
use crate::records::uuid;

pub(super) const ALL_RISKS: &str = "lost-metadata,damaged-log,newer-metadata,unchecked-replicas,\
    damaged-replicas,unclean-leader,rebuilt-topics,empty-partitions,stray-replicas,truncated-replicas";

pub(super) struct Site {
    dir: TempDir,
    port: u16,
}

impl Site {
    pub(super) fn new() -> Site {
        Site { dir: tempfile::tempdir().unwrap(), port: closed_port() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Formats the directory of a node, unless it exists.
    pub(super) fn node(&self, id: u8) -> PathBuf {
        let dir = self.path(&id.to_string());
        fs::create_dir_all(&dir).unwrap();
        let meta = format!("version=1\nnode.id={id}\ncluster.id=C\ndirectory.id={}\n", uuid(id));
        fs::write(dir.join("meta.properties"), meta).unwrap();
        dir
    }

    /// Replaces a node's metadata log.
    pub(super) fn write_log(&self, id: u8, batches: &[Bytes]) {
        let dir = self.node(id).join(LOG_DIR);
        let state = r#"{"leaderId":-1,"leaderEpoch":9,"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#;
        write_segment(&dir, batches);
        fs::write(dir.join("quorum-state"), state).unwrap();
    }

    /// Gives a broker a replica with one message in each of these leader epochs.
    pub(super) fn write_replica(
        &self,
        broker: u8,
        name: &str,
        topic: u8,
        epochs: &[i32],
    ) -> PathBuf {
        let dir = self.node(broker).join(name);
        let message = [Bytes::from("message")];
        let batches =
            epochs.iter().zip(0..).map(|(epoch, at)| batch::encode_data(at, *epoch, 0, &message));
        write_segment(&dir, &batches.collect::<Vec<_>>());
        fs::write(dir.join("partition.metadata"), format!("version: 0\ntopic_id: {}", uuid(topic)))
            .unwrap();
        dir
    }

    /// Takes the inventory of a broker, and returns the file's name.
    pub(super) fn inventory(&self, broker: u8, name: &'static str) -> &'static str {
        let (data, file) = (self.node(broker), self.path(name));
        json(&format!("recover inventory {} --output {}", data.display(), file.display()));
        name
    }

    /// The dry run for these sources and brokers.
    pub(super) fn recover(&self, sources: &[u8], brokers: &[&str]) -> String {
        let sources =
            sources.iter().map(|id| format!(" --source {}", self.path(&id.to_string()).display()));
        let brokers =
            brokers.iter().map(|name| format!(" --broker-data {}", self.path(name).display()));
        let paths: String = sources.chain(brokers).collect();
        format!("recover --listener CONTROLLER --voters 7@127.0.0.1:{}{paths}", self.port)
    }

    /// The command that installs the plan on a node.
    pub(super) fn install(&self, id: u8, role: &str) -> String {
        let (config, port) = (self.path("node.properties"), self.port);
        let listener = if role == "broker" { "PLAINTEXT" } else { "CONTROLLER" };
        let properties = format!(
            "process.roles={role}\nnode.id={id}\nlog.dirs={}\ncontroller.listener.names=CONTROLLER\n\
             listeners={listener}://127.0.0.1:{port}\ncontroller.quorum.bootstrap.servers=127.0.0.1:{port}\n",
            self.path(&id.to_string()).display()
        );
        fs::write(&config, properties).unwrap();
        let plan = self.path("plan");
        format!("recover install --execute --plan {} --config {}", plan.display(), config.display())
    }

    /// Writes and installs a plan, and returns its report and the records of the new voter.
    pub(super) fn execute(&self, dry_run: &str) -> (Value, Vec<MetadataRecord>) {
        let plan = self.path("plan");
        let report = json(&format!("{dry_run} --output {} --accept {ALL_RISKS}", plan.display()));
        json(&self.install(7, "controller"));
        let files = fs::read_dir(self.path("7").join(LOG_DIR)).unwrap();
        let mut paths = files.map(|entry| entry.unwrap().path());
        let path = paths.find(|path| path.extension().is_some_and(|it| it == "checkpoint"));
        let snapshot = checkpoint::read(&RealFs, &path.unwrap()).unwrap().unwrap();
        let records = snapshot.data.into_iter().map(|it| MetadataRecord::decode(it).unwrap().0);
        (report, records.collect())
    }
}

fn write_segment(dir: &Path, batches: &[Bytes]) {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("00000000000000000000.log"), batches.concat()).unwrap();
}

pub(super) fn next_producer_id(records: &[MetadataRecord]) -> i64 {
    let found = records.iter().find_map(|record| match record {
        MetadataRecord::ProducerIds(it) => Some(it.next_producer_id),
        _ => None,
    });
    found.unwrap()
}
