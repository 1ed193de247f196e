//! Kafka's framing: an int32 size prefix, then a header and a body.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;

use crate::codec::{HEAD_CAPACITY, Message, Writer};
use crate::error::EncodeError;
use crate::message::{
    ApiKey, Request, RequestHeader, ResponseHeader, request_header_version, response_header_version,
};

/// The length of the size prefix in bytes.
pub const SIZE_LEN: usize = 4;

/// An invalid size prefix. The connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The size is negative or zero.
    #[error("invalid frame size {0}")]
    Size(i32),
    /// The size exceeds the limit.
    #[error("a frame of {size} bytes is larger than {max}")]
    TooLarge {
        /// The declared size in bytes.
        size: i32,
        /// The limit in bytes.
        max: usize,
    },
    /// The first bytes open a TLS handshake.
    #[error("the peer speaks TLS, this listener is plaintext")]
    Tls,
    /// The first bytes open an HTTP request or response.
    #[error("the peer speaks HTTP, this listener speaks Kafka's protocol")]
    Http,
}

/// Removes the first frame from `buf` and returns it without its size prefix, or returns `None` if
/// it is incomplete. Never allocates based on the declared size.
///
/// # Errors
/// If the size is not positive or exceeds `max`. See [`frame_size`].
pub fn next_frame(buf: &mut BytesMut, max: usize) -> Result<Option<Bytes>, FrameError> {
    match frame_size(buf, max)? {
        Some(size) if buf.len() - SIZE_LEN >= size => {
            let mut frame = buf.split_to(SIZE_LEN + size).freeze();
            Ok(Some(frame.split_off(SIZE_LEN)))
        }
        _ => Ok(None),
    }
}

/// Returns the size of the first frame, excluding its prefix, or `None` if the prefix is
/// incomplete.
///
/// # Errors
/// If the size is not positive or exceeds `max`. TLS and HTTP, the usual causes of a huge size,
/// have their own errors.
pub fn frame_size(buf: &[u8], max: usize) -> Result<Option<usize>, FrameError> {
    let Some(&first) = buf.first_chunk::<SIZE_LEN>() else { return Ok(None) };
    let size = i32::from_be_bytes(first);
    match usize::try_from(size) {
        Err(_) | Ok(0) => Err(FrameError::Size(size)),
        Ok(len) if len <= max => Ok(Some(len)),
        Ok(_) if first[0] == 0x16 && first[1] == 0x03 => Err(FrameError::Tls),
        Ok(_) if HTTP.contains(&&first) => Err(FrameError::Http),
        Ok(_) => Err(FrameError::TooLarge { size, max }),
    }
}

const HTTP: [&[u8; SIZE_LEN]; 9] =
    [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"PATC", b"CONN", b"HTTP"];

/// Encodes a request frame as buffers for a vectored write.
///
/// # Errors
/// If the request cannot be encoded at `version`.
pub fn encode_request<R: Request>(
    version: i16,
    correlation_id: i32,
    client_id: &str,
    request: &R,
) -> Result<Vec<Bytes>, EncodeError> {
    let header = RequestHeader {
        request_api_key: R::API.code(),
        request_api_version: version,
        correlation_id,
        client_id: Some(client_id.to_owned()),
        ..RequestHeader::default()
    };
    encode(request_header_version(R::API, version), &header, version, request)
}

/// Encodes a response frame as buffers for a vectored write, without copying record batches.
///
/// # Errors
/// If the response cannot be encoded at `version`.
pub fn encode_response<M: Message>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &M,
) -> Result<Vec<Bytes>, EncodeError> {
    let header = ResponseHeader { correlation_id, ..ResponseHeader::default() };
    encode(response_header_version(api, version), &header, version, response)
}

fn encode<H: Message, M: Message>(
    header_version: i16,
    header: &H,
    version: i16,
    body: &M,
) -> Result<Vec<Bytes>, EncodeError> {
    let len = header.encoded_len(header_version)? + body.encoded_len(version)?;
    let size = i32::try_from(len).map_err(|_| EncodeError::too_long(len).of(M::NAME))?;
    let mut buf = BytesMut::with_capacity(HEAD_CAPACITY.min(SIZE_LEN + len));
    buf.put_i32(size);
    let mut writer = Writer::vectored(buf);
    header.write(H::ctx(header_version), &mut writer);
    body.write(M::ctx(version), &mut writer);
    let parts = writer.into_parts();
    let written: usize = parts.iter().map(Bytes::len).sum();
    assert_eq!(written, SIZE_LEN + len, "{} v{version}: length", M::NAME);
    Ok(parts)
}
