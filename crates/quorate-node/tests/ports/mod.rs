//! Ports for nodes that a test starts later, or again.

use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};

/// A port of 127.0.0.1 on which nothing listens, and that no other test of this process gets.
///
/// It lies below those that the kernel gives away: one of those may be the end of somebody's connection by the time the node
/// wants it. Nor is it tried by binding it: a process that another test starts just then would hold it for a moment.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Runs side by side begin at different places.
    let start = std::process::id() % 50 * 200;
    std::iter::repeat_with(|| 10_000 + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % 10_000)
        .map(|port| u16::try_from(port).expect("a port"))
        .take(10_000)
        .find(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err())
        .expect("a free port")
}
