//! Launching Apache Kafka brokers.

use std::time::Duration;

use anyhow::Result;
use quorate_admin::{BlockingConnection, Connector};

use super::ProcessCluster;
use crate::kafka::Release;
use crate::node::{Node, NodeSpec, SMALL_JVM};
use crate::wait::{TIMEOUT, wait_for};

impl NodeSpec {
    /// Specifies a broker that fits a small heap. Its internal topics have few partitions and
    /// this many replicas. Heartbeat and replication settings keep their defaults.
    pub fn broker(release: &Release, replicas: u16) -> NodeSpec {
        NodeSpec::java(release).properties(SMALL_JVM).properties(&format!(
            "log.cleaner.dedupe.buffer.size=2097152\n\
             group.initial.rebalance.delay.ms=0\n\
             offsets.topic.num.partitions=3\n\
             offsets.topic.replication.factor={replicas}\n\
             transaction.state.log.num.partitions=3\n\
             transaction.state.log.replication.factor={replicas}\n\
             transaction.state.log.min.isr={}\n",
            replicas.min(2)
        ))
    }
}

impl ProcessCluster {
    /// Formats and starts new brokers, and waits until they serve clients.
    pub fn launch_brokers(&mut self, ids: &[i32], spec: &NodeSpec) -> Result<()> {
        for &id in ids {
            self.add_broker(id, spec.clone())?;
            self.start(id)?;
        }
        ids.iter().try_for_each(|&id| self.wait_for_broker(id))
    }

    /// Waits until a broker serves clients, which it does once the controller has unfenced it.
    pub fn wait_for_broker(&mut self, id: i32) -> Result<()> {
        let endpoint = self.node(id)?.address();
        wait_for(&format!("broker {id} to serve clients"), TIMEOUT, || {
            self.check()?;
            Ok(BlockingConnection::open(&Connector::plaintext(), &endpoint, Duration::from_secs(2))
                .ok()
                .map(drop))
        })
    }

    /// Returns the running brokers as a value for `--bootstrap-server`.
    pub fn bootstrap_servers(&self) -> String {
        let running = self.brokers().filter(|node| node.is_running());
        running.map(Node::endpoint).collect::<Vec<_>>().join(",")
    }
}
