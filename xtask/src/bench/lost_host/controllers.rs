//! Quorate's or Kafka's controllers, and real brokers that forward requests to them.

use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_system_tests::network::{self, raft_address};
use quorate_testkit::logs::{Log, decode};
use quorate_testkit::{NodeSpec, ProcessCluster, Release, TIMEOUT};
use quorate_wire::message::{CreatableTopic, CreateTopicsRequest};
use quorate_wire::metadata::MetadataRecord;

use super::{Kind, Quorum, System, VOTERS, rest, without_host};
use crate::bench::harness::{KAFKA, Sample};

/// The least time without the host. An election and a broker's session of 9 s fit into it.
const ABSENCE: Duration = Duration::from_secs(15);

pub(super) struct Controllers {
    cluster: ProcessCluster,
    /// A connection to each of [`VOTERS`].
    connections: Vec<BlockingConnection>,
    brokers: Vec<Broker>,
}

struct Broker {
    id: i32,
    endpoint: Endpoint,
    socket_timeout_ms: u32,
}

impl Controllers {
    pub(super) fn start(system: &System, dir: &Path) -> Result<Controllers> {
        let place = |spec: NodeSpec, id| {
            let address = raft_address(id);
            let spec = spec.host(address.ip().to_string().leak()).port(address.port());
            spec.within(&network::command(id))
        };
        // Formatting with Quorate gives Java the same features, and saves the start of three JVMs.
        let specs = VOTERS.map(|id| place(NodeSpec::quorate(), id));
        let mut cluster =
            ProcessCluster::builder(&system.binary, dir).controllers(specs).format()?;
        if system.kind == Kind::Java {
            let java = NodeSpec::java(&Release::installed(KAFKA)?);
            for id in VOTERS {
                cluster.replace(id.into(), place(java.clone(), id))?;
            }
        }
        cluster.start_controllers()?;
        Ok(Controllers { cluster, connections: Vec::new(), brokers: Vec::new() })
    }

    pub(super) fn start_brokers(&mut self, socket_timeouts_ms: &[u32]) -> Result<()> {
        // The controllers must reach the brokers' listeners, as in a real cluster.
        let host: &str = raft_address(network::HUB).ip().to_string().leak();
        let spec = NodeSpec::broker(&Release::installed(KAFKA)?, 1).host(host);
        let spec = spec.within(&std::process::Command::new("env"));
        for (id, &socket_timeout_ms) in (11..).zip(socket_timeouts_ms) {
            let setting = format!("controller.socket.timeout.ms={socket_timeout_ms}");
            self.cluster.launch_brokers(&[id], &spec.clone().properties(&setting))?;
            let endpoint = Endpoint::new(host, self.cluster.port(id)?);
            self.brokers.push(Broker { id, endpoint, socket_timeout_ms });
        }
        Ok(())
    }

    /// Loses the leader, and creates a topic through every broker at once. Returns a copy of `row`
    /// with the figures of each broker.
    pub(super) fn time_requests(&mut self, round: u32, row: &Sample) -> Result<Vec<Sample>> {
        self.settle()?;
        // A broker connects to the active controller with its first request.
        self.brokers
            .iter()
            .try_for_each(|broker| broker.create_topic(&format!("before-{round}")))?;
        let leader = rest(self, round)?;
        let earlier_fencings = self.fenced_brokers()?.len();
        let times = without_host(leader, |start| {
            let time = |broker: &Broker| {
                broker.create_topic(&format!("after-{round}")).map(|()| start.elapsed())
            };
            thread::scope(|scope| {
                let spawn = |broker| scope.spawn(move || time(broker));
                let requests: Vec<_> = self.brokers.iter().map(spawn).collect();
                thread::sleep(ABSENCE);
                let results = requests.into_iter().map(|request| request.join().ok());
                results
                    .map(|result| result.context("a request panicked")?)
                    .collect::<Result<Vec<_>>>()
            })
        })?;
        let fenced = self.fenced_brokers()?.split_off(earlier_fencings);
        let samples = self.brokers.iter().zip(times).map(|(broker, time)| {
            row.clone()
                .label("controller.socket.timeout.ms", broker.socket_timeout_ms)
                .with("Response, s", time.as_secs_f64())
                .with("Fencings", fenced.iter().filter(|id| **id == broker.id).count() as f64)
        });
        Ok(samples.collect())
    }

    /// Returns the broker of each fencing in the leader's log.
    fn fenced_brokers(&mut self) -> Result<Vec<i32>> {
        let leader = self.settle()?;
        let log = Log::open(&self.cluster.node(leader.into())?.log_dir())?;
        let mut fenced = Vec::new();
        for batch in log.intact_batches() {
            for (record, _) in decode(&batch)? {
                if let MetadataRecord::BrokerRegistrationChange(change) = record
                    && change.fenced == 1
                {
                    fenced.push(change.broker_id);
                }
            }
        }
        Ok(fenced)
    }
}

impl Broker {
    fn create_topic(&self, prefix: &str) -> Result<()> {
        let topic = CreatableTopic {
            name: format!("{prefix}-{}", self.id),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        let response = BlockingConnection::open(&Connector::plaintext(), &self.endpoint, TIMEOUT)?
            .send(&request)?;
        let errors = response.topics.iter().map(|topic| topic.error_code);
        ensure!(errors.eq([0]), "broker {} cannot create a topic: {response:?}", self.id);
        Ok(())
    }
}

impl Quorum for Controllers {
    fn settle(&mut self) -> Result<u8> {
        let leader = self.cluster.wait_for_voters()?.leader;
        self.connections.clear();
        for address in VOTERS.map(raft_address) {
            let endpoint = Endpoint::new(&address.ip().to_string(), address.port());
            self.connections.push(BlockingConnection::open(
                &Connector::plaintext(),
                &endpoint,
                TIMEOUT,
            )?);
        }
        Ok(leader.try_into()?)
    }

    fn commits(&mut self, id: u8) -> Result<bool> {
        let description = self.connections[usize::from(id) - 1].describe_quorum()?;
        // A leader has no high watermark until it has committed a record of its own epoch.
        Ok(description.is_some_and(|leader| leader.partition.high_watermark >= 0))
    }
}
