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
            let mut stream = inbound.encrypt(tcp, &mut caller, self.limits.rejections()).await?;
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
        inbound
            .log_in(Link { stream, reader, caller, api_versions }, first, self.limits.rejections())
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_core::ListenerName;
    use quorate_core::ids::Endpoints;
    use quorate_core::message::KRaftVersion;
    use quorate_rpc::server::ServerContext;
    use tokio::io::AsyncReadExt;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::sasl::NoCredentials;
    use crate::{Limits, Listener, ListenerConfig, ListenerSecurity, SecurityProtocol, Settings};

    #[tokio::test]
    async fn a_client_that_does_not_log_in_is_disconnected() {
        let name = ListenerName::new("C");
        let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=b;";
        let settings = Settings::new([
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.c.plain.sasl.jaas.config", jaas),
        ]);
        let protocol = SecurityProtocol::SaslPlaintext;
        let security =
            ListenerSecurity::new(&settings, &name, protocol, Arc::new(NoCredentials)).unwrap();
        let config = ListenerConfig {
            name,
            host: "127.0.0.1".to_owned(),
            port: 0,
            idle: Duration::from_secs(3600),
            patience: Duration::from_millis(100),
            request_max_bytes: 1 << 20,
        };
        let (_sender, context) = watch::channel(ServerContext {
            cluster_id: "cluster".to_owned(),
            kraft_version: KRaftVersion(1),
            listeners: Endpoints::new(),
        });
        let ((inbox, _requests), (snapshots, _wanted)) = (mpsc::channel(1), mpsc::channel(1));
        let limits = Limits::new(100, 100, 1 << 20, 1 << 20);
        let listener = Listener::bind(config, limits, context, inbox, snapshots, None, security);
        let listener = listener.await.unwrap();
        let mut client = TcpStream::connect(listener.address()).await.unwrap();
        let read = timeout(Duration::from_secs(60), client.read(&mut [0])).await;
        assert_eq!(read.expect("the connection stays open").unwrap(), 0);
    }
}
