//! `cargo xtask interop spares`: automatic voter changes with a broker, and with a Java voter.

use anyhow::Result;
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, Signal, TIMEOUT, logs, wait_for};

use super::{BROKER_VERSIONS, audit};
use crate::brokers::KafkaCluster;
use crate::case::{Case, LONG_ELECTION_TIMEOUT, Stage};
use crate::voters::spares::{kill_first_voters, pool, start, wait_for_output, wait_until};
use crate::voters::transfer;

const JAVA: i32 = 3;
const SPARE: i32 = 4;

pub(super) fn cases() -> Vec<Case> {
    vec![
        Case::with_kafka("interop::spares::broker", BROKER_VERSIONS[0], broker),
        Case::with_kafka("interop::spares::java-leader", BROKER_VERSIONS[0], java_leader),
    ]
}

fn broker(stage: &Stage, release: &Release) -> Result<String> {
    let cluster = &mut KafkaCluster::new(release, start(stage, 10_000, "")?);
    cluster.launch_brokers(&[11], &NodeSpec::broker(release, 1))?;
    let mut clients = cluster.start_clients("start-messages")?;
    kill_first_voters(stage, cluster, || clients.wait_for_traffic())?;
    // A broker that has lost the quorum is fenced after its session of nine seconds.
    std::thread::sleep(std::time::Duration::from_secs(12));
    let verified = clients.verify_messages()?;
    cluster.check_fencings()?;
    cluster.nodes().try_for_each(audit::check_faults)?;
    Ok(format!("{verified}; the broker was never fenced"))
}

fn java_leader(stage: &Stage, release: &Release) -> Result<String> {
    let (ours, java) = (NodeSpec::quorate(), NodeSpec::java(release).properties(SMALL_JVM));
    let specs = [ours.clone(), ours.clone(), java.clone(), ours.clone()];
    let cluster = &mut stage.builder().controllers(specs).initial_voters(3).format()?;
    // With this timeout, a leader outlasts the pause of the Java voter.
    let ours = ours.properties("controller.quorum.fetch.timeout.ms=8000");
    let [eager, idle] = [20_000, 3_600_000].map(|ms| ours.clone().properties(&pool(cluster, ms)));
    [1, 2, SPARE].into_iter().try_for_each(|id| cluster.replace(id, eager.clone()))?;
    cluster.end_empty_wait(&[1, 2])?;
    [1, 2].into_iter().try_for_each(|id| cluster.start(id))?;
    cluster.wait_for_leader(0)?;
    cluster.start(JAVA)?;
    let leader = cluster.wait_for_voters()?.leader;
    anyhow::ensure!(leader != JAVA, "the Java voter deposed a healthy leader");
    let (dead, live) = (3 - leader, [leader, SPARE]);

    stage.step("the leader dies between the addition and the removal", || {
        cluster.end(dead, End::Kill)?;
        wait_for_output(cluster.quorum_command(&["describe"]), |it| it.contains("for too long"))?;
        cluster.start(SPARE)?;
        wait_for_output(cluster.quorum_command(&["describe"]), |it| it.contains("just caught up"))?;
        // The addition cannot commit without this voter.
        cluster.process(JAVA)?.signal(Signal::STOP)?;
        let mut probe = cluster.probe(leader)?;
        wait_for("the spare to have its addition", TIMEOUT, || {
            let now = probe.describe()?;
            Ok(now.filter(|it| it.log_ends.get(3) == it.log_ends.iter().max()))
        })?;
        for id in live {
            cluster.end(id, End::Kill)?;
            cluster.replace(id, idle.clone().properties(LONG_ELECTION_TIMEOUT))?;
            cluster.start(id)?;
        }
        cluster.process(JAVA)?.signal(Signal::CONT).map(|()| String::new())
    })?;
    stage.step("Java leads the four voters", || {
        if wait_until(cluster, "four voters", |now| now.voters.len() == 4)?.leader != JAVA {
            transfer::to_voter(cluster, JAVA)?;
        }
        wait_until(cluster, "a Java leader", |now| now.leader == JAVA && now.voters.len() == 4)?;
        Ok(String::new())
    })?;
    stage.step("the next Quorate leader finishes the swap", || {
        cluster.kill_all();
        live.into_iter().try_for_each(|id| cluster.replace(id, eager.clone()))?;
        live.into_iter().chain([JAVA]).try_for_each(|id| cluster.start(id))?;
        wait_for("a Quorate leader", TIMEOUT, || {
            if cluster.wait_for_leader(0)?.leader != JAVA {
                return Ok(Some(()));
            }
            cluster.end(JAVA, End::Terminate)?;
            cluster.start(JAVA).map(|()| None)
        })?;
        wait_until(cluster, "three voters", |now| now.voters == [leader, JAVA, SPARE])?;
        cluster.start(dead)?;
        Ok(format!("{} equal bytes", logs::compare_committed(cluster)?.bytes))
    })?;
    stage.step("Kafka runs on the directories, with the same properties", || {
        cluster.end(JAVA, End::Terminate)?;
        cluster.end_all()?;
        let java = java.properties(&pool(cluster, 12_000));
        for id in [1, 2, SPARE] {
            cluster.replace(id, java.clone())?;
            cluster.start(id)?;
        }
        wait_until(cluster, "a Java quorum", |now| now.voters == [leader, JAVA, SPARE])?;
        Ok(format!("{} equal bytes", logs::compare_committed(cluster)?.bytes))
    })?;
    cluster.nodes().try_for_each(audit::check_faults)?;
    Ok("Java led a half-finished swap, and ran on the directories afterwards".to_owned())
}
