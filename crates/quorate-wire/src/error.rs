//! Decoding and encoding errors.

use thiserror::Error;

/// An error decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{message}{}{field} at byte {position}: {kind}", dot(field))]
pub struct DecodeError {
    /// The message, such as `VoteRequest`.
    pub message: &'static str,
    /// The field path, such as `topics[0].partitions[2].leaderId`; empty for the message itself.
    pub field: String,
    /// The byte position of the error in the input.
    pub position: usize,
    /// The cause of the error.
    pub kind: DecodeErrorKind,
}

/// The cause of a [`DecodeError`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeErrorKind {
    /// The input is truncated.
    #[error("expected {needed} bytes, found {left}")]
    Truncated {
        /// The number of bytes required.
        needed: usize,
        /// The number of bytes available.
        left: usize,
    },
    /// The input continues after the end of the message.
    #[error("{left} trailing bytes")]
    TrailingBytes {
        /// The number of trailing bytes.
        left: usize,
    },
    /// Null in a field that cannot be null.
    #[error("null is not allowed")]
    Null,
    /// A varint is unterminated or overflows.
    #[error("the variable-length integer is too long")]
    VarintTooLong,
    /// An array exceeds [`crate::codec::MAX_ARRAY_ELEMENTS`].
    #[error("an array of {count} elements is too long")]
    TooManyElements {
        /// The declared count.
        count: usize,
    },
    /// A struct with more than [`crate::codec::MAX_TAGS`] tagged fields.
    #[error("too many tagged fields ({count})")]
    TooManyTags {
        /// The declared count.
        count: usize,
    },
    /// A string exceeds [`crate::codec::MAX_STRING_LEN`].
    #[error("a string of {len} bytes is too long")]
    StringTooLong {
        /// The declared length in bytes.
        len: usize,
    },
    /// A string that is not UTF-8.
    #[error("the string is not UTF-8")]
    Utf8,
    /// A known tag in a version that does not have it.
    #[error("tag {tag} does not exist in version {version}")]
    TagNotInVersion {
        /// The tag.
        tag: u32,
        /// The version.
        version: i16,
    },
    /// A known tagged field does not have its declared size.
    #[error("tag {tag} does not match its declared size")]
    TagSize {
        /// The tag.
        tag: u32,
    },
    /// The decoded elements would exceed the memory budget for an input of this size.
    #[error("decoding would exceed the memory limit for a message of this size")]
    Memory,
    /// The codec does not support the version.
    #[error("version {version} is not supported")]
    UnsupportedVersion {
        /// The version.
        version: i16,
    },
    /// The API key or record type is unknown.
    #[error("unknown type {key}")]
    UnknownKey {
        /// The key.
        key: i64,
    },
}

impl DecodeError {
    pub(crate) fn new(kind: DecodeErrorKind, position: usize) -> DecodeError {
        DecodeError { message: "", field: String::new(), position, kind }
    }

    /// Names the field that the error came up in; called from the inside out.
    #[must_use]
    #[cold]
    pub fn within(mut self, field: &str) -> DecodeError {
        prepend(&mut self.field, field);
        self
    }

    pub(crate) fn of(mut self, message: &'static str) -> DecodeError {
        self.message = message;
        self
    }

    /// Whether Kafka would accept the input. Kafka tolerates invalid UTF-8 and tagged fields with
    /// the wrong size; a correct peer sends neither.
    pub fn is_stricter_than_java(&self) -> bool {
        matches!(self.kind, DecodeErrorKind::Utf8 | DecodeErrorKind::TagSize { .. })
    }
}

/// An error encoding a message.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// The version is unsupported, or lacks a non-ignorable field that is set. Senders treat this
    /// as an UNSUPPORTED_VERSION response from the peer.
    #[error("{message} version {version} cannot carry {}", if field.is_empty() { "anything" } else { field })]
    UnsupportedVersion {
        /// The message, such as `VoteRequest`.
        message: &'static str,
        /// The field path; empty if the version itself is unsupported.
        field: String,
        /// The version.
        version: i16,
    },
    /// A string, array or byte field is longer than the format allows.
    #[error("{message}{}{field}: a length of {len} is too long", dot(field))]
    TooLong {
        /// The message.
        message: &'static str,
        /// The field path.
        field: String,
        /// The length, in bytes or elements.
        len: usize,
    },
    /// The unknown tagged fields include a tag that the schema defines.
    #[error("{message}{}{field}: tag {tag} is already defined by the schema", dot(field))]
    KnownTag {
        /// The message.
        message: &'static str,
        /// The path to the struct.
        field: String,
        /// The tag.
        tag: u32,
    },
}

impl EncodeError {
    /// Creates the error for a field that is set in a version which lacks it.
    #[must_use]
    pub fn unsupported(field: &str, version: i16) -> EncodeError {
        EncodeError::UnsupportedVersion { message: "", field: field.into(), version }
    }

    pub(crate) fn too_long(len: usize) -> EncodeError {
        EncodeError::TooLong { message: "", field: String::new(), len }
    }

    pub(crate) fn known_tag(tag: u32) -> EncodeError {
        EncodeError::KnownTag { message: "", field: String::new(), tag }
    }

    /// Names the field that the error came up in; called from the inside out.
    #[must_use]
    #[cold]
    pub fn within(mut self, outer: &str) -> EncodeError {
        let (EncodeError::UnsupportedVersion { field, .. }
        | EncodeError::TooLong { field, .. }
        | EncodeError::KnownTag { field, .. }) = &mut self;
        prepend(field, outer);
        self
    }

    pub(crate) fn of(mut self, name: &'static str) -> EncodeError {
        let (EncodeError::UnsupportedVersion { message, .. }
        | EncodeError::TooLong { message, .. }
        | EncodeError::KnownTag { message, .. }) = &mut self;
        *message = name;
        self
    }
}

/// What stands between a message and a path.
fn dot(path: &str) -> &'static str {
    if path.is_empty() { "" } else { "." }
}

/// Puts `outer` before the path, with a dot unless an index follows.
fn prepend(path: &mut String, outer: &str) {
    if !path.is_empty() && !path.starts_with('[') {
        path.insert(0, '.');
    }
    path.insert_str(0, outer);
}
