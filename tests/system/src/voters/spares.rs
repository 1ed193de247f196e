//! `cargo xtask voters spares`: a pool of three voters and two spares, to which nobody sends a change.

use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{
    Description, End, NodeSpec, ProcessCluster, TIMEOUT, logs, matching_lines, run, wait_for,
};

use crate::case::{Case, Stage};

/// The audit line of an automatic addition.
const ADDING: &str = "adding a voter automatically";

pub(super) fn cases(is_quick: bool) -> Vec<Case> {
    let mut cases = vec![
        Case::new("voters::spares::kills", kills),
        Case::new("voters::spares::addresses", addresses),
    ];
    if !is_quick {
        cases.push(Case::new("voters::spares::restarts", restarts));
        cases.push(Case::new("voters::spares::zones", zones));
    }
    cases
}

/// Returns the properties of a pool of all controllers.
pub(crate) fn pool(cluster: &ProcessCluster, delay_ms: u32) -> String {
    let nodes = cluster.controllers().map(|node| format!("{}@{}", node.id, node.endpoint()));
    let nodes = Vec::from_iter(nodes).join(",");
    format!(
        "quorate.voters.pool={nodes}\nquorate.voters.count=3\n\
         quorate.voters.replace.after.ms={delay_ms}\n"
    )
}

/// Starts voters 1 to 3 and spares 4 and 5 under load, and waits until the spares are fit.
pub(crate) fn start(stage: &Stage, delay_ms: u32, properties: &str) -> Result<ProcessCluster> {
    let spec = NodeSpec::quorate().args(&["--workload", "inflight=4,size=100,rate=50"]);
    let mut cluster =
        stage.builder().controllers(vec![spec.clone(); 5]).initial_voters(3).format()?;
    let spec = spec.properties(&pool(&cluster, delay_ms)).properties(properties);
    (1..=5).try_for_each(|id| cluster.replace(id, spec.clone()))?;
    cluster.start_controllers()?;
    wait_for_fit_spares(&mut cluster, 2)?;
    Ok(cluster)
}

/// Waits until the output of a command satisfies a condition, whatever its exit code.
pub(crate) fn wait_for_output(mut command: Command, holds: impl Fn(&str) -> bool) -> Result<()> {
    let mut text = String::new();
    let waited = wait_for(&format!("the output of {command:?}"), TIMEOUT, || {
        text = String::from_utf8(run(&mut command, TIMEOUT)?.stdout)?;
        Ok(holds(&text).then_some(()))
    });
    waited.map_err(|error| error.context(text))
}

fn wait_for_fit_spares(cluster: &mut ProcessCluster, count: usize) -> Result<()> {
    cluster.wait_for_leader(0)?;
    let is_fit = |line: &&str| line.starts_with("Spare:") && line.ends_with(" is fit");
    let describe = cluster.quorum_command(&["describe"]);
    wait_for_output(describe, |text| text.lines().filter(is_fit).count() == count)
}

/// Waits until the quorum satisfies a condition, and then commits a further record.
pub(crate) fn wait_until(
    cluster: &mut ProcessCluster,
    what: &str,
    holds: impl Fn(&Description) -> bool,
) -> Result<Description> {
    let first = wait_for(what, TIMEOUT, || Ok(cluster.describe()?.filter(&holds)))?;
    let end = first.log_ends.iter().copied().max();
    wait_for(&format!("a commit with {what}"), TIMEOUT, || {
        Ok(cluster.describe()?.filter(|now| holds(now) && Some(now.high_watermark) > end))
    })
}

fn additions(cluster: &ProcessCluster) -> Result<usize> {
    let is_addition = |line: &str| line.contains("quorate_audit") && line.contains(ADDING);
    cluster.controllers().map(|node| Ok(matching_lines(&node.log(), is_addition)?.len())).sum()
}

/// Kills the three first voters in turn, the leader first. Returns them in that order.
pub(crate) fn kill_first_voters(
    stage: &Stage,
    cluster: &mut ProcessCluster,
    mut after_each: impl FnMut() -> Result<()>,
) -> Result<Vec<i32>> {
    let Description { leader, mut voters, .. } = cluster.wait_for_voters()?;
    voters.sort_by_key(|id| *id != leader);
    for (turn, id) in voters.iter().enumerate() {
        stage.step(&format!("kill voter {id}"), || {
            cluster.end(*id, End::Kill)?;
            // No spare is left for the third.
            let now = wait_until(cluster, "three voters", |now| {
                now.voters.len() == 3 && now.voters.contains(id) == (turn == 2)
            })?;
            after_each()?;
            Ok(format!("voters {:?}", now.voters))
        })?;
    }
    ensure!(additions(cluster)? >= 2, "the audit log lacks an addition");
    Ok(voters)
}

fn kills(stage: &Stage) -> Result<String> {
    let cluster = &mut start(stage, 1500, "controller.quorum.fetch.timeout.ms=1000")?;
    let killed = kill_first_voters(stage, cluster, || Ok(()))?;
    stage.step("doctor reports the empty pool", || {
        let mut doctor = Command::new(&stage.binary);
        doctor.args(["doctor", "--json", "--timeout=0", "--bootstrap-controller"]);
        doctor.arg(cluster.bootstrap());
        let kinds = ["missing-pool-member", "no-fit-spare"];
        wait_for_output(doctor, |text| kinds.iter().all(|kind| text.contains(kind)))?;
        Ok(String::new())
    })?;
    stage.step("a replaced voter returns, and replaces the third", || {
        cluster.start(killed[0])?;
        let now = wait_until(cluster, "three live voters", |now| {
            now.voters.len() == 3 && !now.voters.contains(&killed[2])
        })?;
        Ok(format!("voters {:?}", now.voters))
    })?;
    finish(cluster)
}

fn addresses(stage: &Stage) -> Result<String> {
    let timeout = "controller.quorum.fetch.timeout.ms=1000";
    let cluster = &mut start(stage, 4000, timeout)?;
    let advertise = |cluster: &mut ProcessCluster, id, address: &str| {
        let spec = NodeSpec::quorate().properties(&pool(cluster, 4000)).properties(timeout);
        cluster.end(id, End::Terminate)?;
        cluster.replace(
            id,
            spec.properties(&format!("advertised.listeners=CONTROLLER://{address}")),
        )?;
        cluster.start(id)
    };
    let copied = cluster.node(1)?.endpoint();
    stage.step("a spare is fit under another name, but not with a copied address", || {
        advertise(cluster, 4, &copied)?;
        advertise(cluster, 5, &format!("localhost:{}", cluster.port(5)?))?;
        let texts =
            ["4 has not been reached at its advertised", "wrong-address: spare 4", "5 is fit"];
        let describe = cluster.quorum_command(&["describe"]);
        wait_for_output(describe, |out| texts.iter().all(|text| out.contains(text)))?;
        Ok(String::new())
    })?;
    stage.step("a leader with a copied address hands over", || {
        // No spare may replace the voter while it restarts.
        cluster.end(5, End::Kill)?;
        advertise(cluster, 3, &copied)?;
        let log = cluster.node(3)?.log();
        wait_for("node 3 to lead and resign", TIMEOUT, || {
            if !matching_lines(&log, |line| line.contains("address is untested"))?.is_empty() {
                return Ok(Some(()));
            }
            run(&mut cluster.quorum_command(&["transfer", "--to=3", "--timeout=2"]), TIMEOUT)?;
            Ok(None)
        })?;
        wait_until(cluster, "another leader", |now| now.leader != 3)?;
        let recorded = cluster.node(3)?.endpoint();
        wait_for_output(cluster.quorum_command(&["describe"]), |out| {
            out.lines().any(|line| line.starts_with("CurrentVoters") && line.contains(&recorded))
        })?;
        Ok(String::new())
    })?;
    finish(cluster)
}

fn restarts(stage: &Stage) -> Result<String> {
    const DELAY_MS: u32 = 16_000;
    let cluster = &mut start(stage, DELAY_MS, "")?;
    stage.step("20 rolling restarts", || {
        for id in (0..20).flat_map(|_| 1..=5) {
            // Without a fit spare, there would be nothing to resist.
            if id == 1 {
                wait_for_fit_spares(cluster, 2)?;
            }
            cluster.end(id, End::Terminate)?;
            cluster.start(id)?;
            logs::compare_committed(cluster)?;
            cluster.wait_for_clean_start()?;
        }
        Ok(String::new())
    })?;
    stage.step("5 power cycles, each longer than the delay", || {
        for late in [1, 2, 3, 1, 2] {
            cluster.kill_all();
            std::thread::sleep(std::time::Duration::from_millis(DELAY_MS.into()));
            (1..=5).filter(|id| *id != late).try_for_each(|id| cluster.start(id))?;
            wait_for_fit_spares(cluster, 2)?;
            cluster.start(late)?;
            logs::compare_committed(cluster)?;
        }
        Ok(String::new())
    })?;
    let (voters, added) = (cluster.wait_for_voters()?.voters, additions(cluster)?);
    ensure!(voters == [1, 2, 3] && added == 0, "{added} additions led to the voters {voters:?}");
    finish(cluster)
}

fn zones(stage: &Stage) -> Result<String> {
    let zones = "quorate.voters.zones=1:a,2:b,3:c,4:a,5:b\nquorate.voters.leader.zone=c";
    let cluster = &mut start(stage, 4000, zones)?;
    let is_spread = |now: &Description| {
        let mut zones = Vec::from_iter(now.voters.iter().map(|id| id % 3));
        zones.sort_unstable();
        zones == [0, 1, 2] && now.leader == 3
    };
    wait_until(cluster, "a leader in zone c", is_spread)?;
    for (zone, nodes) in [("c", &[3][..]), ("a", &[1, 4])] {
        stage.step(&format!("zone {zone} fails and returns"), || {
            nodes.iter().try_for_each(|id| cluster.end(*id, End::Kill))?;
            let without = wait_until(cluster, "voters in the other zones", |now| {
                now.voters.len() == 3 && !nodes.iter().any(|id| now.voters.contains(id))
            })?;
            cluster.start_controllers()?;
            let with = wait_until(cluster, "a voter in each zone, led from zone c", is_spread)?;
            Ok(format!("voters {:?}, then {:?}", without.voters, with.voters))
        })?;
    }
    finish(cluster)
}

/// Checks that the logs agree, and that one of them has every acknowledged record.
fn finish(cluster: &mut ProcessCluster) -> Result<String> {
    logs::compare_committed(cluster)?;
    let running = cluster.running();
    cluster.kill_all();
    let outputs = Vec::from_iter(cluster.controllers().map(|node| node.log()));
    for id in running {
        let log_dir = cluster.node(id)?.log_dir();
        if let (count, None) = logs::check_acknowledged_to_end(&outputs, &log_dir)? {
            return Ok(format!("{} additions, {count} records, none lost", additions(cluster)?));
        }
    }
    anyhow::bail!("no log has every acknowledged record")
}
