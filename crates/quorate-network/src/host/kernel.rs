//! Reads the state of a TCP connection from Linux, through `sock_diag(7)`.
//!
//! The socket option `TCP_INFO` has the same data, but needs unsafe code. A query names one
//! connection, so its cost does not depend on the number of sockets. It needs no privilege.
//!
//! The crate `netlink-packet-sock-diag` would reject the shorter `tcp_info` of Linux before 5.4.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const AF_NETLINK: i32 = 16;
const IPPROTO_TCP: u8 = 6;
const NETLINK_SOCK_DIAG: i32 = 4;
const NLM_F_REQUEST: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_INFO: u16 = 2;

/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
// Offsets in a response.
const MESSAGE_TYPE: usize = 4;
const ERROR_NUMBER: usize = 16;
const ATTRIBUTES: usize = 88;
// Offsets in `tcp_info`. The last field exists since Linux 4.2.
const TCPI_UNACKED: usize = 24;
const TCPI_RTT: usize = 68;
const TCPI_RTTVAR: usize = 72;
const TCPI_SEGS_IN: usize = 140;

/// The state of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct TcpInfo {
    /// The segments that were sent, and are not acknowledged yet.
    pub(super) unacknowledged: u32,
    /// The segments that have arrived, including bare acknowledgements. It wraps around.
    pub(super) received: u32,
    /// A high estimate of the round trip: its mean plus four deviations, as in RFC 6298.
    pub(super) round_trip: Duration,
}

/// A socket for queries.
pub(super) struct Kernel(Socket);

impl Kernel {
    pub(super) fn open() -> io::Result<Kernel> {
        if !cfg!(target_os = "linux") {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "this system is not Linux"));
        }
        let protocol = Protocol::from(NETLINK_SOCK_DIAG);
        let socket = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, Some(protocol))?;
        // Linux responds before `send` returns. An emulation that does not must not block Raft.
        socket.set_nonblocking(true)?;
        Ok(Kernel(socket))
    }

    pub(super) fn read(&self, local: SocketAddr, remote: SocketAddr) -> io::Result<TcpInfo> {
        self.0.send(&request(local, remote))?;
        let mut buffer = [0; 2048];
        let length = (&self.0).read(&mut buffer)?;
        let response = &buffer[..length];
        if field(response, MESSAGE_TYPE).map(u16::from_ne_bytes) == Some(NLMSG_ERROR)
            && let Some(negated) = field(response, ERROR_NUMBER).map(i32::from_ne_bytes)
        {
            return Err(io::Error::from_raw_os_error(negated.saturating_neg()));
        }
        parse(response).ok_or_else(|| io::Error::other("the response has no complete tcp_info"))
    }
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let (family, interface) = match remote {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(remote) => (AF_INET6, remote.scope_id()),
    };
    let sequence_and_sender = [0; 8];
    let extensions = 1 << (INET_DIAG_INFO - 1);
    let any_state = [0xff; 4];
    let no_cookie = [0xff; 8];
    let fields: [&[u8]; _] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_sender,
        &[family, IPPROTO_TCP, extensions, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        &interface.to_ne_bytes(),
        &no_cookie,
    ];
    let request = fields.concat();
    assert_eq!(request.len(), REQUEST_BYTES as usize);
    request
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn parse(response: &[u8]) -> Option<TcpInfo> {
    let mut attributes = response.get(ATTRIBUTES..)?;
    // An attribute has a length that includes its header, a type, a value and padding.
    let info = loop {
        let length = usize::from(u16::from_ne_bytes(field(attributes, 0)?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes(field(attributes, 2)?) == INET_DIAG_INFO {
            break value;
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    };
    let number = |offset| field(info, offset).map(u32::from_ne_bytes);
    let round_trip_us = u64::from(number(TCPI_RTT)?) + 4 * u64::from(number(TCPI_RTTVAR)?);
    Some(TcpInfo {
        unacknowledged: number(TCPI_UNACKED)?,
        received: number(TCPI_SEGS_IN)?,
        round_trip: Duration::from_micros(round_trip_us),
    })
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_kernel_acknowledges_for_a_process_that_accepts_and_reads_nothing() {
        let kernel = Kernel::open().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let mut tcp = TcpStream::connect((host, port)).unwrap();
            let local = tcp.local_addr().unwrap();
            let remote = tcp.peer_addr().unwrap();
            let before = kernel.read(local, remote).unwrap();
            assert!(before.round_trip > Duration::ZERO);
            tcp.write_all(b"probe").unwrap();
            let is_acknowledged = (0..3000).any(|_| {
                std::thread::sleep(Duration::from_millis(10));
                let after = kernel.read(local, remote).unwrap();
                after.unacknowledged == 0 && after.received > before.received
            });
            assert!(is_acknowledged, "{host}");
            assert_eq!(kernel.read(local, local).unwrap_err().kind(), io::ErrorKind::NotFound);
        }
    }

    #[test]
    fn a_short_or_malformed_response_is_rejected() {
        for length in 0..300 {
            assert!([0, 2, 0xff].iter().all(|byte| parse(&vec![*byte; length]).is_none()));
        }
    }
}
