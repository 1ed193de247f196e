//! TLS and SASL on connections. `quorate-security` has the cryptography and reads the settings.

mod inbound;
mod lane;
mod outbound;
mod reload;

use std::io;

use quorate_security::{rustls, tls};

pub(crate) use self::inbound::{Inbound, Link, Session};
pub(crate) use self::outbound::Outbound;

/// Returns once each handshake that is ready has had its turn. A listener that accepted faster than
/// that would evict every handshake, a voter's too, before the thread had reached it.
pub(crate) async fn wait_for_queued_handshakes() {
    // A thread that cannot start is reported by each handshake.
    drop(lane::INBOUND.run(async {}).await);
}

/// Wraps an error as tokio-rustls does.
pub(crate) fn to_io(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the cause and the next step if TLS has failed, as opposed to the socket.
pub(crate) fn explain(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    Some(format!("TLS failed: {}", tls::explain(error)))
}
