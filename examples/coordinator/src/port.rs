//! One port for the service's clients and for the other nodes.

use std::convert::Infallible;
use std::time::Duration;

use quorate_node::app::{Replicated, Result};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::{Store, api};

/// Accepts the connections to the advertised address. The node itself listens on loopback.
pub async fn serve(listener: TcpListener, node: &Replicated<Store>) -> Infallible {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let node = node.clone();
                tokio::spawn(async move {
                    if let Err(error) = route(stream, node).await {
                        tracing::debug!(%peer, error, "a connection has failed");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn route(mut stream: TcpStream, node: Replicated<Store>) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Ok(());
    }
    // Another node begins with the size of a request, or with a TLS handshake.
    if !matches!(first, [0x00 | 0x16]) {
        return api::serve(stream, node).await;
    }
    let mut local = TcpStream::connect(node.local_addresses()).await?;
    local.set_nodelay(true)?;
    copy_bidirectional(&mut stream, &mut local).await?;
    Ok(())
}
