//! A broker that registers and sends heartbeats over real sockets, and stores nothing.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use quorate_admin::block_on;
use quorate_wire::Uuid;
use quorate_wire::message::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest, RegisteredFeature,
    RegisteredListener,
};

use crate::{ProcessCluster, free_port};

/// Kafka's default for `broker.heartbeat.interval.ms`.
const INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMED_OUT: i16 = 7;

/// A registered, unfenced broker. Its heartbeats end when it is dropped.
#[derive(Debug)]
pub struct FakeBroker {
    stop: Sender<()>,
    thread: JoinHandle<Result<Duration>>,
}

impl FakeBroker {
    /// Registers a broker that supports the same features as the controllers.
    pub fn start(cluster: &ProcessCluster, id: u8) -> Result<FakeBroker> {
        FakeBroker::start_at(cluster, id, ("127.0.0.1", free_port()?), None)
    }

    /// Like [`FakeBroker::start`], with an advertised address and a rack. Nothing connects there.
    pub fn start_at(
        cluster: &ProcessCluster,
        id: u8,
        (host, port): (&str, u16),
        rack: Option<&str>,
    ) -> Result<FakeBroker> {
        let admin = cluster.admin();
        let hello = ApiVersionsRequest {
            client_software_name: "fake-broker".to_owned(),
            client_software_version: "1".to_owned(),
            ..Default::default()
        };
        let versions = block_on(admin.send_to_controller_with(&hello, |_| false))?;
        let features = versions.supported_features.into_iter().map(|feature| RegisteredFeature {
            name: feature.name,
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
            ..Default::default()
        });
        let mut unique = Uuid([1; 16]);
        unique.0[15] = id;
        let registration = BrokerRegistrationRequest {
            broker_id: id.into(),
            cluster_id: cluster.cluster_id().to_owned(),
            incarnation_id: unique,
            listeners: vec![RegisteredListener {
                name: "PLAINTEXT".to_owned(),
                host: host.to_owned(),
                port,
                ..Default::default()
            }],
            features: features.collect(),
            rack: rack.map(str::to_owned),
            log_dirs: vec![unique],
            ..Default::default()
        };
        let registered = block_on(admin.send_to_controller(&registration))?;
        ensure!(registered.error_code == 0, "broker {id} cannot register: {registered:?}");
        let request = BrokerHeartbeatRequest {
            broker_id: id.into(),
            broker_epoch: registered.broker_epoch,
            current_metadata_offset: block_on(admin.leader())?.partition.high_watermark,
            ..Default::default()
        };
        let heartbeat = move || {
            let start = Instant::now();
            // A heartbeat that expired in the controller's queue is sent again, as a broker does.
            let response = loop {
                let response = block_on(admin.send_to_controller(&request))?;
                if response.error_code != REQUEST_TIMED_OUT || start.elapsed() > crate::TIMEOUT {
                    break response;
                }
            };
            ensure!(
                response.error_code == 0 && !response.is_fenced,
                "broker {id} got {response:?}"
            );
            Ok(start.elapsed())
        };
        let mut slowest = heartbeat()?;
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                slowest = slowest.max(heartbeat()?);
            }
            Ok(slowest)
        });
        Ok(FakeBroker { stop, thread })
    }

    /// Stops the heartbeats, like a crash. Returns the longest response time, or the first error.
    pub fn stop(self) -> Result<Duration> {
        drop(self.stop);
        self.thread.join().map_err(|_| anyhow!("the heartbeat thread panicked"))?
    }
}
