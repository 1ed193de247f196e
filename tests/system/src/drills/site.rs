//! A cluster with topics, and the steps that several drills share.

use std::fs;

use anyhow::{Result, ensure};
use quorate_testkit::{End, Node, NodeSpec, ProcessCluster, SMALL_JVM, free_port};

use super::Setting;
use super::runbook::{Runbook, Variables};
use crate::brokers::KafkaCluster;
use crate::brokers::topics::Topics;
use crate::interop::audit::check_faults;

pub(super) struct Site<'a> {
    setting: &'a Setting<'a>,
    pub(super) cluster: KafkaCluster,
    pub(super) topics: Topics,
    pub(super) brokers: Vec<i32>,
}

impl<'a> Site<'a> {
    /// Starts a cluster in which each broker leads a topic, `led-by-ID`, that all of them replicate.
    pub(super) fn start(
        setting: &'a Setting<'a>,
        controllers: Vec<NodeSpec>,
        brokers: &[i32],
    ) -> Result<Site<'a>> {
        let builder = setting.stage.builder().release(setting.release);
        let cluster = builder.properties(SMALL_JVM).controllers(controllers).format()?;
        let cluster = KafkaCluster::new(setting.release, cluster);
        let mut site =
            Site { setting, cluster, topics: Topics::default(), brokers: brokers.into() };
        site.step("start the cluster", |site| {
            site.cluster.start_controllers()?;
            let spec = site.broker_spec();
            site.cluster.launch_brokers(brokers, &spec)?;
            site.topics.create_led_by(&site.cluster, brokers)?;
            site.topics.produce(&mut site.cluster)?;
            site.topics.wait_for_full_isrs(&mut site.cluster)?;
            Ok(String::new())
        })?;
        Ok(site)
    }

    pub(super) fn step(
        &mut self,
        name: &str,
        work: impl FnOnce(&mut Self) -> Result<String>,
    ) -> Result<()> {
        let setting = self.setting;
        setting.stage.step(name, || work(self))
    }

    fn broker_spec(&self) -> NodeSpec {
        // A client must not hide a lost topic by creating it again.
        NodeSpec::broker(self.setting.release, 1).properties("auto.create.topics.enable=false")
    }

    pub(super) fn controllers(&self) -> Vec<i32> {
        self.cluster.controllers().map(|node| node.id).collect()
    }

    /// Kills a controller if it runs, and replaces its disk with an empty one.
    pub(super) fn destroy_disk(&mut self, id: i32) -> Result<()> {
        if self.cluster.node(id)?.is_running() {
            self.cluster.end(id, End::Kill)?;
        }
        let data = self.cluster.node(id)?.data();
        fs::remove_dir_all(&data)?;
        Ok(fs::create_dir(data)?)
    }

    /// Gives the `moved` controllers new ports, and rewrites the configuration of every stopped node.
    pub(super) fn reconfigure(&mut self, moved: &[i32], controller: &NodeSpec) -> Result<()> {
        for &id in moved {
            self.cluster.node_mut(id)?.set_port(free_port()?);
        }
        let stopped = self.cluster.nodes().filter(|node| !node.is_running());
        for id in stopped.map(|node| node.id).collect::<Vec<_>>() {
            let is_broker = self.brokers.contains(&id);
            let spec = if is_broker { self.broker_spec() } else { controller.clone() };
            self.cluster.replace(id, spec)?;
        }
        Ok(())
    }

    /// Runs the steps that `recover` and `restore` have in common, from the inventories to the
    /// start of the controllers. The dry run under the heading `review` must list `risks`, and the
    /// plan must be refused until they are accepted.
    pub(super) fn rebuild_quorum(
        &mut self,
        runbook: &mut Runbook,
        review: &str,
        source: Variables<'_>,
        risks: &[&str],
    ) -> Result<String> {
        let inventories = take_inventories(&self.cluster, runbook)?;
        let mut variables = [source, &plan_variables(&self.cluster, inventories)].concat();
        let report = runbook.run(review, &variables)?;
        for risk in risks {
            ensure!(report.contains(risk), "the dry run does not list {risk}: {report}");
        }
        for omitted in risks {
            let others: Vec<_> = risks.iter().copied().filter(|risk| risk != omitted).collect();
            let variables = [&variables[..], &[("RISKS", others.join(","))]].concat();
            let refusal = runbook.attempt("Write the plan", &variables)?;
            let is_written = self.cluster.dir().join(PLAN).exists();
            ensure!(refusal.status.code() == Some(1) && !is_written, "{omitted} was not enforced");
        }
        variables.push(("RISKS", risks.join(",")));
        runbook.run("Write the plan", &variables)?;
        for node in self.cluster.nodes() {
            let config = node.config().display().to_string();
            runbook.run("Install the plan", &[("PLAN", PLAN.to_owned()), ("CONFIG", config)])?;
        }
        self.cluster.start_controllers()?;
        let quorum = self.cluster.wait_for_voters()?;
        ensure!(quorum.voters == self.controllers(), "the new quorum is {quorum:?}");
        runbook.run("Start the cluster", &[("CONTROLLERS", self.cluster.bootstrap())])?;
        Ok(format!("accepted {}; epoch {}", risks.join(", "), quorum.epoch))
    }

    /// Checks that all earlier messages are consumed, that `new_topic` can be created, and that new
    /// messages reach every replica of every topic.
    pub(super) fn verify(&mut self, new_topic: &str) -> Result<()> {
        self.step(
            "consume, produce and create a topic",
            |Site { cluster, topics, brokers, .. }| {
                let earlier = topics.verify(cluster)?;
                topics.create(cluster, new_topic, brokers)?;
                topics.produce(cluster)?;
                let new = topics.verify(cluster)? - earlier;
                cluster.wait_for_voters()?;
                cluster.nodes().filter(|node| node.is_java()).try_for_each(check_faults)?;
                Ok(format!("{earlier} earlier and {new} new messages on every replica"))
            },
        )
    }
}

/// The name of the plan file, in the drill's directory.
pub(super) const PLAN: &str = "new-quorum.plan";

/// Returns the brokers' bundles, separated by spaces.
pub(super) fn take_inventories(cluster: &ProcessCluster, runbook: &mut Runbook) -> Result<String> {
    let mut files = Vec::new();
    for broker in cluster.brokers() {
        files.push(take_bundle(broker, runbook)?);
    }
    Ok(files.join(" "))
}

/// Returns the name of the file.
pub(super) fn take_bundle(node: &Node, runbook: &mut Runbook) -> Result<String> {
    let file = format!("node-{}.bundle", node.id);
    let variables = [("CONFIG", node.config().display().to_string()), ("BUNDLE", file.clone())];
    runbook.run("Take a bundle of each node", &variables)?;
    Ok(file)
}

pub(super) fn plan_variables(
    cluster: &ProcessCluster,
    inventories: String,
) -> [(&'static str, String); 3] {
    let voters = cluster.controllers().map(|node| format!("{}@{}", node.id, node.endpoint()));
    let voters = voters.collect::<Vec<_>>().join(",");
    [("BROKER_DATA", inventories), ("VOTERS", voters), ("PLAN", PLAN.to_owned())]
}
