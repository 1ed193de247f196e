//! TCP ports for nodes that start later, or restart.
//!
//! Ports lie below the kernel's ephemeral range. Otherwise a peer that keeps retrying a stopped
//! node could be assigned that node's port and connect to itself.
//!
//! A process reserves a block of TCP ports by binding the UDP port with the block's first number.
//! Concurrent test runs therefore never share a port, even while a node is down, and the kernel
//! releases the reservation when the process exits.

use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::sync::{LazyLock, Mutex, PoisonError};

use anyhow::{Context, Result};
use tokio::net::TcpSocket;

const PORTS: Range<u16> = 23_000..32_000;
const BLOCK: u16 = 50;

/// Returns an unused port of 127.0.0.1, reserved until this process exits.
pub fn free_port() -> Result<u16> {
    static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::new());
    ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner).allocate()
}

/// Returns `count` ports from [`free_port`].
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    (0..count).map(|_| free_port()).collect()
}

/// Returns a port of 127.0.0.1 that refuses connections. This process keeps it bound, so a node
/// that is told to connect to it cannot reach another program.
///
/// # Panics
/// If no port can be bound.
pub fn closed_port() -> u16 {
    static SOCKET: LazyLock<TcpSocket> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        socket
    });
    SOCKET.local_addr().expect("the socket is bound").port()
}

struct Allocator {
    reservations: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl Allocator {
    const fn new() -> Allocator {
        Allocator { reservations: Vec::new(), unused: 0..0 }
    }

    fn allocate(&mut self) -> Result<u16> {
        loop {
            if let Some(port) = self.unused.find(|port| can_bind(*port)) {
                return Ok(port);
            }
            let reserve =
                |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
            let block = PORTS.step_by(BLOCK.into()).find_map(reserve);
            let (first, socket) = block.with_context(|| format!("no free port in {PORTS:?}"))?;
            self.reservations.push(socket);
            self.unused = first..first + BLOCK;
        }
    }
}

/// Binds without listening: a child that another thread forks at this moment briefly inherits the
/// socket, and a listening socket would keep the node from binding.
fn can_bind(port: u16) -> bool {
    let bound = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())
    });
    bound.is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn independent_allocators_never_share_a_port() {
        let mut allocators = [Allocator::new(), Allocator::new()];
        let ports: BTreeSet<u16> =
            (0..150).map(|n| allocators[n % 2].allocate().unwrap()).collect();
        assert_eq!(ports.len(), 150);
    }

    #[test]
    fn a_port_in_use_is_skipped() {
        let mut allocator = Allocator::new();
        let port = allocator.allocate().unwrap();
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        allocator.unused.start = port;
        assert_ne!(allocator.allocate().unwrap(), port);
    }
}
