//! TCP proxies that limit bandwidth, add latency, block requests or stop.

pub(crate) mod delay;

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bytes::Bytes;

/// The delay that a [`SlowLink`] makes up for. Sleeps last longer than requested, which would
/// otherwise lower a high rate.
const MAX_ARREARS: Duration = Duration::from_millis(20);

/// A proxy to a port of 127.0.0.1 that delivers responses slowly. It runs until the process exits.
#[derive(Debug)]
pub struct SlowLink {
    port: u16,
    carried: Arc<AtomicUsize>,
}

impl SlowLink {
    /// Starts a proxy to `target`. The limit applies to each connection.
    pub fn start(target: u16, bytes_per_second: u32) -> Result<SlowLink> {
        let carried = Arc::<AtomicUsize>::default();
        let counter = carried.clone();
        let port = serve(target, move |client, server| {
            let mut free_at = Instant::now();
            let throttle = |bytes| {
                counter.fetch_add(bytes, Ordering::Relaxed);
                let seconds = bytes as f64 / f64::from(bytes_per_second);
                let now = Instant::now();
                free_at += free_at.elapsed().saturating_sub(MAX_ARREARS);
                free_at += Duration::from_secs_f64(seconds);
                thread::sleep(free_at.saturating_duration_since(now));
            };
            thread::scope(|scope| {
                scope.spawn(|| copy(client, server, |_| {}));
                copy(server, client, throttle);
            });
        })?;
        Ok(SlowLink { port, carried })
    }

    /// Returns the proxy's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the number of response bytes delivered so far.
    pub fn carried(&self) -> usize {
        self.carried.load(Ordering::Relaxed)
    }
}

/// A proxy from another loopback address to the same port of 127.0.0.1. It runs until it is stopped
/// or the process exits.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    /// Returns both ends of each connection, which are dropped when it closes.
    acceptor: JoinHandle<Vec<Weak<[TcpStream; 2]>>>,
}

impl Relay {
    /// Starts a proxy that listens on `host`.
    pub fn start(host: Ipv4Addr, port: u16) -> Result<Relay> {
        let (listener, is_stopped) =
            (TcpListener::bind((host, port))?, Arc::<AtomicBool>::default());
        let must_stop = is_stopped.clone();
        let acceptor = thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok);
            let clients = clients.take_while(|_| !must_stop.load(Ordering::SeqCst));
            let connections = clients.filter_map(|client| {
                let ends =
                    Arc::new([client, TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?]);
                for (from, ends) in [(0, ends.clone()), (1, ends.clone())] {
                    thread::spawn(move || copy(&ends[from], &ends[1 - from], |_| {}));
                }
                Some(Arc::downgrade(&ends))
            });
            connections.collect()
        });
        Ok(Relay { address: (host, port).into(), is_stopped, acceptor })
    }

    /// Closes the listener and then every connection. Returns the number of those connections.
    pub fn stop(self) -> Result<usize> {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wakes the acceptor, unless a client has done so and the listener is already closed.
        let _ = TcpStream::connect(self.address);
        let connections = self.acceptor.join().map_err(|_| anyhow!("the proxy panicked"))?;
        let open: Vec<_> = connections.iter().filter_map(Weak::upgrade).collect();
        for stream in open.iter().flat_map(|ends| ends.iter()) {
            let _ = stream.shutdown(Shutdown::Both);
        }
        Ok(open.len())
    }
}

/// Selects requests by their frames, which start at the API key.
type Filter = fn(Bytes) -> bool;

/// A proxy to a port of 127.0.0.1 that closes the connection instead of delivering certain
/// requests, so that the client sends them again later. It runs until the process exits.
#[derive(Debug)]
pub struct RequestFilter {
    port: u16,
    is_blocked: Arc<Mutex<Filter>>,
}

impl RequestFilter {
    /// Starts a proxy to `target` that blocks nothing.
    pub fn start(target: u16) -> Result<RequestFilter> {
        let is_blocked: Arc<Mutex<Filter>> = Arc::new(Mutex::new(|_| false));
        let filter = is_blocked.clone();
        let port = serve(target, move |client, server| {
            thread::scope(|scope| {
                scope.spawn(|| copy(server, client, |_| {}));
                let _ = copy_requests(client, server, &filter);
                let _ = server.shutdown(Shutdown::Both);
            });
        })?;
        Ok(RequestFilter { port, is_blocked })
    }

    /// Returns the proxy's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Replaces the filter.
    pub fn block(&self, is_blocked: fn(Bytes) -> bool) {
        *self.is_blocked.lock().unwrap_or_else(PoisonError::into_inner) = is_blocked;
    }
}

/// Listens on a new port, and relays each client to `target` on a thread of its own.
fn serve(
    target: u16,
    relay: impl Fn(&TcpStream, &TcpStream) + Clone + Send + 'static,
) -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)) else { continue };
            let relay = relay.clone();
            thread::spawn(move || relay(&client, &server));
        }
    });
    Ok(port)
}

fn copy_requests(
    mut from: &TcpStream,
    mut to: &TcpStream,
    is_blocked: &Mutex<Filter>,
) -> std::io::Result<()> {
    to.set_nodelay(true)?;
    loop {
        let (mut size, mut frame) = ([0; 4], Vec::new());
        from.read_exact(&mut size)?;
        from.take(u32::from_be_bytes(size).into()).read_to_end(&mut frame)?;
        let bytes = [&size[..], &frame].concat();
        if is_blocked.lock().unwrap_or_else(PoisonError::into_inner)(frame.into()) {
            return Ok(());
        }
        to.write_all(&bytes)?;
    }
}

fn copy(mut from: &TcpStream, mut to: &TcpStream, mut after_write: impl FnMut(usize)) {
    let mut buffer = [0; 8192];
    let _ = to.set_nodelay(true);
    while let Ok(len @ 1..) = from.read(&mut buffer)
        && to.write_all(&buffer[..len]).is_ok()
    {
        after_write(len);
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
