//! What precedes a body: RequestHeader v1 and v2, ResponseHeader v0 and v1.

use bytes::Bytes;

use crate::codec::{Message, UnknownTags, Wire};
use crate::error::{DecodeError, DecodeErrorKind};
use crate::message::{ApiKey, request_header_version};

/// The header of a request. Flexible versions use v2.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = 1..=2, flexible = 2..)]
pub struct RequestHeader {
    /// The API key.
    pub request_api_key: i16,
    /// The API version.
    pub request_api_version: i16,
    /// An id that the response echoes.
    pub correlation_id: i32,
    /// The client id.
    #[wire(default = Some(String::new()), never_flexible)]
    pub client_id: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

impl RequestHeader {
    /// Decodes the header and advances `frame` past it. The API key and version in the first four
    /// bytes determine the header version.
    ///
    /// An unsupported API version is not an error here, because an ApiVersions request needs a
    /// response at any version.
    ///
    /// # Errors
    /// If the API key is unknown or the header is malformed.
    pub fn read(frame: &mut Bytes) -> Result<RequestHeader, DecodeError> {
        let (key, version) = peek(frame).map_err(|error| error.of(RequestHeader::NAME))?;
        let api = ApiKey::from_code(key).ok_or_else(|| {
            let kind = DecodeErrorKind::UnknownKey { key: key.into() };
            DecodeError::new(kind, 0).within("requestApiKey").of(RequestHeader::NAME)
        })?;
        RequestHeader::decode(request_header_version(api, version), frame)
    }
}

fn peek(frame: &Bytes) -> Result<(i16, i16), DecodeError> {
    match frame.first_chunk() {
        Some(&[k1, k2, v1, v2]) => Ok((i16::from_be_bytes([k1, k2]), i16::from_be_bytes([v1, v2]))),
        None => {
            let kind = DecodeErrorKind::Truncated { needed: 4, left: frame.len() };
            Err(DecodeError::new(kind, 0))
        }
    }
}

/// The header of a response. Flexible versions use v1, except for ApiVersions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = 0..=1, flexible = 1..)]
pub struct ResponseHeader {
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
