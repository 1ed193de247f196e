//! A broker that registers and sends heartbeats over real sockets, and stores nothing.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_wire::Uuid;
use quorate_wire::message::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    RegisteredFeature, RegisteredListener,
};

use crate::client::{Client, back_off, is_retriable};
use crate::{ProcessCluster, TIMEOUT, Task, free_port};

/// Kafka's default for `broker.heartbeat.interval.ms`.
const INTERVAL: Duration = Duration::from_secs(2);
/// With this offset, a broker counts as caught up even though it does not fetch.
const CAUGHT_UP: i64 = 1 << 60;

/// A registered, unfenced broker. Its heartbeats end when it is dropped.
pub struct FakeBroker {
    client: Client,
    request: BrokerHeartbeatRequest,
    heartbeats: Option<Task>,
}

impl FakeBroker {
    /// Registers a broker that supports the same features as the controllers.
    pub fn start(cluster: &ProcessCluster, id: u8) -> Result<FakeBroker> {
        FakeBroker::start_at(cluster, id, ("127.0.0.1", free_port()?), None)
    }

    /// Like [`FakeBroker::start`], with an advertised address and a rack. Controllers connect
    /// there, so any host but loopback needs `quorate.broker.probes.enable=false`.
    pub fn start_at(
        cluster: &ProcessCluster,
        id: u8,
        (host, port): (&str, u16),
        rack: Option<&str>,
    ) -> Result<FakeBroker> {
        let client = Client::through_admin(cluster);
        let mut broker = FakeBroker::register(client, id.into(), (host, port), rack, -1)?;
        stay_unfenced(&mut broker.client, &broker.request)?;
        broker.heartbeats = Some(broker.send_heartbeats(INTERVAL));
        Ok(broker)
    }

    /// Stops the heartbeats, like a crash. Returns the longest response time, or the first error.
    pub fn stop(self) -> Result<Duration> {
        Task::stop_all(self.heartbeats)
    }
}

/// The single steps, for Quorate's load generator.
impl FakeBroker {
    /// Registers a broker, which is still fenced. `previous` is its epoch before a clean shutdown,
    /// or -1.
    pub fn register(
        mut client: Client,
        id: i32,
        (host, port): (&str, u16),
        rack: Option<&str>,
        previous: i64,
    ) -> Result<FakeBroker> {
        let hello = ApiVersionsRequest {
            client_software_name: "fake-broker".to_owned(),
            client_software_version: "1".to_owned(),
            ..Default::default()
        };
        let features = client.call(&hello, |_| false)?.supported_features;
        let features = features.into_iter().map(|feature| RegisteredFeature {
            name: feature.name,
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
            ..Default::default()
        });
        let unique =
            |n: i64| Uuid(((1_i128 << 120) + (i128::from(id) << 64) + i128::from(n)).to_be_bytes());
        let registration = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: client.cluster_id.clone(),
            incarnation_id: unique(previous),
            listeners: vec![RegisteredListener {
                name: "PLAINTEXT".to_owned(),
                host: host.to_owned(),
                port,
                ..Default::default()
            }],
            features: features.collect(),
            rack: rack.map(str::to_owned),
            log_dirs: vec![unique(0)],
            previous_broker_epoch: previous,
            ..Default::default()
        };
        let response = client.call(&registration, |it| is_retriable(it.error_code))?;
        ensure!(response.error_code == 0, "broker {id} cannot register: {response:?}");
        let request = BrokerHeartbeatRequest {
            broker_id: id,
            broker_epoch: response.broker_epoch,
            current_metadata_offset: CAUGHT_UP,
            ..Default::default()
        };
        Ok(FakeBroker { client, request, heartbeats: None })
    }

    /// Returns the epoch of the registration.
    pub fn epoch(&self) -> i64 {
        self.request.broker_epoch
    }

    /// Has the broker unfenced, and starts its heartbeats.
    pub fn join(&mut self) -> Result<()> {
        self.repeat_until(&self.request.clone(), |response| !response.is_fenced)?;
        self.heartbeats = Some(self.send_heartbeats(INTERVAL));
        Ok(())
    }

    /// Asks to be fenced or to shut down. Returns the time until the controller confirms it.
    pub fn leave(&mut self, want_shut_down: bool) -> Result<Duration> {
        Task::stop_all(self.heartbeats.take())?;
        let want_fence = !want_shut_down;
        let request = BrokerHeartbeatRequest { want_fence, want_shut_down, ..self.request.clone() };
        self.repeat_until(&request, |it| it.is_fenced && it.should_shut_down == want_shut_down)
    }

    /// Sends heartbeats on a new connection. The task fails if one reports the broker as fenced.
    pub fn send_heartbeats(&self, pause: Duration) -> Task {
        let (mut client, request) = (self.client.fork(), self.request.clone());
        Task::repeat(pause, move || stay_unfenced(&mut client, &request))
    }

    /// Returns the task that sends the regular heartbeats.
    pub fn heartbeats(&mut self) -> &mut Option<Task> {
        &mut self.heartbeats
    }

    fn repeat_until(
        &mut self,
        request: &BrokerHeartbeatRequest,
        is_done: impl Fn(&BrokerHeartbeatResponse) -> bool,
    ) -> Result<Duration> {
        let start = Instant::now();
        while !is_done(&heartbeat(&mut self.client, request)?) {
            ensure!(start.elapsed() < TIMEOUT, "the controller does not grant {request:?}");
            back_off(start);
        }
        Ok(start.elapsed())
    }
}

impl fmt::Debug for FakeBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FakeBroker").field(&self.request.broker_id).finish()
    }
}

fn stay_unfenced(client: &mut Client, request: &BrokerHeartbeatRequest) -> Result<()> {
    ensure!(!heartbeat(client, request)?.is_fenced, "live broker {} is fenced", request.broker_id);
    Ok(())
}

fn heartbeat(
    client: &mut Client,
    request: &BrokerHeartbeatRequest,
) -> Result<BrokerHeartbeatResponse> {
    let response = client.call(request, |it| is_retriable(it.error_code))?;
    ensure!(response.error_code == 0, "broker {} got {response:?}", request.broker_id);
    Ok(response)
}
