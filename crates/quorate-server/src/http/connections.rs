//! Limits on the number of HTTP connections, their lifetime and the size of their requests.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{Timeout, timeout};

/// It fits into the file descriptors that a node keeps back from its Kafka listeners.
const MAX_CONNECTIONS: usize = 32;
const MAX_LIFETIME: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: usize = 32 << 10;

/// At the limit, a new connection replaces the oldest, so that idle clients cannot lock out probes.
pub(super) struct BoundedListener {
    listener: TcpListener,
    open: Connections,
}

/// The connections of all HTTP listeners, oldest first. Dropping a sender closes its connection.
pub(super) type Connections = Arc<Mutex<VecDeque<oneshot::Sender<()>>>>;

pub(super) struct BoundedStream {
    stream: TcpStream,
    /// Completes when the connection must close, and is then removed.
    end: Option<Pin<Box<Timeout<oneshot::Receiver<()>>>>>,
    bytes_read: usize,
}

impl BoundedListener {
    pub(super) fn new(listener: TcpListener, open: Connections) -> BoundedListener {
        BoundedListener { listener, open }
    }
}

impl Listener for BoundedListener {
    type Io = BoundedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (BoundedStream, SocketAddr) {
        // The last connection reads its request, and a replaced one closes, before the next.
        tokio::task::yield_now().await;
        let (stream, address) = Listener::accept(&mut self.listener).await;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|connection| !connection.is_closed());
        if open.len() >= MAX_CONNECTIONS {
            open.pop_front();
        }
        let (close, closed) = oneshot::channel();
        open.push_back(close);
        let end = Some(Box::pin(timeout(MAX_LIFETIME, closed)));
        (BoundedStream { stream, end, bytes_read: 0 }, address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl BoundedStream {
    fn open(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        self.end.take_if(|end| end.as_mut().poll(cx).is_ready());
        match self.end {
            Some(_) => Ok(Pin::new(&mut self.stream)),
            None => Err(ErrorKind::TimedOut.into()),
        }
    }
}

impl AsyncRead for BoundedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(self.open(cx)?.poll_read(cx, buffer))?;
        self.bytes_read += buffer.filled().len() - before;
        if self.bytes_read > MAX_REQUEST_BYTES {
            buffer.set_filled(before);
            return Poll::Ready(Err(ErrorKind::InvalidData.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BoundedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
