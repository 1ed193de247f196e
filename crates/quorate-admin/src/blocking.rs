//! Entry points for synchronous code.

use std::time::Duration;

use quorate_rpc::api_versions::Versions;
use quorate_wire::message::{DescribeReplicaResponse, Request};
use tokio::runtime::{Builder, Runtime};

use crate::{Connection, Connector, Endpoint, ErrorKind, QuorumDescription, Result};

/// Runs an operation to completion on a temporary runtime.
///
/// A [`Connection`] cannot outlive the call; use a [`BlockingConnection`] to keep one open.
///
/// # Panics
/// If called from asynchronous code.
pub fn block_on<T>(operation: impl Future<Output = Result<T>>) -> Result<T> {
    runtime()?.block_on(operation)
}

/// A [`Connection`] with its own runtime. Using or dropping it in asynchronous code panics.
#[derive(Debug)]
pub struct BlockingConnection {
    connection: Connection,
    runtime: Runtime,
}

impl BlockingConnection {
    /// See [`Connection::open`].
    pub fn open(
        connector: &Connector,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<BlockingConnection> {
        let runtime = runtime()?;
        let connection = runtime.block_on(Connection::open(connector, endpoint, timeout))?;
        Ok(BlockingConnection { connection, runtime })
    }

    /// See [`Connection::versions`].
    pub fn versions(&self) -> &Versions {
        self.connection.versions()
    }

    /// See [`Connection::send`].
    pub fn send<Q: Request>(&mut self, request: &Q) -> Result<Q::Response> {
        self.runtime.block_on(self.connection.send(request))
    }

    /// See [`Connection::describe_replica`].
    pub fn describe_replica(&mut self) -> Result<DescribeReplicaResponse> {
        self.runtime.block_on(self.connection.describe_replica())
    }

    /// See [`Connection::describe_quorum`].
    pub fn describe_quorum(&mut self) -> Result<Option<QuorumDescription>> {
        self.runtime.block_on(self.connection.describe_quorum())
    }
}

fn runtime() -> Result<Runtime> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| {
        ErrorKind::Runtime.error(format!("cannot start the async runtime: {error}"))
    })
}
