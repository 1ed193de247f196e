//! Checks at startup, and the lifetime of the leader token.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_node::raw::{Directory, Node, NodeConfig, Outcome, StopReason, random_directory_id};
use quorate_storage::{Options, RealFs};
use quorate_testkit::local::{Behavior, LISTENER, LocalCluster, Recorder, Step, run, until};

fn refusal(change: impl FnOnce(&mut NodeConfig)) -> String {
    let cluster = LocalCluster::<Recorder>::new(1);
    let open = || {
        let dir = cluster.path(1).to_owned();
        Directory::open(RealFs, Options { dir, node: NodeId(1), limits: Default::default() })
    };
    let directory = open().unwrap();
    let mut config = NodeConfig::new(directory.id(), 1, LISTENER, "127.0.0.1", cluster.port(1));
    config.core.bootstrap_servers = vec![cluster.endpoint(1)];
    change(&mut config);
    let error = Node::start(directory, config, Recorder::default()).unwrap_err();
    open().expect("the directory was released");
    error.to_string()
}

#[test]
fn a_directory_id_that_differs_from_the_disk_is_refused() {
    let other = random_directory_id().unwrap();
    let error = refusal(|config| config.core.directory = other);
    assert!(error.contains("directory.id") && error.contains(&other.to_string()), "{error}");
}

#[test]
fn a_batch_limit_that_followers_would_reject_is_refused() {
    let error = refusal(|config| config.core.max_batch_bytes += 1);
    assert!(error.contains("max_batch_bytes is 8388609"), "{error}");
}

#[test]
fn the_token_is_withdrawn_while_the_state_machine_is_stuck() {
    run(async {
        let cluster = LocalCluster::<Recorder>::new(1).started();
        cluster.machine(1).set(Step::Apply, Behavior::Stall);
        let (_, token) = cluster.settled().await;
        let handle = cluster.node(1).handle();
        assert!(matches!(handle.append(&token, vec!["a".into()]).await, Outcome::Committed { .. }));
        handle.resign(&token).await;
        assert!(matches!(handle.append(&token, vec!["b".into()]).await, Outcome::NotAppended(_)));
        assert_eq!(handle.leadership().borrow().token, None);
        cluster.machine(1).set(Step::Apply, Behavior::Run);
        assert!(cluster.settled().await.1.epoch() > token.epoch());
    });
}

#[test]
fn the_token_is_withdrawn_after_a_shutdown_or_a_panic() {
    run(async {
        let mut cluster = LocalCluster::<Recorder>::new(1).started();
        cluster.settled().await;
        let node = cluster.take(1);
        node.shutdown().await;
        assert_eq!(node.handle().leadership().borrow().token, None);
        assert!(!node.shutdown_timed_out());

        cluster.start(1);
        let (_, token) = cluster.settled().await;
        let node = cluster.node(1);
        cluster.machine(1).set(Step::Apply, Behavior::Panic);
        node.handle().append(&token, vec!["a".into()]).await;
        until(|| node.handle().leadership().borrow().token.is_none()).await;
        assert!(matches!(node.stopped().await, StopReason::Died));
    });
}

#[test]
fn a_hand_over_that_times_out_is_reported() {
    run(async {
        let cluster = LocalCluster::<Recorder>::new(2).configure(|config| {
            config.core.campaigns = config.core.node.0 == 1;
            config.core.shutdown_timeout = Duration::from_millis(100);
        });
        let cluster = cluster.started();
        cluster.settled().await;
        assert!(matches!(cluster.node(1).shutdown().await, StopReason::ShutDown));
        assert!(cluster.node(1).shutdown_timed_out());
    });
}
