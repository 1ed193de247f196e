//! Configuring and formatting the nodes of a cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_admin::Connector;
use quorate_storage::{RealFs, meta_properties};
use quorate_wire::Uuid;

use super::ProcessCluster;
use crate::empty_wait::end_empty_wait;
use crate::kafka::{Release, STORAGE};
use crate::node::{Implementation, Node, NodeSpec};
use crate::process::stdout_of;

/// The plan for a [`ProcessCluster`]. By default the quorum is dynamic (KIP-853), every controller
/// is a voter, and all optional settings have their default values.
#[derive(Debug)]
pub struct ClusterBuilder {
    cluster: ProcessCluster,
    controllers: Vec<NodeSpec>,
    voters: usize,
}

impl ClusterBuilder {
    /// Adds controllers. Their ids count from 1.
    pub fn controllers(mut self, specs: impl IntoIterator<Item = NodeSpec>) -> ClusterBuilder {
        self.controllers.extend(specs);
        self
    }

    /// Formats with the features of this release. The default is the oldest release among the
    /// controllers or, without Java controllers, the default of `quorate format`.
    pub fn release(mut self, release: &Release) -> ClusterBuilder {
        self.cluster.release = Some(release.clone());
        self
    }

    /// Formats with this `--release-version`, such as `3.6`, instead of the release's own.
    pub fn metadata_version(mut self, version: &str) -> ClusterBuilder {
        self.cluster.metadata_version = Some(version.to_owned());
        self
    }

    /// Adds arguments, such as `--add-scram`, to the command that formats each controller.
    pub fn format_args(mut self, args: Vec<String>) -> ClusterBuilder {
        self.cluster.format_args.extend(args);
        self
    }

    /// Lists the voters in `controller.quorum.voters` instead of in the log.
    pub fn static_voters(mut self, is_static: bool) -> ClusterBuilder {
        self.cluster.is_static = is_static;
        self
    }

    /// Makes only the first `count` controllers voters of a dynamic quorum; the rest are observers.
    pub fn initial_voters(mut self, count: usize) -> ClusterBuilder {
        self.voters = count;
        self
    }

    /// Sets the cluster id, which is otherwise random.
    pub fn cluster_id(mut self, id: &str) -> ClusterBuilder {
        self.cluster.cluster_id = id.to_owned();
        self
    }

    /// Adds lines to the configuration of every controller. A node's own properties override them.
    pub fn properties(mut self, lines: &str) -> ClusterBuilder {
        self.cluster.properties.extend([lines.trim_end(), "\n"]);
        self
    }

    /// Writes the configurations and formats the directories. No node is started.
    pub fn format(self) -> Result<ProcessCluster> {
        let cluster = self.unformatted()?;
        cluster.nodes().try_for_each(|node| cluster.format_node(node))?;
        Ok(cluster)
    }

    /// Formats the controllers and starts them.
    pub fn start(self) -> Result<ProcessCluster> {
        let mut cluster = self.format()?;
        cluster.start_controllers()?;
        Ok(cluster)
    }

    /// Writes the configurations and leaves formatting to the caller.
    pub fn unformatted(self) -> Result<ProcessCluster> {
        let ClusterBuilder { mut cluster, controllers, voters } = self;
        if cluster.cluster_id.is_empty() {
            cluster.cluster_id = random_uuid()?;
        }
        let releases = controllers.iter().filter_map(|spec| match &spec.implementation {
            Implementation::Java(release) => Some(release),
            Implementation::Quorate(_) => None,
        });
        let oldest = releases.min_by_key(|release| release.version_numbers()).cloned();
        cluster.release = cluster.release.or(oldest);
        for (id, spec) in (1..).zip(controllers) {
            if cluster.nodes.len() < voters {
                cluster.initial_voters.insert(id, random_uuid()?);
            }
            cluster.nodes.push(cluster.new_node(id, spec)?);
        }
        cluster.nodes().try_for_each(|node| cluster.configure(node))?;
        Ok(cluster)
    }
}

impl ProcessCluster {
    /// Plans a cluster under `dir` whose Quorate nodes run `binary`.
    pub fn builder(binary: &Path, dir: &Path) -> ClusterBuilder {
        let cluster = ProcessCluster {
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            cluster_id: String::new(),
            is_static: false,
            release: None,
            metadata_version: None,
            format_args: Vec::new(),
            properties: String::new(),
            initial_voters: BTreeMap::new(),
            nodes: Vec::new(),
            has_had_leader: false,
            connector: Connector::plaintext(),
        };
        ClusterBuilder { cluster, controllers: Vec::new(), voters: usize::MAX }
    }

    /// Configures and formats a broker with a PLAINTEXT listener, without starting it.
    pub fn add_broker(&mut self, id: i32, spec: NodeSpec) -> Result<()> {
        let mut node = self.new_node(id, spec)?;
        node.is_broker = true;
        self.configure(&node)?;
        self.format_node(&node)?;
        self.nodes.push(node);
        Ok(())
    }

    /// Changes the program and the properties of a stopped node, keeping its data.
    pub fn replace(&mut self, id: i32, spec: NodeSpec) -> Result<()> {
        let node = self.node_mut(id)?;
        node.check_stopped()?;
        node.spec = spec;
        self.configure(self.node(id)?)
    }

    /// Deletes a stopped node's data and formats it again. An initial voter of a dynamic quorum
    /// keeps its directory id.
    pub fn wipe(&mut self, id: i32) -> Result<()> {
        let node = self.node(id)?;
        node.check_stopped()?;
        fs::remove_dir_all(node.data()).with_context(|| node.data().display().to_string())?;
        self.format_node(node)
    }

    /// Lets these formatted Quorate voters vote without the others; see [`end_empty_wait`].
    pub fn end_empty_wait(&self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|id| end_empty_wait(&RealFs, &self.node(*id)?.data(), *id))
    }

    /// Replaces a stopped node's disk with one that has a new directory id and lists no voters.
    pub fn lose_disk(&mut self, id: i32) -> Result<()> {
        self.node(id)?.check_stopped()?;
        self.initial_voters.remove(&id);
        self.wipe(id)
    }

    /// Replaces a stopped node's disk with one that has a new directory id and lists only itself,
    /// as a start script with `--standalone` does.
    pub fn lose_disk_to_standalone(&mut self, id: i32) -> Result<()> {
        self.node(id)?.check_stopped()?;
        self.initial_voters = BTreeMap::from([(id, random_uuid()?)]);
        self.wipe(id)
    }

    /// Reads a node's directory id from its disk.
    pub fn directory(&self, id: i32) -> Result<String> {
        let meta = meta_properties::read(&RealFs, &self.node(id)?.data())?;
        let directory = meta.and_then(|meta| meta.directory);
        Ok(directory.with_context(|| format!("node {id} has no directory id"))?.to_string())
    }

    /// Returns the configuration line that tells a node where the quorum is.
    pub fn quorum_property(&self) -> String {
        let entries = self.controllers().map(|node| match self.is_static {
            true => format!("{}@{}", node.id, node.endpoint()),
            false => node.endpoint(),
        });
        let key = if self.is_static { "voters" } else { "bootstrap.servers" };
        format!("controller.quorum.{key}={}\n", entries.collect::<Vec<_>>().join(","))
    }

    fn new_node(&self, id: i32, spec: NodeSpec) -> Result<Node> {
        ensure!(self.node(id).is_err(), "node {id} already exists");
        Node::new(&self.binary, &self.dir.join(format!("node-{id}")), id, spec)
    }

    fn configure(&self, node: &Node) -> Result<()> {
        let properties = if node.is_broker { "" } else { &self.properties };
        node.configure(&(self.quorum_property() + properties))
    }

    fn format_node(&self, node: &Node) -> Result<()> {
        let mut command = match node.implementation() {
            Implementation::Java(own) => self.release.as_ref().unwrap_or(own).java(STORAGE),
            Implementation::Quorate(_) => Command::new(&self.binary),
        };
        command.args(["format", "-t", &self.cluster_id, "-c"]).arg(node.config());
        if !node.is_broker {
            command.args(&self.format_args);
        }
        let release = self.release.as_ref();
        if let Some(version) = self.metadata_version.as_deref().or(release.map(Release::family)) {
            command.args(["--release-version", version]);
        }
        // A Java node of that release must be able to take over the directory.
        if !node.is_java() && release.is_some_and(Release::has_old_layout) {
            command.args(["--layout", "4.0"]);
        }
        if !self.is_static && self.initial_voters.contains_key(&node.id) {
            let voters = self.controllers().filter_map(|voter| {
                let directory = self.initial_voters.get(&voter.id)?;
                Some(format!("{}@{}:{directory}", voter.id, voter.endpoint()))
            });
            command.args(["--initial-controllers", &voters.collect::<Vec<_>>().join(",")]);
        } else if !self.is_static && !node.is_broker {
            command.arg("--no-initial-controllers");
        }
        stdout_of(&mut command).map(drop).with_context(|| format!("format {}", node.name()))
    }
}

fn random_uuid() -> Result<String> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)?;
    // Keeps the base64 text from starting with a dash, which would look like a flag.
    bytes[0] &= 0x7f;
    Ok(Uuid(bytes).to_string())
}
