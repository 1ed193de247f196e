//! `cargo xtask interop upgrade`: brokers under load go from the oldest supported release to the
//! newest under Quorate controllers. Then kafka-features raises the feature levels.

use std::path::Path;

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, Release, Tools};

use super::{BROKERS, Run, clients};
use crate::case::Case;
use crate::interop::{BROKER_VERSIONS, audit};
use crate::step::step;

const CHECK: &str = "interop upgrade";

pub(in crate::interop) fn case() -> Case {
    let [new, old] = BROKER_VERSIONS;
    Case::new(format!("interop::upgrade::kafka-{old}-to-{new}"), |stage| {
        run(&stage.binary, &stage.dir)
    })
}

fn run(binary: &Path, dir: &Path) -> Result<String> {
    clients::require_kcat()?;
    let [new, old] = BROKER_VERSIONS.map(Release::installed);
    let (new, old) = (new?, old?);
    println!("{CHECK}: start the cluster ...");
    let mut run = Run::start(&old, 3, binary, dir)?;
    let tools = Tools::via_brokers(&new, &run.cluster);
    let upgrade = format!("kafka-features upgrade --release-version {}", new.family());
    let features = run.history.update(&mut run.cluster)?.features.clone();
    let from = run.history.level("metadata.version");

    for id in BROKERS {
        if Some(&id) == BROKERS.last() {
            step(CHECK, "one old broker blocks the new features", || {
                tools.fails(&upgrade, &[&format!("Broker {id} ")])?;
                let now = &run.history.update(&mut run.cluster)?.features;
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
        Ok(format!("{:?}", run.history.update(&mut run.cluster)?.features))
    })?;
    let to = run.history.level("metadata.version");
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
