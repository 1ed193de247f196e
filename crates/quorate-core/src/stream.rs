//! Pipelined replication. `docs/protocol/pipelining.md` has the design and the safety argument.
//!
//! A *stream* is a Fetch that stays open. The leader sends *pushes*, which are responses that do not
//! end it. The follower sends *acknowledgements*, which are Fetch requests without a response. Both
//! carry the id of the open Fetch.
//!
//! Differs from Kafka, where a follower requests each response.

mod follower;
mod leader;

pub(crate) use follower::Acknowledged;
pub(crate) use leader::Streams;
