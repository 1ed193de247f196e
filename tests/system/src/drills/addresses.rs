//! The drill of `docs/operating/addresses.md`.

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{End, NodeSpec, TIMEOUT, wait_for};

use super::Setting;
use super::runbook::Runbook;
use super::site::Site;

const PAGE: &str = "docs/operating/addresses.md";

pub(super) fn change_all(setting: &Setting<'_>) -> Result<()> {
    let mut site = Site::start(setting, vec![NodeSpec::quorate(); 3], &[11, 12])?;
    site.step("move all controllers", |site| {
        site.cluster.wait_for_voters()?;
        site.controllers().into_iter().try_for_each(|id| site.cluster.end(id, End::Terminate))?;
        site.reconfigure(&site.controllers(), &NodeSpec::quorate())?;
        let cluster = &mut site.cluster;
        cluster.start_controllers()?;
        wait_for("the voter record to have the new addresses", TIMEOUT, || {
            cluster.check()?;
            let Ok(leader) = block_on(cluster.admin().leader()) else { return Ok(None) };
            let mut ports = leader.nodes.iter().flat_map(|node| {
                node.listeners.iter().map(|listener| (node.node_id, listener.port))
            });
            Ok(ports.all(|(id, port)| cluster.port(id).ok() == Some(port)).then_some(()))
        })?;
        let mut runbook = Runbook::open(PAGE, setting.stage)?;
        let report = runbook.run("Steps", &[("CONTROLLERS", cluster.bootstrap())])?;
        for node in cluster.controllers() {
            ensure!(report.contains(&node.endpoint()), "no {} in {report}", node.endpoint());
        }
        runbook.finish(&[])
    })?;
    site.step("restart the brokers one at a time", |site| {
        for id in site.brokers.clone() {
            // A controlled shutdown needs a controller, and the broker cannot find one.
            site.cluster.end(id, End::Kill)?;
            site.reconfigure(&[], &NodeSpec::quorate())?;
            site.cluster.start_brokers(&[id])?;
        }
        Ok(String::new())
    })?;
    site.verify("new")
}
