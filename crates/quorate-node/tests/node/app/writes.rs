//! Writes, forwarding and sessions.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_node::app::{
    App, Codec, Context, Result, SessionId, Snapshot, SnapshotReader, WriteError,
};
use quorate_node::raw::service::{Authorizer, RequestContext};
use quorate_node::raw::{ApiKey, ErrorCode};
use quorate_node::testing::Cluster;
use tokio::task::JoinSet;

use crate::app::{cluster, cluster_with, list, write};

#[tokio::test]
async fn writes_on_all_nodes_survive_leader_changes_and_are_applied_once() {
    let mut cluster = cluster(3).await;
    let observer = cluster.join().await.unwrap();
    let (stop, stopping) = tokio::sync::watch::channel(false);
    let mut clients = JoinSet::new();
    for client in 0..16 {
        let (node, stopping) = (cluster.node(client % observer + 1), stopping.clone());
        clients.spawn(async move {
            let mut written = Vec::new();
            while !*stopping.borrow() {
                let command = format!("{client}-{}", written.len());
                written.push((write(&node, &command).await, command));
            }
            written
        });
    }
    for round in 0..4 {
        let leader = cluster.leader().await.unwrap();
        if round % 2 == 0 {
            cluster.partition(&[leader]);
            cluster.leader().await.unwrap();
        } else {
            // Under load the transfer can time out, which leaves the leader in place.
            drop(cluster.node(leader).transfer_leadership(leader % 3 + 1).await);
        }
        write(&cluster.node(observer), "marker").await;
        cluster.heal();
    }
    stop.send_replace(true);
    let written: Vec<_> = clients.join_all().await.concat();
    for id in cluster.ids() {
        let list = list(&cluster.node(id)).await;
        assert_eq!(list.len(), written.len() + 4);
        for (reply, command) in &written {
            assert_eq!(&list[usize::try_from(*reply).unwrap() - 1], command);
        }
    }
}

#[tokio::test]
async fn errors_tell_whether_the_command_can_still_be_applied() {
    let mut cluster = cluster_with(3, |builder| builder.timeout(Duration::from_millis(300))).await;
    let leader = cluster.leader().await.unwrap();
    let node = cluster.node(leader);
    let large = node.write("x".repeat(8 << 20)).await.unwrap_err();
    assert!(matches!(large, WriteError::TooLarge { .. }) && !large.is_unknown(), "{large}");

    cluster.partition(&[leader]);
    let error = node.write("alone".to_owned()).await.unwrap_err();
    // On a slow machine the leader can resign before it appends.
    assert!(matches!(error, WriteError::Unknown | WriteError::Unavailable), "{error}");
    assert!(node.read(|_| ()).await.is_err());
    node.watch().wait_for(|status| !status.is_leader()).await.unwrap();
    assert_eq!(node.write("late".to_owned()).await, Err(WriteError::Unavailable));

    cluster.kill(leader).await;
    assert_eq!(node.write("stopped".to_owned()).await, Err(WriteError::Stopped));
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn writes_beyond_the_memory_limit_wait() {
    let cluster = cluster(2).await;
    let follower = cluster.node(cluster.leader().await.unwrap() % 2 + 1);
    let mut writes = JoinSet::new();
    for _ in 0..40 {
        let node = follower.clone();
        writes.spawn(async move { write(&node, &"x".repeat(1 << 20)).await });
    }
    assert_eq!(BTreeSet::from_iter(writes.join_all().await), (1..=40).collect());
}

#[tokio::test]
async fn sessions_survive_snapshots_and_expire_with_an_error() {
    let mut cluster = cluster_with(3, |builder| builder.max_sessions(2)).await;
    let mut first = cluster.node(1).session().await.unwrap();
    let mut second = cluster.node(2).session().await.unwrap();
    second.write("a".to_owned()).await.unwrap();
    let written = first.write("b".to_owned()).await.unwrap();
    assert_eq!(first.retry().await.unwrap().reply, 2);

    assert_eq!(cluster.node(3).read_at_least(written.offset, |list| list.0.len()).await, Ok(2));
    cluster.node(3).snapshot().await.unwrap();
    cluster.restart(3).await.unwrap();
    let third = cluster.node(3);
    assert_eq!(third.write_once(first.id(), 1, "b".to_owned()).await.unwrap().reply, 2);

    third.session().await.unwrap();
    assert_eq!(second.retry().await, Err(WriteError::SessionExpired(second.id())));
    assert_eq!(first.write("c".to_owned()).await.unwrap().reply, 3);
    let old = third.write_once(first.id(), 1, "b".to_owned()).await;
    assert_eq!(old, Err(WriteError::Superseded { latest: 2 }));
    let zero = third.write_once(SessionId(1), 0, "d".to_owned()).await;
    assert!(matches!(zero, Err(WriteError::Invalid(_))), "{zero:?}");
    assert_eq!(list(&third).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn a_write_that_is_never_polled_is_the_one_to_retry() {
    let cluster = cluster(1).await;
    let mut session = cluster.node(1).session().await.unwrap();
    session.write("a".to_owned()).await.unwrap();
    drop(session.write("b".to_owned()));
    assert_eq!(session.retry().await.unwrap().reply, 2);
    assert_eq!(list(&cluster.node(1)).await, ["a", "b"]);
}

struct NoForwarding;

impl Authorizer for NoForwarding {
    fn authorize(&self, api: ApiKey, _: &RequestContext) -> Result<(), ErrorCode> {
        if api == ApiKey::Envelope { Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) } else { Ok(()) }
    }
}

#[tokio::test]
async fn the_authorizer_decides_on_forwarded_writes() {
    let mut cluster = cluster_with(1, |builder| builder.authorizer(NoForwarding)).await;
    let observer = cluster.join().await.unwrap();
    let error = cluster.node(observer).write("denied".to_owned()).await.unwrap_err();
    assert!(error.to_string().contains("CLUSTER_AUTHORIZATION_FAILED") && !error.is_unknown());
    assert_eq!(write(&cluster.node(1), "allowed").await, 1);
}

/// Cannot be encoded if it is 0, and cannot be decoded at all.
struct Faulty(u64);

impl Codec for Faulty {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        if self.0 == 0 { Err("cannot encode".into()) } else { self.0.encode(out) }
    }

    fn decode(_: &[u8]) -> Result<Faulty> {
        Err("cannot decode".into())
    }
}

struct Echo;

impl App for Echo {
    type Command = u64;
    type Reply = Faulty;

    fn apply(&mut self, _: &Context, number: u64) -> Result<Faulty> {
        Ok(Faulty(number))
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([0_u64]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        from.read::<u64>().map(drop)
    }
}

#[tokio::test]
async fn a_reply_that_cannot_be_stored_stops_no_replica() {
    let cluster =
        Cluster::start_with(1, |_| Echo, |it| it.timeout(crate::app::LONG)).await.unwrap();
    let mut session = cluster.node(1).session().await.unwrap();
    for number in [0, 1] {
        assert_eq!(session.write(number).await.unwrap().reply.0, number);
        assert_eq!(session.retry().await.err(), Some(WriteError::ReplyNotKept));
    }
    cluster.node(1).shutdown().await.unwrap();
}

#[tokio::test]
async fn a_retry_that_is_not_appended_leaves_the_outcome_unknown() {
    let cluster = cluster(1).await;
    let mut session = cluster.node(1).session().await.unwrap();
    session.write("first".to_owned()).await.unwrap();
    cluster.node(1).shutdown().await.unwrap();
    assert_eq!(session.retry().await, Err(WriteError::Unknown));
    assert_eq!(session.write("second".to_owned()).await, Err(WriteError::Stopped));
}
