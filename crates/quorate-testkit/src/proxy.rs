//! A TCP proxy that limits bandwidth.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::Result;

/// A proxy to a port of 127.0.0.1 that delivers responses slowly. It runs until the process exits.
#[derive(Debug)]
pub struct SlowLink {
    port: u16,
    carried: Arc<AtomicUsize>,
}

impl SlowLink {
    /// Starts a proxy to `target`. The limit applies to each connection.
    pub fn start(target: u16, bytes_per_second: u32) -> Result<SlowLink> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let link = SlowLink { port: listener.local_addr()?.port(), carried: Arc::default() };
        let carried = link.carried.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, target)) else {
                    continue;
                };
                let carried = carried.clone();
                let throttle = move |bytes| {
                    carried.fetch_add(bytes, Ordering::Relaxed);
                    let seconds = bytes as f64 / f64::from(bytes_per_second);
                    thread::sleep(Duration::from_secs_f64(seconds));
                };
                thread::spawn(move || {
                    thread::scope(|scope| {
                        scope.spawn(|| copy(&client, &server, |_| {}));
                        copy(&server, &client, throttle);
                    });
                });
            }
        });
        Ok(link)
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
