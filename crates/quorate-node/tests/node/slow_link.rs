//! A snapshot over a link on which a slice takes longer than any timeout (B082): it comes nevertheless, and nobody is elected.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate_node::{
    CommittedBatch, Leadership, NodeConfig, Outcome, SnapshotReader, SnapshotRecords, StateMachine,
};
use quorate_testkit::local::{LocalCluster, endpoints, run, static_voters};

/// 200 KB a second.
const PIECE: usize = 2000;
const PAUSE: Duration = Duration::from_millis(10);

/// A state of 300 KB, whatever is applied.
#[derive(Clone, Default)]
struct Machine {
    loaded: Arc<AtomicUsize>,
}

impl StateMachine for Machine {
    fn apply(&mut self, _: &CommittedBatch) {}

    fn leader_changed(&mut self, _: &Leadership) {}

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        self.loaded.store(snapshot.count(), Ordering::Relaxed);
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        Some(Box::new((0..300).map(|_| Bytes::from(vec![b'x'; 1000]))))
    }
}

/// Carries bytes both ways, those of the leader slowly. Returns the link's port and a count of
/// the leader's bytes.
fn slow_link(leader_port: u16) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let carried = Arc::new(AtomicUsize::new(0));
    let count = carried.clone();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(leader) = TcpStream::connect(("127.0.0.1", leader_port)) else { continue };
            let (up, down) = (client.try_clone().unwrap(), leader.try_clone().unwrap());
            thread::spawn(move || carry(up, leader, Duration::ZERO, &AtomicUsize::new(0)));
            let count = count.clone();
            thread::spawn(move || carry(down, client, PAUSE, &count));
        }
    });
    (port, carried)
}

fn carry(mut from: TcpStream, mut to: TcpStream, pause: Duration, count: &AtomicUsize) {
    let mut piece = [0; PIECE];
    while let Ok(len) = from.read(&mut piece)
        && len > 0
        && to.write_all(&piece[..len]).is_ok()
    {
        count.fetch_add(len, Ordering::Relaxed);
        thread::sleep(pause);
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

fn configure(config: &mut NodeConfig, ports: [u16; 3], slow_port: u16) {
    let id = config.core.node.0;
    // Node 2 reaches the leader, node 1, through the slow link.
    match id {
        1 => config.core.endpoints = endpoints(slow_port),
        2 => config.core.static_voters = static_voters((1..).zip([slow_port, ports[1], ports[2]])),
        _ => {}
    }
    config.core.campaigns = id == 1;
    config.core.election_timeout = Duration::from_millis(300);
    config.core.request_timeout = Duration::from_millis(400);
    config.core.fetch_timeout = Duration::from_millis(1500);
    // At this pace one takes 1.3 seconds.
    config.core.fetch_snapshot_max_bytes = 256 << 10;
}

#[test]
fn a_slice_that_takes_longer_than_the_timeouts_is_asked_for_in_parts() {
    run(async {
        let cluster = LocalCluster::<Machine>::new(3);
        let ports = [1, 2, 3].map(|id| cluster.port(id));
        let (slow_port, carried) = slow_link(ports[0]);
        let mut cluster = cluster.configure(move |config| configure(config, ports, slow_port));
        cluster.start(1);
        cluster.start(3);
        let (_, token) = cluster.leader().await;
        let leader = cluster.node(1).handle().clone();
        let append = || leader.append(&token, vec![Bytes::from("a record")]);
        assert!(matches!(append().await, Outcome::Committed { .. }));
        let snapshot = leader.snapshot().await.unwrap();
        assert!(snapshot.size > 300_000, "{}", snapshot.size);

        cluster.start(2);
        let machine = cluster.machine(2);
        while machine.loaded.load(Ordering::Relaxed) == 0 {
            // Records are committed all the time.
            assert!(matches!(append().await, Outcome::Committed { .. }));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(machine.loaded.load(Ordering::Relaxed), 300);
        assert!(carried.load(Ordering::Relaxed) > 300_000, "by the slow link");
        let description = cluster.describe(2).await;
        assert_eq!(description.epoch, token.epoch(), "no election");
        assert_eq!(description.latest_snapshot, Some(snapshot));
        for id in [2, 3, 1] {
            cluster.stop(id).await;
        }
    });
}
