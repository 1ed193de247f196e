//! Pipelined replication. `docs/protocol/pipelining.md` has the design and the safety argument.
//!
//! A *stream* is a Fetch that stays open. The leader sends *pushes*, which are responses that do not
//! end it. The follower sends *acknowledgements*, which are Fetch requests without a response. Both
//! carry the id of the open Fetch in its `in_stream` form.
//!
//! Differs from Kafka, where a follower requests each response.

mod follower;
mod leader;

pub(crate) use follower::Acknowledged;
pub(crate) use leader::Streams;

use crate::io::{CorrelationId, RequestId};

/// The released `Message` and `Input` cannot grow, so a bit of the id marks these messages.
const IN_STREAM: u64 = 1 << 63;

macro_rules! stream_ids {
    ($($id:ident),*) => {$(
        impl $id {
            /// The id of the pushes and acknowledgements of this Fetch.
            pub const fn in_stream(self) -> $id {
                $id(self.0 | IN_STREAM)
            }

            /// The id of the open Fetch, if this is the id of a push or an acknowledgement.
            pub fn open_fetch(self) -> Option<$id> {
                (self.0 & IN_STREAM != 0).then_some($id(self.0 & !IN_STREAM))
            }
        }
    )*};
}

stream_ids!(RequestId, CorrelationId);
