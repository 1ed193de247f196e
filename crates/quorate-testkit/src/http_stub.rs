//! An HTTP or HTTPS server on loopback that stands in for a JSON API.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::pki::Identity;

type Respond = dyn Fn(&str, &str, String) -> (u16, String) + Send + Sync;

/// Serves one request on each connection, until it is dropped.
#[derive(Debug)]
pub struct HttpStub {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl HttpStub {
    /// Serves HTTPS with `identity`, or else HTTP. `respond` gets the path, the Authorization
    /// header and the body, and returns the status and the body.
    ///
    /// The status 0 closes the connection instead. With 429, the body is also sent as `Retry-After`.
    pub fn start(
        identity: Option<&Identity>,
        respond: impl Fn(&str, &str, String) -> (u16, String) + Send + Sync + 'static,
    ) -> Result<Self> {
        let tls = identity.map(tls_config).transpose()?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let stub = Self { address: listener.local_addr()?, stopped: Arc::default() };
        let (stopped, respond) = (stub.stopped.clone(), Arc::new(respond));
        std::thread::spawn(move || {
            let sockets = listener.incoming().flatten();
            for socket in sockets.take_while(|_| !stopped.load(Ordering::SeqCst)) {
                let (tls, respond) = (tls.clone(), respond.clone());
                // A failure is the client's to report.
                std::thread::spawn(move || match tls {
                    None => serve(socket, &*respond),
                    Some(tls) => {
                        serve(StreamOwned::new(ServerConnection::new(tls)?, socket), &*respond)
                    }
                });
            }
        });
        Ok(stub)
    }

    /// Returns the listener's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for HttpStub {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(stream: impl Read + Write, respond: &Respond) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<String> = head.collect();
    let header = |name: &str| {
        let mut fields = head.iter().filter_map(|line| line.split_once(": "));
        fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    };
    let path = head.first().and_then(|line| line.split(' ').nth(1)).context("no request line")?;
    let mut body = String::new();
    let length = header("content-length").unwrap_or("0").parse()?;
    reader.by_ref().take(length).read_to_string(&mut body)?;
    let (status, body) = respond(path, header("authorization").unwrap_or_default(), body);
    let retry = match status {
        0 => return Ok(()),
        429 => format!("Retry-After: {body}\r\n"),
        _ => String::new(),
    };
    let response = format!(
        "HTTP/1.1 {status} Status\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         {retry}Connection: close\r\n\r\n{body}",
        body.len()
    );
    reader.get_mut().write_all(response.as_bytes())?;
    Ok(reader.get_mut().flush()?)
}

fn tls_config(identity: &Identity) -> Result<Arc<ServerConfig>> {
    let chain = CertificateDer::pem_slice_iter(identity.chain_pem().as_bytes());
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem().as_bytes())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let chain = chain.collect::<Result<_, _>>()?;
    Ok(Arc::new(builder?.with_no_client_auth().with_single_cert(chain, key)?))
}
