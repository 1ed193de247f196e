//! SaslHandshake, key 17 (KIP-43), and SaslAuthenticate, key 36 (KIP-152; v1 KIP-368).

use bytes::Bytes;

use crate::codec::{UnknownTags, Wire};

/// Chooses a SASL mechanism.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 17, versions = 0..=1)]
pub struct SaslHandshakeRequest {
    /// The SASL mechanism.
    pub mechanism: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of a handshake, with the enabled mechanisms.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 17, versions = 0..=1)]
pub struct SaslHandshakeResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The SASL mechanisms that are enabled.
    pub mechanisms: Vec<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Performs one step of SASL authentication.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 36, versions = 0..=2, flexible = 2..)]
pub struct SaslAuthenticateRequest {
    /// The mechanism-specific payload.
    pub auth_bytes: Bytes,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The server's response to one authentication step.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 36, versions = 0..=2, flexible = 2..)]
pub struct SaslAuthenticateResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The mechanism-specific payload.
    pub auth_bytes: Bytes,
    /// The time until the client must reauthenticate, in milliseconds; 0 for never.
    #[wire(since = 1, ignorable)]
    pub session_lifetime_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
