#![doc = page_links!()]
#![doc = include_str!("app/guide.md")]

mod backup;
mod barrier;
mod builder;
mod error;
mod format;
#[cfg(any(doc, doctest))]
pub mod guide;
mod initial_state;
mod join;
mod leading;
mod link;
mod metrics;
mod pace;
mod pool;
mod prometheus;
mod read;
mod recovery;
mod replaced;
mod replicated;
mod reporter;
mod rival;
mod sender;
mod session;
mod status;
mod survivor;
mod timeouts;
#[cfg(feature = "security")]
mod tls;

pub use bytes::Bytes;
pub use quorate_app::{
    App, Codec, Context, Error, Result, SessionId, Snapshot, SnapshotReader, SnapshotWriter,
    StateError, WriteError,
};
#[cfg(feature = "serde")]
pub use quorate_app::{Compact, Json, compact_codec};
pub use quorate_core::{Epoch, Offset};

pub use self::backup::Backup;
pub use self::builder::Builder;
pub use self::error::{BackupError, FormatError, InvalidAddress, StartError, Stopped, VoterError};
pub use self::format::{Format, format};
pub use self::metrics::{Alarm, Member, Metrics};
pub use self::pool::VoterPool;
pub use self::recovery::{Recovered, Recovery};
pub use self::replicated::{Replicated, Written};
pub use self::session::Session;
pub use self::status::Status;
#[cfg(feature = "security")]
pub use self::tls::Tls;
pub use crate::raw::{Histogram, ReadError, StorageHealth, TransferError, Transferred};
#[doc(inline)]
pub use crate::readiness::NotReady;

/// The name of a node's listener. The `quorate` command assumes it too.
pub const LISTENER: &str = "CONTROLLER";
