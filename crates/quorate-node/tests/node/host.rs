//! Slow name lookups, unreachable addresses and full listeners.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{io, thread};

use quorate_core::Endpoint;
use quorate_core::voters::VoterSet;
use quorate_network::{Client, Limits};
use quorate_node::raw::{Node, Outcome, Resolver};
use quorate_testkit::TIMEOUT;
use quorate_testkit::local::{LocalCluster, Recorder, run, until};
use quorate_wire::message::ApiVersionsRequest;

/// Starts a node that knows all voters, and advertises itself, by a name that only `resolver` sees.
fn start_named(cluster: &mut LocalCluster, id: i32, resolver: Resolver) {
    cluster.start_with(id, |directory, mut config| {
        let rename = |endpoint: &mut Endpoint| endpoint.host = "voter.invalid".into();
        let core = &mut config.core;
        let voters = core.static_voters.ids().map(|id| {
            let mut voter = core.static_voters.find(id).unwrap().clone();
            voter.endpoints.values_mut().for_each(rename);
            (id, voter)
        });
        core.static_voters = VoterSet::new(voters).unwrap();
        core.endpoints.values_mut().for_each(rename);
        core.shutdown_timeout = Duration::from_millis(100);
        Node::builder(directory, config).resolver(resolver).start(Recorder::default())
    });
}

#[test]
fn a_leader_is_elected_although_lookups_take_longer_than_the_request_timeout() {
    run(async {
        let mut cluster = LocalCluster::new(2);
        for id in [1, 2] {
            let resolver = Resolver::new(|_| {
                thread::sleep(Duration::from_millis(2500));
                Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))])
            });
            start_named(&mut cluster, id, resolver);
        }
        let (leader, token) = cluster.settled().await;
        let outcome = cluster.node(leader).handle().append(&token, vec!["a".into()]).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    });
}

#[test]
fn a_shutdown_does_not_wait_for_a_lookup() {
    run(async {
        let (_release, gate) = mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));
        let held = gate.clone();
        let resolver = Resolver::new(move |_| {
            let _ = held.lock().unwrap().recv();
            Ok(Vec::new())
        });
        let mut cluster = LocalCluster::new(2);
        start_named(&mut cluster, 1, resolver);
        until(|| gate.try_lock().is_err()).await;
        cluster.stop(1).await;
        assert!(gate.try_lock().is_err(), "the lookup is still in flight");
    });
}

#[test]
fn an_observer_keeps_the_bootstrap_address_if_the_advertised_one_fails() {
    run(async {
        let attempts = Arc::new(AtomicUsize::new(0));
        let count = attempts.clone();
        let resolver = Resolver::new(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            Err(io::Error::other("unknown host"))
        });
        let mut cluster = LocalCluster::new(2).voters(1);
        start_named(&mut cluster, 1, resolver.clone());
        let (_, token) = cluster.settled().await;
        let leader = cluster.node(1).handle().clone();
        leader.append(&token, vec!["a".into()]).await;
        start_named(&mut cluster, 2, resolver);
        let mut seen = Vec::new();
        for _ in 0..15 {
            leader.append(&token, vec!["a".into()]).await;
            while cluster.describe(2).await.log_end != cluster.describe(1).await.log_end {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            tokio::time::sleep(Duration::from_millis(60)).await;
            seen.push(attempts.load(Ordering::Relaxed));
        }
        assert!(seen[2] > 0 && seen[2] == seen[14], "{seen:?}");
    });
}

#[test]
fn a_voter_reaches_a_full_node_and_a_new_client_replaces_an_idle_one() {
    run(async {
        let mut cluster = LocalCluster::<Recorder>::new(2).configure(|config| {
            // Node 2 has no slots at all.
            let slots = usize::from(config.core.node.0 == 1);
            config.limits = Limits::new(slots, 9, 1 << 20, 1 << 20);
        });
        cluster.start(1);
        let endpoint = cluster.endpoint(1);
        let mut idle =
            Client::connect(&Default::default(), &endpoint, "idle", TIMEOUT).await.unwrap();
        let _new = Client::connect(&Default::default(), &endpoint, "new", TIMEOUT).await.unwrap();
        assert!(idle.call(&ApiVersionsRequest::default()).await.is_err());
        cluster.start(2);
        let (leader, token) = cluster.settled().await;
        let outcome = cluster.node(leader).handle().append(&token, vec!["a".into()]).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    });
}
