//! Formatting, starting, voter changes, failures and the size of the log.

use std::fs;
use std::path::Path;

use quorate_node::app::{
    self, FormatError, ReadError, Replicated, StartError, Stopped, WriteError,
};
use quorate_node::raw::NotTaken;

use crate::app::{List, cluster, cluster_with, eventually, list, write};

#[tokio::test]
async fn a_directory_is_formatted_once_and_dropping_the_node_releases_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("new/node");
    let builder = || Replicated::builder(&dir).listen("127.0.0.1:0");
    assert!(matches!(builder().start(List::default()).await, Err(StartError::NotFormatted(_))));
    let format = || app::format(&dir, "one", 7);
    assert!(matches!(format().standalone("no port"), Err(FormatError::Address(_))));
    assert!(matches!(format().voters([(1, "a:1")]), Err(FormatError::Invalid(_))));
    assert!(matches!(format().voters([(7, "a:1"), (7, "b:1")]), Err(FormatError::Invalid(_))));
    assert!(!dir.exists());
    format().standalone("127.0.0.1:1").unwrap();
    assert!(matches!(format().joining(), Err(FormatError::AlreadyFormatted { node: 7, .. })));

    let node = builder().start(List::default()).await.unwrap();
    write(&node, "a").await;
    assert!(matches!(builder().start(List::default()).await, Err(StartError::Open(_))));
    let mut status = node.watch();
    drop(node);
    status.wait_for(|status| matches!(status.stopped, Some(Stopped::ShutDown))).await.unwrap();

    let node = builder().start(List::default()).await.unwrap();
    assert_eq!(list(&node).await, ["a"]);
    node.shutdown().await.unwrap();
    fs::remove_file(dir.join("meta.properties")).unwrap();
    assert!(matches!(format().joining(), Err(FormatError::NotEmpty(_))));
}

#[tokio::test]
async fn a_joining_node_needs_an_address_and_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    app::format(dir.path(), "one", 2).joining().unwrap();
    for (listen, setting) in [("0.0.0.0:9093", "`advertise`"), ("127.0.0.1:9093", "`peers`")] {
        let started = Replicated::builder(dir.path()).listen(listen).start(List::default()).await;
        assert!(started.unwrap_err().to_string().contains(setting));
    }
}

#[tokio::test]
async fn a_failure_of_the_application_stops_the_node_with_its_message() {
    for (command, message) in [("fail", "the disk is full"), ("panic", "a bug in panic")] {
        let cluster = cluster(1).await;
        let node = cluster.node(1);
        assert_eq!(node.write(command.to_owned()).await, Err(WriteError::Unknown));
        assert_eq!(node.read_local(|_| ()), Err(ReadError::Stopped));
        let stopped = node.stopped().await;
        assert!(matches!(&stopped, Stopped::App(text) if text.contains(message)), "{stopped}");
        assert!(node.shutdown().await.is_err());
    }
}

#[tokio::test]
async fn a_failed_load_stops_the_node_and_a_failed_snapshot_does_not() {
    let mut cluster = cluster(1).await;
    let node = cluster.node(1);
    write(&node, "no load").await;
    node.snapshot().await.unwrap();
    write(&node, "no snapshot").await;
    assert!(matches!(node.snapshot().await, Err(NotTaken::Failed(it)) if it == "no snapshot"));
    eventually(|| node.status().snapshot_error.as_deref() == Some("no snapshot")).await;
    assert!(crate::app::alarms(&node).await.contains("snapshots-failing: node 1 cannot write"));
    assert_eq!(write(&node, "still running").await, 3);
    cluster.restart(1).await.unwrap();
    assert!(cluster.node(1).stopped().await.to_string().contains("cannot restore"));
}

#[tokio::test]
async fn a_new_voter_starts_from_a_snapshot_and_an_unsafe_removal_is_refused() {
    let mut cluster = cluster_with(2, |builder| builder.snapshot_bytes(1)).await;
    let first_segment = |id| cluster.dir(id).join(format!("__cluster_metadata-0/{:020}.log", 0));
    let mut written = 0;
    while cluster.ids().any(|id| first_segment(id).exists()) {
        written = write(&cluster.node(1), &"x".repeat(20_000)).await;
        assert!(written < 2000, "the log is never cleaned");
    }
    let third = cluster.join().await.unwrap();
    cluster.node(third).add_voter(third, cluster.address(third)).await.unwrap();
    assert_eq!(list(&cluster.node(third)).await.len() as u64, written);

    cluster.kill(1).await;
    let node = cluster.node(2);
    write(&node, "two of three").await;
    let error = node.remove_voter(third).await.unwrap_err();
    assert!(
        matches!(error, quorate_node::app::VoterError::Change(it) if it.kind() == quorate_admin::ErrorKind::Unsafe)
    );
    node.remove_voter(1).await.unwrap();
    node.watch().wait_for(|status| status.voters == [2, 3]).await.unwrap();
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn the_default_settings_keep_the_log_small() {
    let cluster = cluster(1).await;
    let (node, command) = (cluster.node(1), "x".repeat(4 << 20));
    for _ in 0..40 {
        write(&node, &command).await;
    }
    eventually(|| size(&cluster.dir(1)) < 90 << 20).await;
}

fn size(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |metadata| metadata.len()),
    }
}
