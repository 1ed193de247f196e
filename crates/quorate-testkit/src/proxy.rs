//! TCP proxies that limit bandwidth or block requests.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;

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
            let throttle = |bytes| {
                counter.fetch_add(bytes, Ordering::Relaxed);
                let seconds = bytes as f64 / f64::from(bytes_per_second);
                thread::sleep(Duration::from_secs_f64(seconds));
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

fn copy(mut from: &TcpStream, mut to: &TcpStream, after_write: impl Fn(usize)) {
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
