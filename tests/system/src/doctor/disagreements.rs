//! Static quorums in states that are easy to judge differently in different outputs.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, NodeSpec, ProcessCluster, TIMEOUT, closed_port, run, wait_for};
use serde_json::{Value, json};

use super::quorum::{Doctor, followers, restart, start};
use crate::case::Stage;

/// Waits until `describe`, the page and the metric all have this figure.
fn wait_for_tolerance(doctor: &Doctor<'_>, report: &Value, expected: u64) -> Result<()> {
    let mut last = [None; 3];
    let found = wait_for(&format!("{expected} tolerated failures everywhere"), TIMEOUT, || {
        last = doctor.outputs(report)?.tolerated_failures();
        Ok((last == [Some(expected); 3]).then_some(()))
    });
    found.with_context(|| format!("the figures were {last:?}"))
}

fn with_voters(cluster: &ProcessCluster, ids: &[i32]) -> Result<NodeSpec> {
    let mut entries = Vec::new();
    for &id in ids {
        let unused = format!("127.0.0.1:{}", closed_port());
        entries.push(format!("{id}@{}", cluster.node(id).map_or(unused, |node| node.endpoint())));
    }
    Ok(NodeSpec::quorate().properties(&format!("controller.quorum.voters={}", entries.join(","))))
}

pub(super) fn restarting_voter(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3).static_voters(true))?;
    let mut doctor = stage.doctor(&cluster);
    let report = doctor.finds_nothing()?;
    let [_, victim] = followers(cluster.wait_for_leader(0)?.leader);
    let mut restarts = 0;
    // An election on a busy machine starts the count of dropouts again.
    wait_for("a voter that fetches, but does not count", TIMEOUT, || {
        cluster.end(victim, End::Kill)?;
        sleep(Duration::from_secs(1));
        cluster.start(victim)?;
        sleep(Duration::from_secs(3));
        restarts += 1;
        let mut now = report.clone();
        now["leaderId"] = json!(cluster.wait_for_leader(0)?.leader);
        let outputs = doctor.outputs(&now)?;
        let status = outputs.page.as_ref().map(|(status, _)| &status["findings"]);
        let printed = format!("{:?} {status:?}", outputs.describe);
        ensure!(!printed.contains("one-way-partition"), "a false alarm: {printed}");
        let is_reported = restarts >= 4 && printed.matches("lagging-voter").count() == 2;
        Ok((is_reported && outputs.tolerated_failures() == [Some(0); 3]).then_some(()))
    })
}

pub(super) fn longer_list(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3).static_voters(true))?;
    let mut doctor = stage.doctor(&cluster);
    let [_, odd] = followers(cluster.wait_for_leader(0)?.leader);
    let longer = with_voters(&cluster, &[1, 2, 3, 4])?;
    restart(&mut cluster, odd, longer)?;
    let report = doctor.names(&[("voter-lists-differ", odd)], &[])?;
    wait_for_tolerance(&doctor, &report, 0)?;
    restart(&mut cluster, odd, NodeSpec::quorate())?;
    let report = doctor.passing(&["changed-voter-list"]).finds_nothing()?;
    wait_for_tolerance(&doctor, &report, 1)
}

pub(super) fn one_of_five(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(5).static_voters(true))?;
    let mut doctor = stage.doctor(&cluster);
    let victim = cluster.wait_for_leader(0)?.leader % 5 + 1;
    cluster.end(victim, End::Kill)?;
    let report = doctor.names(&[("voter-down", victim)], &[])?;
    wait_for_tolerance(&doctor, &report, 1)?;
    let described = doctor.describe()?;
    ensure!(described["findings"] == json!([]), "a restart would be held up: {described}");
    ensure!(described["clusterWarnings"][0]["kind"] == "voter-down", "{described}");
    Ok(())
}

/// Node 4 has the longest log, and needs the vote of node 2, whose list lacks it.
pub(super) fn lists_block_election(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(4).static_voters(true))?;
    let doctor = stage.doctor(&cluster);
    wait_for("node 4 to lead", TIMEOUT, || {
        let output = run(&mut cluster.quorum_command(&["transfer", "--to=4"]), TIMEOUT)?;
        Ok(output.status.success().then_some(()))
    })?;
    cluster.end(2, End::Kill)?;
    sleep(Duration::from_secs(2));
    [1, 3].into_iter().try_for_each(|id| cluster.end(id, End::Kill))?;
    sleep(Duration::from_secs(5));
    cluster.replace(2, with_voters(&cluster, &[1, 2, 3])?)?;
    [1, 2].into_iter().try_for_each(|id| cluster.start(id))?;
    let first_line = "There is no leader: 3 of 4 voters can be reached, but voter 2 has no leader, and \
                      does not vote for node 4, which is not in its controller.quorum.voters.";
    doctor.describe_shows(1, &[first_line, "Start any stopped voters, and give all controllers"])
}
