//! The threads that keep handshakes and password hashing off the Raft thread.
//!
//! Inbound and outbound connections have separate threads, so that a flood of clients cannot delay
//! a node's own connections. The threads start on first use and serve the whole process.

use std::sync::LazyLock;
use std::task::Poll;
use std::{io, thread};

use quorate_security::rustls;
use quorate_security::tls::REVOCATION_POLL_INTERVAL;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The most SASL steps at a time. A step can wait for an identity provider.
const MAX_BLOCKING: usize = 4;

pub(super) static INBOUND: LazyLock<Lane> = LazyLock::new(|| Lane::start("quorate-accept"));
pub(super) static OUTBOUND: LazyLock<Lane> = LazyLock::new(|| Lane::start("quorate-connect"));

pub(super) struct Lane {
    runtime: io::Result<Handle>,
    blocking: Semaphore,
}

impl Lane {
    fn start(name: &str) -> Lane {
        let runtime = Builder::new_current_thread().thread_name(name).build().and_then(|runtime| {
            let handle = runtime.handle().clone();
            let run = move || runtime.block_on(std::future::pending::<()>());
            thread::Builder::new().name(name.to_owned()).spawn(run).map(|_| handle)
        });
        Lane { runtime, blocking: Semaphore::new(MAX_BLOCKING) }
    }

    /// Polls a future on this lane until it ends or the caller is cancelled. Its sockets stay
    /// registered with the caller's runtime.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let mut task = JoinSet::new();
        task.spawn_on(future, self.handle()?);
        Ok(task.join_next().await.expect("a task was spawned")?)
    }

    /// Repeats a revocation check on this lane until it has its lists. Other handshakes continue.
    pub(super) async fn await_revocation(
        &self,
        mut status: Poll<Result<(), rustls::Error>>,
        check: impl Fn() -> Poll<Result<(), rustls::Error>> + Clone + Send + 'static,
    ) -> io::Result<()> {
        let mut pause = REVOCATION_POLL_INTERVAL;
        loop {
            if let Poll::Ready(result) = status {
                return result.map_err(super::to_io);
            }
            tokio::time::sleep(pause).await;
            // Each check verifies the chain again.
            pause = (pause * 2).min(16 * REVOCATION_POLL_INTERVAL);
            let check = check.clone();
            status = self.run(async move { check() }).await?;
        }
    }

    /// Runs a function that blocks. Callers queue here, so that a cancelled one leaves no work.
    pub(super) async fn run_blocking<T: Send + 'static>(
        &'static self,
        function: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.blocking.acquire().await;
        let task = self.handle()?.spawn_blocking(move || {
            let _permit = permit;
            function()
        });
        Ok(task.await?)
    }

    fn handle(&self) -> io::Result<&Handle> {
        let failed = |error| io::Error::other(format!("cannot start a handshake thread: {error}"));
        self.runtime.as_ref().map_err(failed)
    }
}
