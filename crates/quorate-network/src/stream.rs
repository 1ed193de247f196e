//! Turns a TCP connection into the stream that carries frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// Detects a vanished peer within two minutes. Kafka uses the system's default of two hours.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// The stream that frames are read from and written to. TLS buffers writes until a flush.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    /// Once the peer is revoked, every operation fails, including one that is waiting.
    #[cfg(feature = "security")]
    Tls(
        Box<tokio_rustls::TlsStream<tokio::io::BufReader<TcpStream>>>,
        Option<std::sync::Arc<quorate_security::tls::RevocationWatch>>,
    ),
}

impl Stream {
    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Stream::Plain(tcp) => tcp,
            #[cfg(feature = "security")]
            Stream::Tls(tls, _) => tls.get_ref().0.get_ref(),
        }
    }
}

/// Sets the socket options of an inbound or outbound connection.
pub(crate) fn configure(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    SockRef::from(tcp).set_tcp_keepalive(&KEEPALIVE)
}

macro_rules! delegate {
    ($stream:ident.$method:ident($cx:ident $(, $argument:expr)*)) => {
        match $stream.get_mut() {
            Stream::Plain(tcp) => Pin::new(tcp).$method($cx $(, $argument)*),
            #[cfg(feature = "security")]
            Stream::Tls(tls, watch) => match watch.as_ref().map(|it| it.check($cx.waker())) {
                Some(Err(error)) => Poll::Ready(Err(crate::security::to_io(error))),
                _ => Pin::new(tls).$method($cx $(, $argument)*),
            },
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match delegate!(self.poll_read(cx, buf)) {
            // Frames have a length, so a missing TLS close_notify cannot hide a truncation.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Poll::Ready(Ok(()))
            }
            poll => poll,
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(cx, buf))
    }

    /// With TLS, the slices share records, so a small frame is one record and one system call.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streams_have_keepalive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        configure(&tcp).unwrap();
        assert!(SockRef::from(&tcp).keepalive().unwrap());
    }
}
