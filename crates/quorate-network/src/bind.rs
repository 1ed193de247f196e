//! The sockets of a listening address.
//!
//! Differs from Kafka, which binds one address of a name: a name is bound in both IP families,
//! because Java clients dial only its IPv4 address, and most others prefer IPv6.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::task::Poll;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpStream, lookup_host};
use tracing::warn;

/// All brokers connect to a new leader at once. A full backlog would delay voters by a second.
const BACKLOG: i32 = 4096;
/// A port that the system picks in one family can be taken in the other.
const FREE_PORT_ATTEMPTS: usize = 8;

/// Returns one or two non-blocking sockets with the same port. An empty host stands for all
/// addresses. Resolving a name blocks.
///
/// # Errors
/// No address can be bound, or the port is taken at the IPv4 address.
pub fn bind_host(host: &str, port: u16) -> io::Result<Vec<TcpListener>> {
    match host {
        "" => {
            let socket = listen((Ipv6Addr::UNSPECIFIED, port).into());
            // A host without IPv6.
            Ok(vec![socket.or_else(|_| listen((Ipv4Addr::UNSPECIFIED, port).into()))?])
        }
        _ => bind_families(&Vec::from_iter((host, port).to_socket_addrs()?)),
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        // As in Java, the wildcard accepts IPv4 too, whatever net.ipv6.bindv6only says.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn bind_families(addresses: &[SocketAddr]) -> io::Result<Vec<TcpListener>> {
    let is_any_port = addresses.iter().all(|address| address.port() == 0);
    let attempts = if is_any_port { FREE_PORT_ATTEMPTS } else { 1 };
    let attempt = || bind_first_of_each(addresses, is_any_port);
    (1..attempts).fold(attempt(), |result, _| result.or_else(|_| attempt()))
}

fn bind_first_of_each(addresses: &[SocketAddr], is_any_port: bool) -> io::Result<Vec<TcpListener>> {
    let is_ipv4 = |address: &SocketAddr| address.ip().to_canonical().is_ipv4();
    let (mut sockets, mut bound, mut taken) = (Vec::new(), Vec::<SocketAddr>::new(), Vec::new());
    let mut last_error = io::Error::new(ErrorKind::InvalidInput, "the name has no address");
    for mut address in addresses.iter().copied() {
        let excludes = |other: &SocketAddr| {
            is_ipv4(other) == is_ipv4(&address)
                || other.ip().is_unspecified()
                || address.ip().is_unspecified()
        };
        if bound.iter().any(excludes) {
            continue;
        }
        address.set_port(bound.first().unwrap_or(&address).port());
        match listen(address) {
            Ok(socket) => {
                bound.push(socket.local_addr()?);
                sockets.push(socket);
            }
            Err(error) if error.kind() == ErrorKind::AddrInUse => taken.push((address, error)),
            Err(error) => last_error = error,
        }
    }
    taken.retain(|(address, _)| bound.iter().all(|other| is_ipv4(other) != is_ipv4(address)));
    for (address, error) in taken {
        // At the IPv4 address, every broker would reach the other program.
        if is_ipv4(&address) || is_any_port || sockets.is_empty() {
            return Err(error);
        }
        warn!(%address, "the port is taken at the IPv6 address; listening only on IPv4");
    }
    if sockets.is_empty() { Err(last_error) } else { Ok(sockets) }
}

/// The sockets of one listener. There is at least one.
pub(crate) struct Sockets(Vec<tokio::net::TcpListener>);

impl Sockets {
    /// Like [`bind_host`], but does not block.
    pub(crate) async fn bind(host: &str, port: u16) -> io::Result<Sockets> {
        Sockets::new(match host {
            "" => bind_host(host, port)?,
            _ => bind_families(&Vec::from_iter(lookup_host((host, port)).await?))?,
        })
    }

    fn new(sockets: Vec<TcpListener>) -> io::Result<Sockets> {
        let sockets = sockets.into_iter().map(tokio::net::TcpListener::from_std);
        sockets.collect::<io::Result<_>>().map(Sockets)
    }

    pub(crate) fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.0.iter().map(tokio::net::TcpListener::local_addr).collect()
    }

    /// The sockets take turns, so that a flood in one family does not shut out the other.
    pub(crate) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let accepted = poll_fn(|cx| {
            let mut polls = self.0.iter().map(|socket| socket.poll_accept(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let accepted = accepted.await;
        self.0.rotate_left(1);
        accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind(ips: &[&str], port: u16) -> io::Result<Sockets> {
        let addresses = ips.iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), port));
        Sockets::new(bind_families(&Vec::from_iter(addresses))?)
    }

    #[tokio::test]
    async fn a_name_is_served_at_its_first_usable_address_of_each_family() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        for (name, mut expected) in [
            (&["::1", "127.0.0.1", "127.0.0.2"][..], vec!["::1", "127.0.0.1"]),
            (&["127.0.0.1", "127.0.0.1", "::1"], vec!["127.0.0.1", "::1"]),
            // A link-local address without an interface cannot be bound.
            (&["fe80::1", "127.0.0.1", "::"], vec!["127.0.0.1"]),
        ] {
            expected.retain(|ip| has_ipv6 || *ip != "::1");
            let mut sockets = bind(name, 0).unwrap();
            let addresses = sockets.addresses().unwrap();
            assert_eq!(Vec::from_iter(addresses.iter().map(|it| it.ip().to_string())), expected);
            for address in addresses.iter().rev() {
                assert_eq!(address.port(), addresses[0].port());
                let client = TcpStream::connect(address).await.unwrap();
                assert_eq!(sockets.accept().await.unwrap().1, client.local_addr().unwrap());
            }
        }
        assert!(bind(&["fe80::1"], 0).is_err() && bind(&[], 0).is_err());
    }

    #[tokio::test]
    async fn a_port_that_is_taken_at_the_ipv4_address_is_an_error() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        for name in [["::1", "127.0.0.1"], ["127.0.0.1", "::1"]] {
            let error = bind(&name, other.local_addr().unwrap().port()).err().unwrap();
            assert_eq!(error.kind(), ErrorKind::AddrInUse);
        }
    }
}
