//! Event texts that the simulator matches on.

// Each text describes itself.
#![allow(missing_docs)]

// The reasons of `Event::Role`.
pub const STARTED: &str = "started";
pub const LEADER_REFUSES_CONNECTIONS: &str = "the leader refuses connections";
pub const LEADER_HOST_SILENT: &str = "the leader's host is silent";
pub const PRE_VOTE_LOST: &str = "lost the pre-vote";
pub const PRE_VOTE_TIMEOUT: &str = "pre-vote timeout";
pub const PRE_VOTE_UNSUPPORTED: &str = "a voter does not support pre-vote";
pub const LEADER_ALIVE: &str = "the leader is alive";
pub const NO_QUORUM: &str = "a majority of the voters stopped fetching";
pub const WRITE_STUCK: &str = "its oldest write is stuck";
pub const STORAGE_FAILED: &str = "storage failed";
pub const STATE_MACHINE_RESIGNED: &str = "its state machine resigned";
pub const RESIGNATION_OVER: &str = "resignation is over";
pub const SHUTTING_DOWN: &str = "shutting down";
pub const REMOVED: &str = "it was removed from the voters";

// Parts of the descriptions in `Event::Refused`.
pub const NAMED_AS_LEADER: &str = "as leader of epoch";
pub const LOWER_HIGH_WATERMARK: &str = "the leader's high watermark";
pub const LATE_FETCH: &str = "an old Fetch arrived late";
pub const CLAIMS_TO_LEAD: &str = "claims to lead epoch";
