//! Metrics, alarms and readiness.

use std::sync::mpsc;

use crate::app::fleet::wait_for;
use crate::app::{cluster, write};

#[tokio::test]
async fn metrics_show_members_snapshots_and_the_loss_of_a_majority() {
    let mut cluster = cluster(3).await;
    let observer = cluster.join().await.unwrap();
    let written = cluster.node(observer).write("a".to_owned()).await.unwrap().offset;
    let id = cluster.leader().await.unwrap();
    let leader = cluster.node(id);
    let snapshot = leader.snapshot().await.unwrap();
    let metrics = wait_for(&leader, |it| {
        let mut members = it.voters.iter().chain(&it.observers);
        it.is_ready() && it.observers.len() == 1 && members.all(|member| member.lag == Some(0))
    });
    let metrics = metrics.await;
    assert!(metrics.committed > written && metrics.log_end >= metrics.committed);
    assert!(metrics.snapshot.is_some_and(|(end, bytes)| end == snapshot && bytes > 0));
    assert_eq!(metrics.voters[1].address, Some(cluster.address(2)));
    assert_eq!(metrics.observers[0].id, observer);
    let text = metrics.prometheus();
    let syncs = format!("sync_seconds_bucket{{le=\"+Inf\"}} {}", metrics.sync_latency.count());
    for line in ["ready 1", "member_lag_records{node=\"4\",role=\"observer\"} 0", &syncs] {
        assert!(text.contains(&format!("\nquorate_app_{line}\n")), "{line} is not in {text}");
    }

    for other in (1..=3).filter(|other| *other != id) {
        cluster.kill(other).await;
    }
    wait_for(&leader, |it| it.not_ready.as_ref().is_some_and(|why| why.code == "no-leader")).await;
    cluster.kill(id).await;
    assert_eq!(leader.metrics().await.not_ready.unwrap().code, "stopping");
}

#[tokio::test]
async fn metrics_answer_while_the_application_is_blocked() {
    let mut cluster = cluster(1).await;
    let observer = cluster.join().await.unwrap();
    let node = cluster.node(observer);
    write(&node, "a").await;
    wait_for(&node, |metrics| metrics.is_ready()).await;
    // A read that does not end holds up `apply`.
    let ((release, released), (enter, entered)) = (mpsc::channel::<()>(), mpsc::channel());
    let reader = node.clone();
    let reader = std::thread::spawn(move || {
        reader.read_local(|_| (enter.send(()), released.recv())).is_ok()
    });
    entered.recv().unwrap();
    write(&cluster.node(1), "b").await;
    let metrics = wait_for(&node, |it| it.alarms.iter().any(|it| it.code == "stalled-apply")).await;
    assert!(metrics.apply_lag > 0 && !metrics.apply_busy_for.is_zero() && !metrics.is_ready());
    assert!(metrics.prometheus().contains("_alarm{code=\"stalled-apply\",node=\"2\"} 1\n"));
    drop(release);
    assert!(reader.join().unwrap());
    wait_for(&node, |it| it.is_ready() && it.apply_lag == 0 && it.alarms.is_empty()).await;

    write(&node, "no snapshot").await;
    let fails = |it: &quorate_node::app::Alarm| it.code == "snapshots-failing";
    while !node.metrics().await.alarms.iter().any(fails) {
        node.snapshot().await.unwrap_err();
    }
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_new_leader_reports_a_voter_that_never_fetched_from_it() {
    // Only the closed connections may cause an election.
    let mut cluster =
        crate::app::cluster_with(3, |it| it.configure(|it| it.core.fetch_timeout *= 8)).await;
    let dead = cluster.leader().await.unwrap();
    wait_for(&cluster.node(dead), |it| it.failures_tolerated == Some(1)).await;
    cluster.kill(dead).await;
    write(&cluster.node(dead % 3 + 1), "a").await;
    let leader = cluster.node(cluster.leader().await.unwrap());
    let metrics = wait_for(&leader, |it| it.is_ready() && it.silent_voters == [dead]).await;
    let text = metrics.prometheus();
    let down = format!("voter_up{{node=\"{dead}\"}} 0");
    for line in ["failures_tolerated 0", "disk_free_bytes ", &down] {
        assert!(text.contains(&format!("\nquorate_app_{line}")), "{line} is not in {text}");
    }
}
