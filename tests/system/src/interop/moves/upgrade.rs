//! Plans that run while the controllers change between an earlier release and this build.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, ProcessCluster, Release, matching_lines};

use super::Site;
use crate::brokers::clients::Clients;
use crate::case::{Case, Stage};
use crate::interop::BROKER_VERSIONS;

/// The case of `cargo xtask compat kafka-plan`. `old` is a binary of 0.1.3 or later.
pub fn upgrade_during_plans(old: PathBuf) -> Case {
    Case::with_kafka("compat", BROKER_VERSIONS[0], move |stage, release| run(stage, release, &old))
}

/// Each release begins a drain, which survives both rolls and ends under the other release.
fn run(stage: &Stage, release: &Release, old: &Path) -> Result<String> {
    let builder = ProcessCluster::builder(old, &stage.dir);
    let builder = builder.controllers(vec![NodeSpec::quorate(); 3]);
    let broker = NodeSpec::broker(release, 3).properties("replica.fetch.max.bytes=65536");
    let cluster = super::KafkaCluster::with_brokers(builder, release, &[11, 12, 13], &broker)?;
    let mut site = Site { tools: cluster.tools(), cluster, binary: old.to_owned() };
    site.fill("orders", 16, 64)?;
    let mut clients = Clients::start(release, &stage.dir, &site.cluster.bootstrap_servers())?;
    clients.execute("start-messages")?;
    // The clients' topic has a replica on each of the first brokers.
    site.cluster.launch_brokers(&[14], &broker)?;
    let new = stage.binary.as_path();
    for (name, broker, first, second) in [("upgrade", 12, old, new), ("downgrade", 11, new, old)] {
        stage.step(&format!("drain during the {name}"), || {
            clients.wait_for_traffic()?;
            site.plan(&format!("broker drain {broker} --rate 64KiB"))?;
            for binary in [second, first, second] {
                roll(&mut site, binary)?;
                clients.wait_for_traffic()?;
            }
            let printed = site.run("moves rate 20MiB --wait")?;
            site.wait_until_empty(broker)?;
            site.run(&format!("broker undrain {broker}"))?;
            site.expect_configs(&[]).map(|()| printed)
        })?;
    }
    site.expect_orders(6400)?;
    for node in site.cluster.controllers() {
        let errors = matching_lines(&node.log(), |line| line.contains(" ERROR "))?;
        ensure!(errors.is_empty(), "{} logged {errors:?}", node.name());
    }
    let messages = clients.verify_messages()?;
    Ok(format!("two drains ran through three rolls each; {messages}"))
}

/// Changes the controllers, and then the tools. The plan must be running after each step.
fn roll(site: &mut Site, binary: &Path) -> Result<()> {
    for id in 1..=3 {
        site.cluster.node_mut(id)?.set_binary(binary);
        site.replace_controller(id, NodeSpec::quorate())?;
        site.moving("orders")?;
    }
    site.binary = binary.to_owned();
    Ok(())
}
