//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Converts between Kafka's Raft RPCs on the wire and the messages of `quorate-core`.
//!
//! [`server`] handles incoming requests, and [`client`] handles outgoing ones.
//!
//! Input is a complete frame, and output is a list of buffers for a vectored write. The crate
//! performs the stateless checks: cluster id, topic and partition, and batch integrity. It does no
//! I/O and reads no clock.

pub mod alter_quorum;
pub mod api_versions;
pub mod audit;
pub mod client;
pub mod create_snapshot;
pub mod diagnostics;
pub mod extension;
pub mod records;
pub mod sasl;
pub mod server;
pub mod service;
pub mod stream;
pub mod update_features;

mod add_voter;
mod begin_quorum_epoch;
mod common;
mod describe_quorum;
mod describe_replica;
mod end_quorum_epoch;
mod fetch;
mod fetch_snapshot;
mod remove_voter;
mod update_voter;
mod vote;

pub use describe_replica::reason_in;
use quorate_core::message::Request;
pub use quorate_wire::message::ApiKey;

/// The API that carries this request.
pub fn api_of(request: &Request) -> ApiKey {
    match request {
        Request::Vote(_) => ApiKey::Vote,
        Request::BeginQuorumEpoch(_) => ApiKey::BeginQuorumEpoch,
        Request::EndQuorumEpoch(_) => ApiKey::EndQuorumEpoch,
        Request::Fetch(_) => ApiKey::Fetch,
        Request::FetchSnapshot(_) => ApiKey::FetchSnapshot,
        Request::AddVoter(_) => ApiKey::AddRaftVoter,
        Request::RemoveVoter(_) => ApiKey::RemoveRaftVoter,
        Request::UpdateVoter(_) => ApiKey::UpdateRaftVoter,
        Request::ApiVersions => ApiKey::ApiVersions,
        Request::UpdateKRaftVersion(_) => ApiKey::UpdateFeatures,
        Request::AlterQuorum(_) => ApiKey::AlterQuorum,
        Request::DescribeQuorum => ApiKey::DescribeQuorum,
        Request::DescribeReplica => ApiKey::DescribeReplica,
    }
}
