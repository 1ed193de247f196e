//! Replaces the controllers of a static quorum with SASL_SSL, JKS stores and JAAS files, and goes
//! back.

use std::fs;

use anyhow::{Result, ensure};
use quorate_server::load_connector;
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, logs};

use super::settings::Setup;
use super::{BROKER, Case, Run};
use crate::brokers::topics::Topics;
use crate::case::Stage;
use crate::interop::audit;

/// Returns the number of messages.
pub(in crate::interop) fn run(stage: &Stage, release: &Release) -> Result<usize> {
    let setup = Setup::new(Case::PlainJks, &stage.dir)?;
    let (controller, broker) = (setup.server("controller")?, setup.server("broker")?);
    let java = controller.apply(NodeSpec::java(release).properties(SMALL_JVM));
    let builder = stage.builder().static_voters(true).controllers(vec![java.clone(); 3]);
    let mut cluster = builder.format()?;
    let connector = load_connector(&setup.observer()?)?;
    cluster.set_connector(connector.clone());
    cluster.start_controllers()?;
    cluster.launch_brokers(&[BROKER], &broker.apply(NodeSpec::broker(release, 1)))?;
    let mut run =
        Run { cluster, setup, connector, release, binary: &stage.binary, secure_broker: None };
    let leader = run.cluster.wait_for_voters()?.leader;
    run.allow_topics(leader)?;

    let (cluster, mut topics) = (&mut run.cluster, Topics::default());
    for (name, spec) in [("quorate", controller.apply(NodeSpec::quorate())), ("java", java)] {
        for id in 1..=3 {
            stage.step(&format!("controller {id} becomes {name}"), || {
                cluster.end(id, End::Terminate)?;
                let node = cluster.node(id)?;
                audit::check_faults(node)?;
                fs::rename(node.log(), node.log().with_file_name(format!("before-{name}.log")))?;
                cluster.replace(id, spec.clone())?;
                cluster.start(id)?;
                topics.create(cluster, &format!("allowed-{name}-{id}"), &[BROKER])?;
                topics.produce(cluster)?;
                let quorum = cluster.wait_for_voters()?;
                ensure!(quorum.voters == [1, 2, 3], "{quorum:?}");
                Ok(String::new())
            })?;
        }
    }
    let messages = topics.verify(cluster)?;
    logs::compare_committed(cluster)?;
    cluster.kill_all();
    cluster.nodes().try_for_each(audit::check_faults)?;
    Ok(messages)
}
