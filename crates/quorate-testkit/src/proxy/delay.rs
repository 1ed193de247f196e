//! A proxy that adds latency.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

const CHUNK_BYTES: usize = 32 << 10;
/// With this many chunks in flight in one direction, the proxy stops reading.
const MAX_CHUNKS: usize = 1024;

/// A proxy that delays each direction by half a round trip. The TCP handshake is not delayed.
///
/// Dropping it closes the listener. Open connections last until their ends close them.
#[derive(Debug)]
pub struct DelayedLink {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl DelayedLink {
    /// Starts a proxy from `listen`, whose port may be 0, to `target`.
    pub fn start(listen: SocketAddr, target: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind(listen)?;
        let link = DelayedLink { address: listener.local_addr()?, is_stopped: Arc::default() };
        let is_stopped = link.is_stopped.clone();
        thread::spawn(move || {
            let clients = listener.incoming().map_while(Result::ok);
            for client in clients.take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                thread::spawn(move || {
                    let Ok(server) = TcpStream::connect(target) else { return };
                    thread::scope(|scope| {
                        scope.spawn(|| copy_delayed(&client, &server, round_trip / 2));
                        copy_delayed(&server, &client, round_trip / 2);
                    });
                });
            }
        });
        Ok(link)
    }

    /// Returns the address on which the proxy listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for DelayedLink {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wakes the acceptor.
        let _ = TcpStream::connect(self.address);
    }
}

/// Reads on one thread and writes on another, so that a waiting chunk does not delay the next.
fn copy_delayed(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, chunks) = mpsc::sync_channel::<(Instant, Vec<u8>)>(MAX_CHUNKS);
    let _ = to.set_nodelay(true);
    thread::scope(move |scope| {
        scope.spawn(move || {
            for (due, chunk) in chunks {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if to.write_all(&chunk).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Write);
        });
        let mut buffer = [0; CHUNK_BYTES];
        loop {
            // An empty chunk delays the end of the stream.
            let len = from.read(&mut buffer).unwrap_or(0);
            if sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_err() || len == 0 {
                break;
            }
        }
        drop(sender);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_arrive_in_order_after_a_round_trip() -> io::Result<()> {
        let (any, round_trip) = (SocketAddr::from(([127, 0, 0, 1], 0)), Duration::from_millis(20));
        let listener = TcpListener::bind(any)?;
        let link = DelayedLink::start(any, listener.local_addr()?, round_trip)?;
        let mut client = TcpStream::connect(link.address())?;
        let (server, _) = listener.accept()?;
        thread::spawn(move || io::copy(&mut &server, &mut &server));
        let sent: Vec<u8> = (0..251).cycle().take(5 * CHUNK_BYTES).collect();
        let (start, mut received) = (Instant::now(), Vec::new());
        client.write_all(&sent)?;
        client.shutdown(Shutdown::Write)?;
        client.peek(&mut [0])?;
        assert!(start.elapsed() >= round_trip);
        client.read_to_end(&mut received)?;
        assert_eq!(received, sent);
        Ok(())
    }
}
