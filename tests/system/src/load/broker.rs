//! A simulated broker, which registers, sends heartbeats and can fetch the log. It stores nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use quorate_testkit::TIMEOUT;
use quorate_wire::Uuid;
use quorate_wire::message::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    RegisteredFeature, RegisteredListener,
};

use super::client::{Client, back_off, is_retriable};
use super::observer::Observer;

/// Kafka's default for `broker.heartbeat.interval.ms`.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// Heartbeats report this offset, so that a broker counts as caught up even if it does not fetch.
const CAUGHT_UP: i64 = 1 << 60;

/// A thread that repeats an action until it is stopped or dropped.
pub(super) struct Task {
    stop: Sender<()>,
    thread: JoinHandle<Result<Duration>>,
}

impl Task {
    /// Runs `action` at once, and again after every `pause`.
    fn repeat(pause: Duration, mut action: impl FnMut() -> Result<()> + Send + 'static) -> Task {
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            let mut slowest = Duration::ZERO;
            loop {
                let start = Instant::now();
                action()?;
                slowest = slowest.max(start.elapsed());
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return Ok(slowest);
                }
            }
        });
        Task { stop, thread }
    }

    /// Returns the longest time that an action took, or the first error.
    pub(super) fn stop(self) -> Result<Duration> {
        Task::stop_all([self])
    }

    /// Like [`Task::stop`], but the tasks end concurrently.
    pub(super) fn stop_all(tasks: impl IntoIterator<Item = Task>) -> Result<Duration> {
        let signal = |Task { stop, thread }| {
            drop(stop);
            thread
        };
        let (threads, mut slowest) =
            (Vec::from_iter(tasks.into_iter().map(signal)), Duration::ZERO);
        for thread in threads {
            slowest = slowest.max(thread.join().map_err(|_| anyhow!("a broker panicked"))??);
        }
        Ok(slowest)
    }
}

pub(super) struct Broker {
    pub(super) id: i32,
    pub(super) epoch: i64,
    client: Client,
    pub(super) heartbeats: Option<Task>,
    pub(super) fetches: Option<Task>,
    /// The end of what the broker has fetched.
    pub(super) offset: Arc<AtomicI64>,
}

impl Broker {
    /// Registers a broker that supports the same features as the controllers. It is still fenced.
    /// `previous` is its epoch before a clean shutdown, or -1.
    pub(super) fn register(mut client: Client, id: i32, previous: i64) -> Result<Broker> {
        let hello = ApiVersionsRequest {
            client_software_name: "simulated-broker".to_owned(),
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
        let unique = |n: i64| Uuid(((i128::from(id) << 64) + i128::from(n)).to_be_bytes());
        let registration = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: client.cluster_id.clone(),
            incarnation_id: unique(previous),
            // Controllers never connect to brokers.
            listeners: vec![RegisteredListener {
                name: "PLAINTEXT".to_owned(),
                host: format!("broker-{id}.invalid"),
                port: 9092,
                ..Default::default()
            }],
            features: features.collect(),
            rack: None,
            log_dirs: vec![unique(0)],
            previous_broker_epoch: previous,
            ..Default::default()
        };
        let response = client.call(&registration, |it| is_retriable(it.error_code))?;
        ensure!(response.error_code == 0, "broker {id} cannot register: {response:?}");
        let (epoch, offset) = (response.broker_epoch, Arc::default());
        Ok(Broker { id, epoch, client, heartbeats: None, fetches: None, offset })
    }

    /// Has the broker unfenced, and starts its heartbeats.
    pub(super) fn join(&mut self) -> Result<()> {
        self.repeat_until(&self.request(), |response| !response.is_fenced)?;
        self.heartbeats = Some(self.send_heartbeats(INTERVAL));
        Ok(())
    }

    /// Asks to be fenced or to shut down. Returns the time until the controller confirms it.
    pub(super) fn leave(&mut self, want_shut_down: bool) -> Result<Duration> {
        self.heartbeats.take().map(Task::stop).transpose()?;
        let request = BrokerHeartbeatRequest {
            want_fence: !want_shut_down,
            want_shut_down,
            ..self.request()
        };
        self.repeat_until(&request, |it| it.is_fenced && it.should_shut_down == want_shut_down)
    }

    /// Sends heartbeats on a new connection. The task fails if one reports the broker as fenced.
    pub(super) fn send_heartbeats(&self, pause: Duration) -> Task {
        let (mut client, request) = (self.client.fork(), self.request());
        Task::repeat(pause, move || {
            let is_fenced = heartbeat(&mut client, &request)?.is_fenced;
            ensure!(!is_fenced, "live broker {} was fenced", request.broker_id);
            Ok(())
        })
    }

    /// Starts fetching the log from offset 0.
    pub(super) fn fetch(&mut self) {
        let (mut observer, offset) =
            (Observer::new(self.client.fork(), self.id), self.offset.clone());
        self.fetches = Some(Task::repeat(Duration::ZERO, move || {
            observer.poll(i64::MAX, &mut |_| Ok(()))?;
            offset.store(observer.offset, Relaxed);
            Ok(())
        }));
    }

    /// Returns the error of a task that has ended by itself.
    pub(super) fn check(&mut self) -> Result<()> {
        for task in [&mut self.heartbeats, &mut self.fetches] {
            task.take_if(|task| task.thread.is_finished()).map(Task::stop).transpose()?;
        }
        Ok(())
    }

    fn request(&self) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            broker_id: self.id,
            broker_epoch: self.epoch,
            current_metadata_offset: CAUGHT_UP,
            ..Default::default()
        }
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

fn heartbeat(
    client: &mut Client,
    request: &BrokerHeartbeatRequest,
) -> Result<BrokerHeartbeatResponse> {
    let response = client.call(request, |it| is_retriable(it.error_code))?;
    ensure!(response.error_code == 0, "broker {} got {response:?}", request.broker_id);
    Ok(response)
}
