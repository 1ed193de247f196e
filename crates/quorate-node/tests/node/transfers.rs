//! Leadership transfers through the handle.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_node::raw::{NotAppended, Outcome, TransferError, Transferred};
use quorate_testkit::local::{LocalCluster, Recorder, run};

#[test]
fn any_node_transfers_and_no_outcome_is_unknown() {
    run(async {
        let mut cluster = LocalCluster::new(6).voters(5);
        (1..=6).for_each(|id| cluster.start_machine(id, Recorder::slow(Duration::from_millis(1))));
        let mut caller = 1;
        while caller <= 6 {
            let (leader, token) = cluster.settled().await;
            let (to, before) = (NodeId(leader % 5 + 1), token.epoch());
            let handle = cluster.node(leader).handle().clone();
            let writer = tokio::spawn(async move {
                loop {
                    let append = || handle.append(&token, vec![Bytes::from("x")]);
                    for pending in [append(), append(), append()] {
                        match pending.await {
                            Outcome::Committed { .. } => {}
                            other => return other,
                        }
                    }
                }
            });
            let handle = cluster.node(caller).handle();
            match handle.transfer(to).await {
                Ok(done) => assert!(done.leader == to && done.epoch > before, "{done:?}"),
                // The target was slow. The simulator checks that a transfer takes one epoch.
                Err(TransferError::OtherLeader { .. }) => continue,
                Err(error) => panic!("{error}"),
            }
            let last = writer.await.unwrap();
            assert!(
                matches!(last, Outcome::NotAppended(NotAppended::NotLeader { .. })),
                "{last:?}"
            );
            let (leader, token) = cluster.settled().await;
            let unchanged = Transferred::new(NodeId(leader), token.epoch());
            assert_eq!(handle.transfer(NodeId(leader)).await, Ok(unchanged));
            caller += 1;
        }
    });
}

#[test]
fn the_leader_stays_if_the_target_cannot_take_over() {
    run(async {
        let mut cluster = LocalCluster::<Recorder>::new(4).voters(3).started();
        let (leader, token) = cluster.settled().await;
        // The observer's only bootstrap server may be the node that is stopped.
        cluster.node(4).handle().read_barrier().await.expect("the observer finds the leader");
        let stopped = leader % 3 + 1;
        cluster.stop(stopped).await;
        let observer = cluster.node(4).handle();
        assert_eq!(observer.transfer(NodeId(4)).await, Err(TransferError::NotAVoter));
        assert_eq!(observer.transfer(NodeId(stopped)).await, Err(TransferError::NotResponding));
        let outcome = cluster.node(leader).handle().append(&token, vec![Bytes::from("x")]).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    });
}

#[test]
fn the_winner_is_reported_if_the_target_does_not_campaign() {
    run(async {
        let cluster = LocalCluster::<Recorder>::new(3)
            .configure(|config| {
                config.core.campaigns = config.core.node != NodeId(3);
                config.core.election_backoff_max = Duration::from_millis(100);
            })
            .started();
        let (old, token) = cluster.settled().await;
        let result = cluster.node(old).handle().transfer(NodeId(3)).await;
        let Err(TransferError::OtherLeader { leader, epoch }) = result else {
            panic!("{result:?}")
        };
        let (winner, now) = cluster.settled().await;
        assert!(epoch > token.epoch() && leader != NodeId(3), "{result:?}");
        assert!(epoch < now.epoch() || (epoch, leader) == (now.epoch(), NodeId(winner)));
    });
}
