//! A codec for Kafka's protocol messages, record batches and metadata records. It performs no I/O.
//!
//! Use [`Message`] to encode and decode a message, and [`batch::Batch`] to read log data.
//!
//! All input is untrusted. Decoding never panics, uses memory proportional to the input, and
//! reports errors with the field and byte position.
//!
//! - [`message`]: requests and responses;
//! - [`control`] and [`metadata`]: record values;
//! - [`batch`]: record batches, read without copying and built in one pass;
//! - [`frame`]: size prefixes and headers;
//! - [`codec`]: primitive encodings and `#[derive(Wire)]`.

extern crate self as quorate_wire;

pub mod batch;
pub mod codec;
pub mod control;
pub mod crc;
mod error;
pub mod frame;
#[cfg(feature = "json")]
pub mod json;
pub mod message;
pub mod metadata;
#[cfg(feature = "vectors")]
pub mod vectors;

pub use codec::{Message, Records, UnknownTags, Uuid};
pub use error::{DecodeError, DecodeErrorKind, EncodeError};
