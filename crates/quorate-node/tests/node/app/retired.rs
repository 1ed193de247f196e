//! Old nodes beside a restored cluster, rehearsals, and several restores of one backup.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use quorate_node::app::{Metrics, StartError};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::app::fleet::{Fleet, wait_for};
use crate::app::{LONG, List, list, write};

/// Returns stopped nodes, and their backup with the command `a`.
async fn backed_up() -> (Fleet, PathBuf) {
    let mut fleet = Fleet::started().await;
    let file = fleet.root.path().join("backup");
    write(fleet.node(1), "a").await;
    fleet.node(1).backup(&file).await.unwrap();
    fleet.stop(&[1, 2, 3]).await;
    (fleet, file)
}

fn reports(metrics: &Metrics, code: &str) -> bool {
    metrics.not_ready.as_ref().is_some_and(|it| it.code == code)
        && metrics.alarms.iter().any(|it| it.code == code)
}

#[tokio::test]
async fn an_old_majority_retires_until_the_recovery_is_abandoned() {
    let (mut fleet, file) = backed_up().await;
    fleet.recovery(1).restore(&file).await.unwrap();
    fleet.start(&[2, 3]).await;
    assert_eq!(write(fleet.node(2), "old").await, 2);
    fleet.start(&[1]).await;
    for id in [2, 3] {
        wait_for(fleet.node(id), |it| reports(it, "retired-voter") && !it.status.is_leader()).await;
    }
    assert_eq!(write(fleet.node(1), "new").await, 2);

    fleet.stop(&[1, 2, 3]).await;
    for id in [2, 3] {
        fleet.start(&[id]).await;
        assert!(reports(&fleet.node(id).metrics().await, "retired-voter"));
        fleet.stop(&[id]).await;
        fs::remove_file(fleet.dir(id).join("__cluster_metadata-0/retired-voter")).unwrap();
    }
    fleet.start(&[2, 3]).await;
    assert_eq!(list(fleet.node(3)).await, ["a", "old"]);
    fleet.stop(&[2, 3]).await;
}

#[tokio::test]
async fn a_rehearsal_at_the_address_of_a_peer_does_not_stop_the_cluster() {
    let (mut fleet, file) = backed_up().await;
    fleet.recovery(4).restore(&file).await.unwrap();
    fleet.start(&[4]).await;
    // Without a leader, each node tries all its peers.
    fleet.start_with(1, fleet.builder(1, &[1, 2, 3]).peers([fleet.address(4)])).await;
    wait_for(fleet.node(1), |it| it.alarms.iter().any(|it| it.code == "retired-voter")).await;
    fleet.start_with(2, fleet.builder(2, &[1, 2, 3]).peers([fleet.address(4)])).await;
    assert_eq!(write(fleet.node(1), "b").await, 2);
    for id in [1, 2, 4] {
        wait_for(fleet.node(id), Metrics::is_ready).await;
    }
    fleet.stop(&[1, 2, 4]).await;
}

/// Returns nodes 1 and 2, which are restored from one backup and stopped.
async fn restored_twice() -> Fleet {
    let (fleet, file) = backed_up().await;
    for id in [1, 2] {
        fleet.recovery(id).restore(&file).await.unwrap();
    }
    fleet
}

#[tokio::test]
async fn of_two_restores_that_start_together_at_most_one_serves() {
    let fleet = restored_twice().await;
    for _ in 0..5 {
        let start = |id| fleet.builder(id, &[1, 2, 3]).start(List::default());
        let results = <[_; 2]>::from(tokio::join!(start(1), start(2)));
        assert!(results.iter().any(Result::is_err), "both restores serve");
        for result in results {
            match result {
                Ok(node) => node.shutdown().await.unwrap(),
                Err(error) => assert!(is_refusal(&error), "{error}"),
            }
        }
    }
}

fn is_refusal(error: &StartError) -> bool {
    matches!(error, StartError::OtherRecovery { .. })
}

async fn assert_refused(fleet: &Fleet, id: i32, voters: &[i32]) {
    let error = fleet.builder(id, voters).start(List::default()).await.unwrap_err();
    assert!(is_refusal(&error), "{error}");
}

#[tokio::test]
async fn a_second_restore_does_not_start_and_cannot_stop_the_one_with_commands() {
    let mut fleet = restored_twice().await;
    fleet.start(&[2]).await;
    assert_refused(&fleet, 1, &[1, 2, 3]).await;
    // A read binds the cluster to neither restore.
    assert_eq!(list(fleet.node(2)).await, ["a"]);
    fleet.stop(&[2]).await;
    fleet.start(&[1]).await;
    assert_refused(&fleet, 2, &[1, 2, 3]).await;
    assert_eq!(write(fleet.node(1), "b").await, 2);

    // The stray restore starts while the used one restarts, before and after a snapshot.
    for _ in 0..2 {
        fleet.stop(&[1]).await;
        fleet.start(&[2, 1]).await;
        assert_eq!(list(fleet.node(1)).await, ["a", "b"]);
        for id in [1, 2] {
            wait_for(fleet.node(id), |metrics| reports(metrics, "two-histories")).await;
        }
        fleet.node(1).snapshot().await.unwrap();
        fleet.stop(&[2]).await;
        assert_refused(&fleet, 2, &[1, 2, 3]).await;
    }

    // Any voter of the other recovery is enough, even without a leader.
    fleet.wipe(&[3]).await;
    fleet.start(&[3]).await;
    fleet.wait_for_voters(&[1, 3]).await;
    fleet.stop(&[1]).await;
    assert_refused(&fleet, 2, &[2, 3]).await;
    fleet.stop(&[3]).await;
}

#[tokio::test]
async fn a_restore_that_finds_another_only_once_it_listens_takes_no_forwarded_write() {
    let mut fleet = restored_twice().await;
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    fleet.start_with(4, fleet.builder(4, &[1]).timeout(Duration::from_secs(2))).await;
    wait_for(fleet.node(4), Metrics::is_ready).await;
    fleet.stop(&[1]).await;
    fleet.start_with(2, fleet.builder(2, &[2])).await;

    // Node 2 is unreachable at the first request, and responds to the second after the write.
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = fleet.builder(1, &[1]).peers([proxy.local_addr().unwrap().to_string()]);
    let builder = builder.configure(|config| config.core.request_timeout = LONG);
    let start = tokio::spawn(builder.start(List::default()));
    drop(proxy.accept().await.unwrap());
    wait_for(fleet.node(4), Metrics::is_ready).await;
    let written = fleet.node(4).write("forwarded".to_owned()).await;
    assert!(written.is_err(), "{written:?}");
    let rival = fleet.address(2);
    let forwarder = tokio::spawn(async move {
        while let Ok((mut client, _)) = proxy.accept().await {
            let mut server = TcpStream::connect(&rival).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    let error = start.await.unwrap().unwrap_err();
    assert!(is_refusal(&error), "{error}");
    forwarder.abort();

    fleet.stop(&[2, 4]).await;
    fleet.start_with(1, fleet.builder(1, &[1])).await;
    assert_eq!(list(fleet.node(1)).await, ["a"]);
    fleet.stop(&[1]).await;
}

#[tokio::test]
async fn a_restore_whose_writes_are_only_in_a_snapshot_starts_beside_a_stray_one() {
    let mut fleet = restored_twice().await;
    let small_segments = |fleet: &Fleet| fleet.builder(1, &[1]).snapshot_bytes(1 << 16);
    fleet.start_with(1, small_segments(&fleet)).await;
    let last = fleet.node(1).write("b".repeat(20_000)).await.unwrap().offset;
    fleet.stop(&[1]).await;
    // The record of the next election begins a new segment.
    fleet.start_with(1, small_segments(&fleet)).await;
    list(fleet.node(1)).await;
    fleet.node(1).snapshot().await.unwrap();
    fleet.stop(&[1]).await;
    // Retention would need minutes to delete the recovery's snapshot and the write's segment.
    for entry in fleet.dir(1).join(quorate_storage::LOG_DIR).read_dir().unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        let offset = name.get(..20).and_then(|digits| digits.parse::<i64>().ok());
        if offset.is_some_and(|offset| offset <= last.0) {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    fleet.start(&[2, 1]).await;
    assert!(fleet.node(1).metrics().await.log_start > last);
    assert_eq!(write(fleet.node(1), "c").await, 3);
    fleet.stop(&[1, 2]).await;
}

#[tokio::test]
async fn a_restore_starts_beside_a_silent_peer_and_beside_its_own_observer() {
    let (mut fleet, file) = backed_up().await;
    fleet.wipe(&[2, 3]).await;
    fleet.recovery(1).restore(&file).await.unwrap();
    // It accepts connections, and never responds.
    let _silent = std::net::TcpListener::bind(fleet.address(2)).unwrap();
    for _ in 0..2 {
        fleet.stop(&[1]).await;
        let builder = fleet.builder(1, &[1, 2, 3]).peers([fleet.address(4)]).configure(|config| {
            config.core.request_timeout = Duration::from_millis(300);
        });
        fleet.start_with(1, builder).await;
        fleet.stop(&[4]).await;
        fleet.start_with(4, fleet.builder(4, &[1])).await;
        assert_eq!(list(fleet.node(4)).await, ["a"]);
    }
    assert_eq!(write(fleet.node(1), "b").await, 2);
    fleet.stop(&[1, 4]).await;
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn several_used_restores_are_not_ready_and_a_later_recovery_retires_the_one_that_is_kept() {
    let (mut fleet, file) = backed_up().await;
    for id in 1..=3 {
        fleet.recovery(id).restore(&file).await.unwrap();
        fleet.start(&[id]).await;
        write(fleet.node(id), "b").await;
        fleet.stop(&[id]).await;
    }
    fleet.start(&[1, 2, 3]).await;
    for id in 1..=3 {
        wait_for(fleet.node(id), |it| reports(it, "two-histories")).await;
    }
    fleet.wipe(&[2, 3]).await;
    fleet.start(&[2, 3]).await;
    fleet.wait_for_voters(&[1, 2, 3]).await;

    fleet.stop(&[1, 2, 3]).await;
    fleet.recovery(1).recover().await.unwrap();
    fleet.start(&[2, 3]).await;
    write(fleet.node(2), "old").await;
    fleet.start(&[1]).await;
    for id in [2, 3] {
        wait_for(fleet.node(id), |it| reports(it, "retired-voter") && !it.status.is_leader()).await;
    }
    wait_for(fleet.node(1), Metrics::is_ready).await;
    fleet.stop(&[1, 2, 3]).await;
}
