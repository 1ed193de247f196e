#![doc = include_str!("app/guide.md")]

mod barrier;
mod builder;
mod error;
mod format;
mod link;
mod read;
mod replicated;
mod sender;
mod session;

pub use bytes::Bytes;
pub use quorate_core::{Epoch, Offset};
#[cfg(feature = "serde")]
pub use quorate_driver::app::Json;
pub use quorate_driver::app::{
    App, Codec, Context, Error, Result, SessionId, Snapshot, SnapshotReader, StateError, WriteError,
};

pub use self::builder::Builder;
pub use self::error::{FormatError, InvalidAddress, StartError, Stopped, VoterError};
pub use self::format::{Format, format};
pub use self::link::Status;
pub use self::replicated::{Replicated, Written};
pub use self::session::Session;
pub use crate::{ReadError, TransferError, Transferred};

/// The name of a node's listener. The `quorate` command assumes it too.
pub const LISTENER: &str = "CONTROLLER";
