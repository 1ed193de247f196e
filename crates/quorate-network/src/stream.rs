//! Turns a TCP connection into the stream that carries frames.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// Detects a vanished peer within two minutes. Kafka uses the system's default of two hours.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// The stream that frames are read from and written to.
pub(crate) type Stream = TcpStream;

/// Sets the socket options of an inbound or outbound connection.
pub(crate) fn plaintext(tcp: TcpStream) -> io::Result<Stream> {
    tcp.set_nodelay(true)?;
    SockRef::from(&tcp).set_tcp_keepalive(&KEEPALIVE)?;
    Ok(tcp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streams_have_keepalive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(SockRef::from(&plaintext(tcp).unwrap()).keepalive().unwrap());
    }
}
