//! Nodes beside fake peers, all voters static, on 127.0.0.1.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::ReplicaDescription;
use quorate_core::{ListenerName, Offset};
use quorate_node::raw::{LeaderToken, Node, Outcome};
use quorate_testkit::local::{LISTENER, LocalCluster, Recorder, settled_leader};
pub(crate) use quorate_testkit::local::{endpoints, run};

use super::fake::{Answer, Fake};

/// A running node.
pub(crate) struct Running {
    pub(crate) node: Node,
    pub(crate) port: u16,
    _cluster: LocalCluster,
}

pub(crate) fn listener() -> ListenerName {
    ListenerName::new(LISTENER)
}

pub(crate) fn free_port() -> u16 {
    quorate_testkit::free_port().unwrap()
}

/// Starts a node among these voters, `(id, port)`, with its own port among them.
pub(crate) fn start(
    id: i32,
    voters: &[(i32, u16)],
    election: Duration,
    fetch: Duration,
) -> Running {
    start_with(id, voters, |config| {
        config.election_timeout = election;
        config.fetch_timeout = fetch;
    })
}

/// The same, with what else this changes.
pub(crate) fn start_with(
    id: i32,
    voters: &[(i32, u16)],
    change: impl FnOnce(&mut quorate_core::config::Config),
) -> Running {
    let mut cluster = LocalCluster::new(voters.len().try_into().unwrap());
    voters.iter().for_each(|(id, port)| cluster.set_port(*id, *port));
    // A fake peer does not confirm that it is empty.
    cluster.end_empty_wait(&[id]);
    cluster.start_with(id, |directory, mut config| {
        change(&mut config.core);
        Node::start(directory, config, Recorder::default())
    });
    Running { node: cluster.take(id), port: cluster.port(id), _cluster: cluster }
}

impl Running {
    /// What the node believes; that it answers shows that it runs.
    pub(crate) async fn describe(&self) -> ReplicaDescription {
        self.node.handle().describe().await.expect("the node runs")
    }

    /// Waits until what it believes is as wanted.
    pub(crate) async fn wait_for(&self, what: &str, wanted: impl Fn(&ReplicaDescription) -> bool) {
        for _ in 0..6000 {
            if wanted(&self.describe().await) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{what}: not within a minute; {:#?}", self.describe().await);
    }
}

/// Two nodes, 1 and 2, and a fake voter 3.
pub(crate) struct Pair {
    pub(crate) nodes: [Running; 2],
}

impl Pair {
    pub(crate) fn start(fake: u16) -> Pair {
        Pair::with_fetch_timeout(fake, Duration::from_secs(20))
    }

    /// Starts nodes beside a voter that closes every connection, and waits for their first commit.
    pub(crate) async fn beside_silent_voter() -> (Pair, Fake) {
        let fake = Fake::start(|_| Answer::Close).await;
        let pair = Pair::start(fake.port);
        pair.commit().await;
        (pair, fake)
    }

    /// Starts nodes that soon give up a false leader, but also a real one on a busy machine.
    pub(crate) fn impatient(fake: u16) -> Pair {
        Pair::with_fetch_timeout(fake, Duration::from_secs(1))
    }

    fn with_fetch_timeout(fake: u16, fetch: Duration) -> Pair {
        let voters = [(1, free_port()), (2, free_port()), (3, fake)];
        let start = |id| start(id, &voters, Duration::from_millis(200), fetch);
        Pair { nodes: [start(1), start(2)] }
    }

    /// Waits until one of them leads and the other follows.
    pub(crate) async fn leader(&self) -> (&Running, LeaderToken) {
        let (id, token) = settled_leader(&self.nodes.each_ref().map(|it| &it.node)).await;
        (&self.nodes[usize::from(id == 2)], token)
    }

    /// Appends a record through whoever leads, until one is committed.
    pub(crate) async fn commit(&self) -> Offset {
        for _ in 0..2000 {
            let (leader, token) = self.leader().await;
            let record = vec![Bytes::from_static(b"a record")];
            if let Outcome::Committed { offset, .. } =
                leader.node.handle().append(&token, record).await
            {
                return offset;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("nothing is committed");
    }
}
