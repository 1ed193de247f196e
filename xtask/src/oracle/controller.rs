//! One running controller: its connection, and the records that it appends to its log.

use std::fs::File;
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use quorate_core::message::code::NOT_CONTROLLER;
use quorate_testkit::logs::{decode, read_batch};
use quorate_testkit::{NodeSpec, Process, ProcessCluster, TIMEOUT, wait_for};
use quorate_wire::batch::Batch;
use quorate_wire::message::ApiKey;
use serde_json::{Value, json};

use super::call::Call;
use super::mask::Symbols;
use super::state::State;
use super::{CLUSTER_ID, View};

/// Java would otherwise log a stack trace for most invalid requests.
const JAVA_LOGGING: &str = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error \
    -Dorg.slf4j.simpleLogger.log.kafka.server.ControllerApis=off";

pub(super) struct Controller {
    pub name: String,
    pub symbols: Symbols,
    pub state: State,
    /// The sizes of the batches that held the latest new records.
    pub batch_sizes: Vec<usize>,
    cluster: ProcessCluster,
    stream: TcpStream,
    segment: File,
    position: u64,
    markers: u32,
    logs_decisions: bool,
}

impl Controller {
    /// Starts the only voter of a static quorum, at the oldest `metadata.version`.
    pub(super) fn start(
        binary: &Path,
        dir: &Path,
        spec: NodeSpec,
        logs_decisions: bool,
    ) -> Result<Controller> {
        // Formatting with Quorate saves the start of a JVM.
        let builder = ProcessCluster::builder(binary, dir).controllers([NodeSpec::quorate()]);
        let builder = builder.static_voters(true).cluster_id(CLUSTER_ID);
        let mut cluster = builder.metadata_version("3.3-IV3").format()?;
        cluster.replace(1, spec)?;
        cluster.node_mut(1)?.start_with(|name, command, log| {
            command.env("JAVA_TOOL_OPTIONS", JAVA_LOGGING);
            Process::start(name, command, log)
        })?;
        cluster.wait_for_leader(0)?;
        let (node, mut symbols) = (cluster.node(1)?, Symbols::default());
        symbols.define("@port", node.port().into());
        symbols.define("@directory", cluster.directory(1)?.into());
        symbols.fragments = vec![
            (format!(":{}", node.port()), ":@port"),
            (dir.display().to_string(), "@path"),
            (cluster.directory(1)?, "@directory"),
        ];
        let (name, stream, state) = (node.name(), connect(&cluster)?, State::default());
        let segment = File::open(node.log_dir().join("00000000000000000000.log"))?;
        Ok(Controller {
            name,
            symbols,
            state,
            batch_sizes: Vec::new(),
            cluster,
            stream,
            segment,
            position: 0,
            markers: 0,
            logs_decisions,
        })
    }

    pub(super) fn log(&self) -> Result<PathBuf> {
        Ok(self.cluster.node(1)?.log())
    }

    /// Puts a decision about this topic into the authorizer's log, if that is on.
    pub(super) fn mark(&mut self, topic: &str) -> Result<()> {
        if self.logs_decisions {
            let resource =
                json!({"resourceType": 2, "resourceName": topic, "configurationKeys": []});
            let body = json!({
                "resources": [resource], "includeSynonyms": false, "includeDocumentation": false,
            });
            self.call(&Call::new(ApiKey::DescribeConfigs, body))?;
        }
        Ok(())
    }

    pub(super) fn send(&mut self, call: &Call) -> Result<()> {
        Ok(self.stream.write_all(&call.encode(&self.symbols)?)?)
    }

    /// Reads the response, without masking it.
    pub(super) fn receive(&mut self, call: &Call) -> Result<Value> {
        let mut size = [0; 4];
        if let Err(error) = self.stream.read_exact(&mut size) {
            let is_closed =
                matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
            ensure!(is_closed, "{} did not respond: {error}", self.name);
            self.cluster.check()?;
            self.stream = connect(&self.cluster)?;
            return Ok("connection closed".into());
        }
        let mut frame = vec![0; u32::from_be_bytes(size) as usize];
        self.stream.read_exact(&mut frame)?;
        let response = call.decode(frame.into()).with_context(|| self.name.clone())?;
        self.symbols.learn(call.api.name(), &response);
        Ok(response)
    }

    fn call(&mut self, call: &Call) -> Result<Value> {
        self.send(call)?;
        self.receive(call)
    }

    /// Sends a request that must succeed, and applies its records.
    pub(super) fn require(&mut self, call: &Call) -> Result<()> {
        let response = self.call(&call.clone().trimmed()?)?;
        let is_ok = response.is_object() && response.all("errorCode").iter().all(|it| **it == 0);
        ensure!(is_ok, "{} responded to {call} with {response}", self.name);
        self.catch_up()
    }

    pub(super) fn catch_up(&mut self) -> Result<()> {
        self.new_records()?.iter().for_each(|record| self.state.apply(record));
        Ok(())
    }

    /// Whether the controller is active. If so, its earlier writes are now committed.
    pub(super) fn is_active(&mut self) -> Result<bool> {
        let body = json!({"brokerId": 999});
        let code = self.call(&Call::new(ApiKey::UnregisterBroker, body))?["errorCode"].int();
        Ok(code != i64::from(NOT_CONTROLLER))
    }

    /// Waits until Java's caches and authorizer have seen all records. Its publishers run one after
    /// another, so all have seen the first marker once any has seen the second.
    pub(super) fn wait_for_publishers(&mut self) -> Result<()> {
        let resource = json!({
            "resourceType": 16, "resourceName": "marker", "configurationKeys": ["interval.ms"],
        });
        let body = json!({
            "resources": [resource], "includeSynonyms": false, "includeDocumentation": false,
        });
        let describe = Call::new(ApiKey::DescribeConfigs, body);
        for _ in 0..2 {
            self.markers += 1;
            let value = (1000 + self.markers % 1000).to_string();
            let configs = json!([{"name": "interval.ms", "value": value}]);
            let resource =
                json!({"resourceType": 16, "resourceName": "marker", "configs": configs});
            let body = json!({"resources": [resource], "validateOnly": false});
            // Java applies new ACLs one at a time, so it can deny this for a moment.
            let write = Call::new(ApiKey::AlterConfigs, body);
            wait_for("the Java controller to accept a marker", TIMEOUT, || {
                Ok((self.call(&write)?["responses"][0]["errorCode"] == 0).then_some(()))
            })?;
            wait_for("the Java controller to publish its metadata", TIMEOUT, || {
                let response = self.call(&describe)?;
                Ok((response["results"][0]["configs"][0]["value"] == value).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Returns the masked records that were appended since the last call, without the markers.
    pub(super) fn new_records(&mut self) -> Result<Vec<Value>> {
        let mut records = Vec::new();
        self.batch_sizes.clear();
        while let Some(batch) = self.next_batch() {
            let before = records.len();
            self.symbols.define("@offset", batch.last_offset().into());
            self.symbols.define("@raftEpoch", batch.leader_epoch().into());
            for (record, version) in decode(&batch)? {
                let (mut json, kind) =
                    (record.to_json(version), record.name().trim_end_matches("Record"));
                self.symbols.learn(kind, &json);
                self.symbols.mask("", &mut json);
                json["type"] = kind.into();
                json["version"] = version.into();
                if json["resourceName"] != "marker" {
                    records.push(json);
                }
            }
            self.batch_sizes.extend(Some(records.len() - before).filter(|size| *size > 0));
        }
        Ok(records)
    }

    /// Returns `None` at the end of the file, in preallocated space and at an incomplete batch.
    fn next_batch(&mut self) -> Option<Batch> {
        self.segment.seek(SeekFrom::Start(self.position)).ok()?;
        let batch = read_batch(&mut self.segment).ok()??;
        self.position += batch.bytes().len() as u64;
        Some(batch)
    }
}

fn connect(cluster: &ProcessCluster) -> Result<TcpStream> {
    let stream = TcpStream::connect(cluster.node(1)?.endpoint())?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}
