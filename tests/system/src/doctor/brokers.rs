//! Brokers that are demoted, fenced or rejected, and the faults of their topics.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_metadata::SUSPENDED_LIMIT;
use quorate_testkit::client::{Client, is_retriable};
use quorate_testkit::{FakeBroker, TIMEOUT, Task, free_port, stdout_of, wait_for};
use quorate_wire::Uuid;
use quorate_wire::message::{BrokerRegistrationRequest, FetchRequest};

use super::quorum::start;
use crate::brokers::requests::{configure_topic, create_topic, delete_topic};
use crate::case::Stage;
use crate::mortal_broker::MortalBroker;

pub(super) fn early_fencings(stage: &Stage) -> Result<()> {
    // The early fencings are known only to one leader, and false only within the session.
    // Closed connections count only with a silence timeout.
    let timeouts = "broker.session.timeout.ms=600000\nquorate.broker.silence.timeout.ms=300000";
    let cluster = start(stage.voters(1).properties(timeouts))?;
    let mut doctor = stage.doctor(&cluster);
    let broker = |id| MortalBroker::start(&cluster, id);
    let [mut flaky, mut second, mut third] = [broker(11)?, broker(12)?, broker(13)?];
    second.listen()?;
    third.listen()?;
    stdout_of(&mut cluster.broker_command(&["demote", "12"]))?;
    let facts = ["Info: broker 12 is demoted", "cannot probe these brokers: 11.", "No problems"];
    doctor.names(&[], &facts)?;

    flaky.vanish()?;
    doctor.names(&[], &["Info: broker 11 was fenced early", "(evidence: disconnected)\n"])?;
    flaky.listen()?;
    flaky.resume()?;
    wait_for("a probe of broker 11", TIMEOUT, || {
        let report = doctor.names(&[], &["(evidence: disconnected), but was alive"])?;
        Ok((report["brokers"][0]["probed"] == true).then_some(()))
    })?;

    // The backoff after weak evidence does not hold back a proof.
    flaky.vanish()?;
    doctor.names(&[], &["(evidence: refused)\n"])?;
    flaky.resume()?;
    let texts = ["has had 2 such false alarms", "Check the proxies and firewalls"];
    let report = doctor.names(&[("false-fencing", 11)], &texts)?;
    let fencing = &report["brokers"][0]["earlyFencing"];
    ensure!(fencing["falseAlarm"] == true && fencing["backoffMs"] != 0, "{report}");
    let list = stdout_of(&mut cluster.broker_command(&["list"]))?;
    ensure!(list.contains("  refused, ") && list.contains(" ago, false alarm  "), "{list}");
    print!("{list}");
    Ok(())
}

pub(super) fn faults(stage: &Stage) -> Result<()> {
    let cluster = start(stage.voters(1).properties("broker.session.timeout.ms=600000"))?;
    let mut doctor = stage.doctor(&cluster);
    let broker = |id| MortalBroker::start(&cluster, id);
    // A controller fences early only while most brokers are within reach.
    let _steady = [broker(9)?, broker(10)?, broker(11)?];
    let [mut failing, mut retired] = [broker(12)?, broker(13)?];
    let mut restarting =
        FakeBroker::register(Client::new(&cluster), 14, ("127.0.0.1", free_port()?), None, -1)?;
    restarting.join()?;
    // Only a refused probe fences a partition's last replica early.
    failing.listen()?;
    retired.listen()?;
    create_topic(&cluster, "orders", 1, &[11, 14])?;
    create_topic(&cluster, "solo", 4, &[12])?;

    doctor.names(&[], &["cannot probe these brokers: 9, 10, 11, 14."])?;

    // With transactions, an unreplicated topic is worth a note, but is no problem.
    create_topic(&cluster, "__transaction_state", 1, &[9, 10])?;
    doctor.names(&[], &["Info: broker 12 has the last in-sync replica of 4", "No problems"])?;
    delete_topic(&cluster, "__transaction_state")?;

    // None of this is a fault.
    restarting.leave(true)?;
    retired.vanish()?;
    let foreign = FetchRequest { cluster_id: Some("other\n".to_owned()), ..Default::default() };
    Client::new(&cluster).call(&foreign, |_| false)?;
    let facts = ["14 is fenced after an orderly shutdown", "13 is fenced, without replicas"];
    doctor.names(&[], &facts)?;

    failing.vanish()?;
    let texts = ["4 of 5 (solo-0, solo-1, solo-2, ...)", "their data, first 12", "12 is fenced"];
    doctor.names(&[("offline-partitions", -1), ("fenced-broker", 12)], &texts)?;
    doctor.describe_shows(0, &texts)?;
    let report = doctor.describe()?;
    let kinds = [&report["findings"][0]["kind"], &report["clusterWarnings"][0]["kind"]];
    ensure!(kinds == ["offline-partitions", "fenced-broker"], "{report}");
    failing.resume()?;

    configure_topic(&cluster, "orders", &[("retention.ms", SUSPENDED_LIMIT)])?;
    doctor.names(&[("suspended-retention", -1)], &["1 (orders)", "quorate recover cleanup"])?;
    configure_topic(&cluster, "orders", &[("retention.ms", "1000")])?;
    let report = doctor.names(&[], &["Waiting for replicas"])?;
    ensure!(report["underReplicatedPartitions"] == 1, "{report}");

    let mut stranger = Client::new(&cluster);
    stranger.id = "raft-client-20".to_owned();
    stranger.call(&foreign, |_| false)?;
    let register = |broker_id| {
        let mut client = Client::new(&cluster);
        let request = BrokerRegistrationRequest {
            broker_id,
            cluster_id: cluster.cluster_id().to_owned(),
            log_dirs: vec![Uuid([21; 16])],
            features: super::registrations::features("metadata.version", 7),
            ..Default::default()
        };
        Task::repeat(Duration::from_millis(300), move || {
            client.call(&request, |it| is_retriable(it.error_code)).map(drop)
        })
    };
    let _retries = [register(11), register(21)];
    let texts = [
        "11 is registered by another running process",
        "20 has another cluster id",
        "got other\\n)",
        "21 does not support the cluster's feature levels",
    ];
    let rejected = [11, 20, 21].map(|id| ("rejected-broker", id));
    doctor.names(&rejected, &texts)?;

    // The time for the restart of broker 14 is not over.
    create_topic(&cluster, "three", 1, &[11, 13, 14])?;
    let expected = [&rejected[..], &[("fenced-broker", 13), ("single-copy", -1)]].concat();
    doctor.names(&expected, &["only one of three or more replicas in sync: 1 (three-0)"]).map(drop)
}
