//! Nodes that all start with `create_or_join` and one configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_node::app::{Builder, Metrics, Recovery, Replicated};

use crate::app::{LONG, List};

pub(crate) struct Fleet {
    pub(crate) root: tempfile::TempDir,
    ports: Vec<u16>,
    nodes: BTreeMap<i32, Replicated<List>>,
}

impl Fleet {
    /// Reserves addresses for the voters 1 to 3, and for node 4. None is running.
    pub(crate) fn new() -> Fleet {
        let (root, ports) = (tempfile::tempdir().unwrap(), quorate_testkit::free_ports(4).unwrap());
        Fleet { root, ports, nodes: BTreeMap::new() }
    }

    pub(crate) async fn started() -> Fleet {
        let mut fleet = Fleet::new();
        fleet.start(&[1, 2, 3]).await;
        fleet.wait_for_voters(&[1, 2, 3]).await;
        fleet
    }

    pub(crate) fn dir(&self, id: i32) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub(crate) fn address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.ports[usize::try_from(id - 1).unwrap()])
    }

    pub(crate) fn node(&self, id: i32) -> &Replicated<List> {
        &self.nodes[&id]
    }

    pub(crate) fn builder(&self, id: i32, voters: &[i32]) -> Builder<List> {
        Replicated::builder(self.dir(id))
            .create_or_join("fleet", id, voters.iter().map(|id| (*id, self.address(*id))))
            .listen(self.address(id))
            .timeout(LONG)
            .configure(|config| {
                config.core.election_timeout = Duration::from_millis(200);
                config.core.fetch_max_wait = Duration::from_millis(100);
                config.core.shutdown_timeout = Duration::from_millis(100);
            })
    }

    pub(crate) fn recovery(&self, id: i32) -> Recovery {
        Recovery::new(self.dir(id), id, self.address(id))
    }

    pub(crate) async fn start(&mut self, ids: &[i32]) {
        for id in ids {
            self.start_with(*id, self.builder(*id, &[1, 2, 3])).await;
        }
    }

    pub(crate) async fn start_with(&mut self, id: i32, builder: Builder<List>) {
        self.nodes.insert(id, builder.start(List::default()).await.unwrap());
    }

    pub(crate) async fn stop(&mut self, ids: &[i32]) {
        for node in ids.iter().filter_map(|id| self.nodes.remove(id)) {
            node.shutdown().await.unwrap();
        }
    }

    pub(crate) async fn wipe(&mut self, ids: &[i32]) {
        self.stop(ids).await;
        ids.iter().for_each(|id| std::fs::remove_dir_all(self.dir(*id)).unwrap());
    }

    /// Waits until these nodes are the voters, and each can vote.
    pub(crate) async fn wait_for_voters(&self, ids: &[i32]) {
        for id in ids {
            wait_for(self.node(*id), |it| it.is_ready() && it.status.voters == ids).await;
        }
    }
}

/// Waits for metrics that meet the condition.
pub(crate) async fn wait_for<A: quorate_node::app::App>(
    node: &Replicated<A>,
    condition: impl Fn(&Metrics) -> bool,
) -> Metrics {
    let deadline = std::time::Instant::now() + LONG;
    loop {
        let metrics = node.metrics().await;
        if condition(&metrics) {
            return metrics;
        }
        assert!(std::time::Instant::now() < deadline, "the condition never held: {metrics:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
