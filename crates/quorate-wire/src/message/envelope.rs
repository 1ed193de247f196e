//! Envelope, key 58 (KIP-590), and the principal in it.

use bytes::Bytes;

use crate::codec::{UnknownTags, Wire};

/// Forwards a client's request from a broker to the active controller.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 58, versions = 0..=0, flexible = 0..)]
pub struct EnvelopeRequest {
    /// The embedded request: header and body.
    pub request_data: Bytes,
    /// The client's principal: an int16 version, then [`DefaultPrincipalData`].
    #[wire(default = Some(Bytes::new()))]
    pub request_principal: Option<Bytes>,
    /// The client's address, 4 or 16 bytes.
    pub client_host_address: Bytes,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The response to a forwarded request.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 58, versions = 0..=0, flexible = 0..)]
pub struct EnvelopeResponse {
    /// The embedded response: header and body.
    pub response_data: Option<Bytes>,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The principal of a forwarded request. Its encoding is prefixed with an int16 version.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = 0..=0, flexible = 0..)]
pub struct DefaultPrincipalData {
    /// The principal type, such as `User`.
    #[wire(name = "type")]
    pub kind: String,
    /// The principal name.
    pub name: String,
    /// Whether the client authenticated with a delegation token.
    pub token_authenticated: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
