//! The response to a request that a broker has forwarded in an Envelope (KIP-590).

use bytes::Bytes;
use quorate_driver::service::ResponseFormat;
use quorate_wire::message::EnvelopeResponse;

use super::kafka3::OldVersion;

/// How the response to a forwarded request is encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded {
    pub(crate) outer: ResponseFormat,
    pub(crate) old_version: Option<OldVersion>,
}

/// Encodes an Envelope response around an encoded response, or with an error code of its own.
pub(crate) fn response(format: Forwarded, mut content: Result<Bytes, i16>) -> Option<Bytes> {
    if let (Ok(data), Some(old)) = (&mut content, format.old_version) {
        *data = old.downgrade(data)?;
    }
    let response = match content {
        Ok(data) => EnvelopeResponse { response_data: Some(data), ..Default::default() },
        Err(error_code) => EnvelopeResponse { error_code, ..Default::default() },
    };
    format.outer.encode(&response).ok()
}
