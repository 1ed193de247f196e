//! `--plant`: an unclean election loses acknowledged messages, which the checker must report.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_admin::block_on;
use quorate_testkit::client::is_retriable;
use quorate_testkit::wait_for;
use quorate_wire::message::{ElectLeadersRequest, ElectLeadersTopic};

use super::site::{BROKERS, RECOVERY_TIMEOUT, Site};
use crate::brokers::ledger::{Loss, PARTITIONS};
use crate::case::Stage;

const UNCLEAN: i8 = 1;

pub(super) fn run(stage: &Stage, site: &mut Site) -> Result<String> {
    let [stale, others @ ..] = BROKERS;
    stage.step("write without one broker, and check the messages", || {
        site.kill(&[stale])?;
        // The broker may have the messages that end the first wait.
        site.clients.wait_for_all_partitions()?;
        site.clients.wait_for_all_partitions()?;
        site.clients.verify_messages()
    })?;
    stage.step("elect that broker", || {
        site.kill(&others)?;
        site.restart(stale)?;
        site.wait_for_brokers(&[stale])?;
        elect_unclean_leaders(site)?;
        others.into_iter().try_for_each(|id| site.restart(id))?;
        site.wait_for_brokers(&others)?;
        site.wait_for_full_isrs().map(|()| String::new())
    })?;
    match site.verify(stage) {
        Ok(summary) => bail!("the planted loss was not reported: {summary}"),
        Err(error) if error.is::<Loss>() => Ok(format!("caught the planted fault: {error:#}")),
        Err(error) => Err(error),
    }
}

fn elect_unclean_leaders(site: &Site) -> Result<()> {
    let mut remaining: BTreeSet<i32> = (0..PARTITIONS).collect();
    // No election takes place until the killed brokers are fenced.
    wait_for("the unclean elections", RECOVERY_TIMEOUT, || {
        thread::sleep(Duration::from_millis(500));
        let topic = ElectLeadersTopic {
            topic: site.topics[0].clone(),
            partitions: remaining.iter().copied().collect(),
            ..Default::default()
        };
        let request = ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(vec![topic]),
            timeout_ms: 60_000,
            ..Default::default()
        };
        let response = block_on(
            site.cluster
                .admin()
                .send_to_controller_with(&request, |response| is_retriable(response.error_code)),
        )?;
        let results = response.replica_election_results.iter().flat_map(|it| &it.partition_result);
        for result in results.filter(|result| result.error_code == 0) {
            remaining.remove(&result.partition_id);
        }
        Ok(remaining.is_empty().then_some(()))
    })
}
