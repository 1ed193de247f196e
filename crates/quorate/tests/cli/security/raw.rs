//! A client that sends any frame at any time, and carries on after a failed login.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use quorate_admin::Endpoint;
use quorate_rpc::client::decode_answer;
use quorate_security::Settings;
use quorate_security::rustls::{ClientConnection, StreamOwned};
use quorate_security::tls::ClientTls;
use quorate_wire::frame::encode_request;
use quorate_wire::message::{
    Request, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};

use super::Pairs;
use crate::support::TIMEOUT;

trait Socket: Read + Write {}
impl<T: Read + Write> Socket for T {}

pub(super) struct Raw(Box<dyn Socket>);

impl Raw {
    pub(super) fn plain(endpoint: &Endpoint) -> Raw {
        Raw(Box::new(tcp(endpoint)))
    }

    pub(super) fn tls(endpoint: &Endpoint, client: &Pairs) -> Raw {
        let tls = ClientTls::new(&Settings::new(client.iter().cloned())).unwrap();
        let session = ClientConnection::new(tls.config(), tls.server_name(&endpoint.host).unwrap());
        Raw(Box::new(StreamOwned::new(session.unwrap(), tcp(endpoint))))
    }

    /// Sends a frame without its size. Returns `None` if the node closes the connection.
    pub(super) fn exchange(&mut self, frame: &[u8]) -> Option<Bytes> {
        let size = u32::try_from(frame.len()).unwrap().to_be_bytes();
        self.0.write_all(&[&size, frame].concat()).and_then(|()| self.0.flush()).ok()?;
        let mut size = [0; 4];
        if let Err(error) = self.0.read_exact(&mut size) {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "the connection stays open");
            return None;
        }
        let mut response = Vec::new();
        let size = u64::from(u32::from_be_bytes(size));
        // A TLS alert looks like the start of a huge frame.
        let read = (&mut self.0).take(size).read_to_end(&mut response).ok()?;
        (read as u64 == size).then(|| response.into())
    }

    pub(super) fn call_at<Q: Request>(&mut self, version: i16, request: &Q) -> Option<Q::Response> {
        let response = self.exchange(&frame(version, request))?;
        Some(decode_answer(Q::API, version, response).unwrap())
    }

    pub(super) fn call<Q: Request>(&mut self, request: &Q) -> Option<Q::Response> {
        self.call_at(*Q::VERSIONS.end(), request)
    }

    /// Selects a mechanism and sends one token.
    pub(super) fn log_in(&mut self, mechanism: &str, token: &str) -> SaslAuthenticateResponse {
        let request = SaslHandshakeRequest { mechanism: mechanism.into(), ..Default::default() };
        assert_eq!(self.call(&request).unwrap().error_code, 0);
        let auth_bytes = token.to_owned().into();
        self.call(&SaslAuthenticateRequest { auth_bytes, ..Default::default() }).unwrap()
    }
}

/// Encodes a request without its size.
pub(super) fn frame<Q: Request>(version: i16, request: &Q) -> Vec<u8> {
    encode_request(version, 7, "raw", request).unwrap().concat().split_off(4)
}

pub(super) fn tcp(endpoint: &Endpoint) -> TcpStream {
    let tcp = TcpStream::connect(endpoint.to_string()).unwrap();
    tcp.set_read_timeout(Some(TIMEOUT)).and_then(|()| tcp.set_nodelay(true)).unwrap();
    tcp
}
