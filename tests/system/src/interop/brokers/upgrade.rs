//! `cargo xtask interop upgrade`: brokers under load go from the oldest supported release to the
//! newest under Quorate controllers. Then kafka-features raises the feature levels.

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, Release, Tools};

use super::{BROKERS, Run};
use crate::case::{Case, Stage};
use crate::interop::{BROKER_VERSIONS, audit};
use crate::step::step;

const CHECK: &str = "interop upgrade";

pub(in crate::interop) fn case() -> Case {
    let [new, old] = BROKER_VERSIONS;
    Case::new(format!("interop::upgrade::kafka-{old}-to-{new}"), run)
}

fn run(stage: &Stage) -> Result<String> {
    let [new, old] = BROKER_VERSIONS.map(Release::installed);
    let (new, old) = (new?, old?);
    println!("{CHECK}: start the cluster ...");
    let mut run = Run::start(stage, &old, 3)?;
    let tools = Tools::via_brokers(&new, &run.cluster);
    let upgrade = format!("kafka-features upgrade --release-version {}", new.family());
    let features = run.cluster.read_log()?.features.clone();
    let from = run.cluster.history.level("metadata.version");

    for id in BROKERS {
        if Some(&id) == BROKERS.last() {
            step(CHECK, "one old broker blocks the new features", || {
                tools.fails(&upgrade, &[&format!("Broker {id} ")])?;
                let now = &run.cluster.read_log()?.features;
                ensure!(*now == features, "a rejected upgrade changed {features:?} to {now:?}");
                Ok(String::new())
            })?;
        }
        step(CHECK, &format!("upgrade broker {id}"), || {
            run.shut_down_broker(id, 0)?;
            run.cluster.replace(id, NodeSpec::broker(&new, 3))?;
            run.restart_broker(id, 0).map(|_| String::new())
        })?;
    }
    step(CHECK, &upgrade, || {
        tools.succeeds(&upgrade, &["metadata.version was upgraded"])?;
        Ok(format!("{:?}", run.cluster.read_log()?.features))
    })?;
    let to = run.cluster.history.level("metadata.version");
    ensure!(to > from, "metadata.version went from {from} to {to}");
    step(CHECK, "restart a broker and a controller at the new level", || {
        run.shut_down_broker(BROKERS[0], 0)?;
        run.restart_broker(BROKERS[0], 1)?;
        let finalized = format!("FinalizedVersionLevel: {}-IV", new.family());
        tools.succeeds("kafka-features describe", &[&finalized]).map(|_| String::new())
    })?;

    run.verify(CHECK)?;
    let messages = run.clients.ledger.acknowledged.len();
    drop(run.clients);
    step(CHECK, "logs", || audit::finish(CHECK, &mut run.cluster, &new))?;
    Ok(format!(
        "brokers from {} to {}, metadata.version from {from} to {to}, {messages} messages, \
         none lost or duplicated",
        old.version(),
        new.version()
    ))
}
