//! Authenticates a connection before the listener serves it, and again when its session ends.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use quorate_rpc::server::Decoded;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Server;
use crate::caller::Caller;
use crate::frame::FrameReader;
use crate::limits::PendingSlot;
use crate::security::{Inbound, Link};
use crate::stream::Stream;

impl Server {
    pub(super) async fn serve_secure(
        self: Arc<Self>,
        inbound: Arc<Inbound>,
        tcp: TcpStream,
        peer: SocketAddr,
        slot: PendingSlot,
        evicted: oneshot::Receiver<()>,
    ) {
        let (name, deadline) = (&self.config.name, self.config.patience);
        let (mut caller, mut reader) = (Caller::anonymous(peer), FrameReader::default());
        // Boxed, so that an established connection does not keep the memory of its login.
        let login = Box::pin(timeout(deadline, async {
            let mut stream = inbound.encrypt(tcp, &mut caller).await?;
            self.log_in(&mut stream, &mut reader, &mut caller, None).await.then_some(stream)
        }));
        let result = tokio::select! {
            biased;
            _ = evicted => return,
            result = login => result,
        };
        drop(slot);
        let problem = match result {
            Ok(Some(stream)) => match self.limits.admit(name, peer) {
                Ok((admission, evicted)) => {
                    return self.serve(stream, reader, caller, admission, evicted).await;
                }
                Err(limit) => limit.to_string(),
            },
            Ok(None) => return,
            Err(_) => format!("the client did not authenticate within {deadline:?}"),
        };
        self.limits.complain(name, peer, &problem);
    }

    /// Runs a re-authentication that has begun with `handshake`.
    pub(super) async fn renew(
        &self,
        stream: &mut Stream,
        reader: &mut FrameReader,
        caller: &mut Caller,
        handshake: Bytes,
    ) -> Result<(), String> {
        let login = self.log_in(stream, reader, caller, Some(handshake));
        match timeout(self.config.patience, login).await {
            Ok(true) => Ok(()),
            _ => Err(format!("{} did not complete its re-authentication", caller.principal)),
        }
    }

    async fn log_in(
        &self,
        stream: &mut Stream,
        reader: &mut FrameReader,
        caller: &mut Caller,
        first: Option<Bytes>,
    ) -> bool {
        let Some(inbound) = &self.security.inbound else { return false };
        let api_versions = &|request| match self.decode_allowed(request) {
            Ok(Decoded::Answer(response)) => Some(response),
            _ => None,
        };
        inbound.log_in(Link { stream, reader, caller, api_versions }, first).await
    }
}
