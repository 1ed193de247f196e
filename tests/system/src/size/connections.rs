//! Thousands of idle clients of one broker, which reconnect as Kafka's clients do.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use anyhow::{Context, Result};
use quorate_testkit::{TIMEOUT, wait_for};
use quorate_wire::frame::encode_request;
use quorate_wire::message::ApiVersionsRequest;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use crate::random::Random;

/// The Java client's `reconnect.backoff.ms` and `reconnect.backoff.max.ms`.
const BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The Java client's `socket.connection.setup.timeout.ms`.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// For this time, one refusal stands for the attempts of all clients. No process sees an attempt
/// on a closed port, and real clients do not spend the brokers' CPU time on it.
const REFUSAL: Duration = Duration::from_millis(10);
/// The most new clients that connect at once, which is less than Kafka's listen queue of 50.
const ARRIVALS: usize = 32;

/// The first exchange on a connection.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Greeting {
    ApiVersions,
    /// For a TLS listener, where thousands of handshakes would occupy a small machine.
    Nothing,
}

/// The clients of one address. They run on one thread, until this is dropped.
pub(crate) struct Connections {
    shared: Arc<Shared>,
    count: usize,
    runtime: runtime::Handle,
    _stop: oneshot::Sender<()>,
}

struct Shared {
    address: SocketAddr,
    request: Option<Vec<u8>>,
    arrivals: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: usize,
    first_close: Option<Instant>,
    last_refusal: Option<Instant>,
}

impl Connections {
    /// Starts without any client.
    pub(crate) fn new(address: SocketAddr, greeting: Greeting) -> Result<Connections> {
        let request = encode_request(0, 1, "idle", &ApiVersionsRequest::default())?.concat();
        let shared = Arc::new(Shared {
            address,
            request: (greeting == Greeting::ApiVersions).then_some(request),
            arrivals: Semaphore::new(ARRIVALS),
            state: Mutex::default(),
        });
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        thread::Builder::new().spawn(move || runtime.block_on(stopped))?;
        Ok(Connections { shared, count: 0, runtime: handle, _stop: stop })
    }

    /// Adds clients, and waits until all are connected.
    pub(crate) fn add(&mut self, count: usize) -> Result<()> {
        for number in self.count..self.count + count {
            self.runtime.spawn(self.shared.clone().run_client(number));
        }
        self.count += count;
        self.wait_until_open()
    }

    pub(crate) fn wait_until_open(&self) -> Result<()> {
        let what = format!("{} connections to {}", self.count, self.shared.address);
        let open = || self.shared.state().open;
        wait_for(&what, TIMEOUT, || Ok((open() == self.count).then_some(())))
            .with_context(|| format!("{} are open", open()))
    }

    /// Returns the time at which the peer first closed a connection.
    pub(crate) fn first_close(&self) -> Option<Instant> {
        self.shared.state().first_close
    }
}

impl Shared {
    async fn run_client(self: Arc<Self>, number: usize) {
        let (mut random, mut backoff) = (Random::new(number as u64), BACKOFF);
        let mut arrival = self.arrivals.acquire().await.ok();
        loop {
            if let Some(mut stream) = self.attempt().await {
                drop(arrival.take());
                self.state().open += 1;
                let _ = stream.read_u8().await;
                self.state().first_close.get_or_insert_with(Instant::now);
                self.state().open -= 1;
                backoff = BACKOFF;
                // librdkafka reconnects at once, and the Java client after its backoff.
                if number.is_multiple_of(2) {
                    continue;
                }
            }
            sleep(backoff.mul_f64(0.8 + random.below(400) as f64 / 1e3)).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    async fn attempt(&self) -> Option<TcpStream> {
        if self.state().last_refusal.is_some_and(|time| time.elapsed() < REFUSAL) {
            return None;
        }
        let result = timeout(SETUP_TIMEOUT, self.connect()).await.ok()?;
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            self.state().last_refusal = Some(Instant::now());
        }
        result.ok()
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.address).await?;
        // Connections in TIME_WAIT would use up the local ports.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        if let Some(request) = &self.request {
            stream.write_all(request).await?;
            let size = stream.read_u32().await?;
            copy(&mut (&mut stream).take(size.into()), &mut sink()).await?;
        } else {
            // A full listen queue can drop a connection that the client takes for open.
            let keepalive = TcpKeepalive::new().with_time(SETUP_TIMEOUT);
            SockRef::from(&stream).set_tcp_keepalive(&keepalive.with_interval(SETUP_TIMEOUT))?;
        }
        Ok(stream)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn every_client_returns_after_a_restart() -> Result<()> {
        let address = (Ipv4Addr::LOCALHOST, quorate_testkit::free_port()?).into();
        let accept = |listener: TcpListener| -> Result<Vec<_>> {
            listener.set_nonblocking(true)?;
            (0..40).map(|_| wait_for("a client", TIMEOUT, || Ok(listener.accept().ok()))).collect()
        };
        let mut clients = Connections::new(address, Greeting::Nothing)?;
        let listener = TcpListener::bind(address)?;
        clients.add(40)?;
        let accepted = accept(listener)?;
        assert!(clients.first_close().is_none());
        drop(accepted);
        wait_for("a refusal", TIMEOUT, || Ok(clients.shared.state().last_refusal))?;
        assert!(clients.first_close().is_some());
        let _accepted = accept(TcpListener::bind(address)?)?;
        clients.wait_until_open()
    }
}
