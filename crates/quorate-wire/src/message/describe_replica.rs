//! DescribeReplica, key 31000: what a replica believes, leader or not. Private to Quorate.
//!
//! DescribeQuorum answers on a leader alone; with no leader, only the replicas' own views tell why.
//! A node lists this API only to clients whose ApiVersions request names the software `quorate`, so
//! no Kafka client ever meets it. Numbers that are not known are -1; ages are in milliseconds.

use crate::Message;
use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::Listener;

/// Asks a node for its own view.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31000, versions = 0..=0, flexible = 0..)]
pub struct DescribeReplicaRequest {
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// What a replica believes.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31000, versions = 0..=0, flexible = 0..)]
pub struct DescribeReplicaResponse {
    /// An error of the whole request.
    pub error_code: i16,
    /// Its text.
    pub error_message: Option<String>,
    /// The cluster that the node belongs to.
    pub cluster_id: String,
    /// Who speaks; -1 for an anonymous observer.
    #[wire(default = -1)]
    pub node_id: i32,
    /// Its log directory; zero if it has none.
    pub directory_id: Uuid,
    /// The version of Quorate that it runs.
    pub software_version: String,
    /// Where it listens.
    pub listeners: Vec<Listener>,
    /// `leader`, `follower`, `candidate`, `prospective`, `unattached` or `resigned`.
    pub role: String,
    /// Its epoch.
    pub epoch: i32,
    /// The leader that it knows.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// Whom it voted for in this epoch.
    #[wire(default = -1)]
    pub voted_id: i32,
    /// The log directory of whom it voted for; zero if unknown.
    pub voted_directory_id: Uuid,
    /// Whether it is in the voter set that it uses.
    pub is_voter: bool,
    /// The first offset of its log.
    pub log_start_offset: i64,
    /// The end of its log.
    #[wire(default = -1)]
    pub log_end_offset: i64,
    /// The epoch of its last record.
    #[wire(default = -1)]
    pub log_end_epoch: i32,
    /// All below is on stable media.
    pub durable_end_offset: i64,
    /// How long its oldest unfinished write has taken so far.
    #[wire(default = -1)]
    pub oldest_unfinished_write_ms: i64,
    /// All below is committed, as far as it knows.
    #[wire(default = -1)]
    pub high_watermark: i64,
    /// The level of kraft.version that it uses.
    pub kraft_version: i16,
    /// The voter set that it uses.
    pub voters: Vec<DescribedVoter>,
    /// The offset of the record that the set comes from; -1 for static voters.
    #[wire(default = -1)]
    pub voters_offset: i64,
    /// How long it has been without a leader.
    #[wire(default = -1)]
    pub leaderless_ms: i64,
    /// The last election round in which it was a nominee.
    pub last_round: Option<DescribedRound>,
    /// Why it takes no part, if it does not.
    pub integrity_fault: Option<String>,
    /// Peers that did not answer last time.
    pub unreachable: Vec<UnreachablePeer>,
    /// The oldest snapshot in its directory.
    #[wire(tag = 0)]
    pub earliest_snapshot: Option<DescribedSnapshot>,
    /// The newest.
    #[wire(tag = 1)]
    pub latest_snapshot: Option<DescribedSnapshot>,
    /// The snapshot that it receives from its leader.
    #[wire(tag = 2)]
    pub download: Option<DescribedDownload>,
    /// The voters before a change that is not committed yet.
    #[wire(tag = 3)]
    pub committed_voters: Option<Vec<DescribedVoter>>,
    /// Where the voters were recorded from which this replica was removed; -1 if it was not.
    #[wire(tag = 4, default = -1)]
    pub removed_at: i64,
    /// What a leader knows of changes of its voters.
    #[wire(tag = 5)]
    pub changes: Option<DescribedChanges>,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

impl DescribeReplicaResponse {
    /// Decodes the node's diagnostics. Returns `None` if they are absent or malformed.
    pub fn diagnostics(&self) -> Option<ReplicaDiagnostics> {
        ReplicaDiagnostics::decode_exact(0, self.unknown.get(ReplicaDiagnostics::TAG)?.clone()).ok()
    }
}

/// A node's alarms and leader history: a tagged field of [`DescribeReplicaResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = 0..=0, flexible = 0..)]
pub struct ReplicaDiagnostics {
    /// The active alarms.
    pub alarms: Vec<DescribedAlarm>,
    /// The latest leaders that the node has known since it started.
    pub leaders: Vec<DescribedLeader>,
    /// The peers that the node has contacted recently.
    #[wire(tag = 0)]
    pub links: Option<Vec<DescribedLink>>,
    /// The settings that all voters should share. Only a client that has logged in gets them.
    #[wire(tag = 1)]
    pub settings: Option<SharedSettings>,
    /// The voter pool, if this node leads and has one.
    #[wire(tag = 2)]
    pub pool: Option<super::DescribedPool>,
    /// Whether this process has found damage in its directory, even if that is repaired.
    #[wire(tag = 3)]
    pub has_found_damage: bool,
    /// The free space of the node's disk in bytes, or -1 if it is not known.
    #[wire(tag = 4, default = -1)]
    pub free_bytes: i64,
    /// The milliseconds until a certificate expires that is due for renewal, or -1 if none is due.
    /// It is 0 after the expiry.
    #[wire(tag = 5, default = -1)]
    pub certificate_left_ms: i64,
    /// Whether the node is a voter with an empty log that waits for the others before it votes.
    #[wire(tag = 6)]
    pub is_empty_voter: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

impl ReplicaDiagnostics {
    /// The tag of the field.
    pub const TAG: u32 = 6;
}

/// A node's settings that decide how it behaves as the leader, or in an election.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SharedSettings {
    /// Identifies the keys and their defaults. Only lists with one schema are comparable.
    pub schema: i64,
    /// The settings that do not have their default value.
    pub changed: Vec<DescribedSetting>,
    /// The address of the node's status page, which is not compared. An empty host is a wildcard.
    #[wire(tag = 0)]
    pub status_page: Option<Listener>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A setting that does not have its default value.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedSetting {
    /// The configuration key.
    pub key: String,
    /// A hash of the effective value.
    pub fingerprint: i64,
    /// The value, if it is a number or a flag, and no secret.
    pub value: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedAlarm {
    /// The stable name of its kind.
    pub code: String,
    /// The affected node.
    pub node_id: i32,
    /// The evidence and the next step.
    pub message: String,
    /// The number of bytes of `message` that are the evidence, or -1 from a node that runs 0.1.5.
    #[wire(tag = 0, default = -1)]
    pub cause_bytes: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of a node's latest attempt to reach a peer.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedLink {
    /// The peer. Bootstrap servers have negative ids.
    pub node_id: i32,
    /// The host that the node contacted.
    pub host: String,
    /// The port.
    pub port: u16,
    /// One of this type's constants.
    pub outcome: String,
    /// The error; empty after a success.
    pub reason: String,
    /// The age of the attempt.
    pub age_ms: i64,
    /// The time from the first to the last of the consecutive failures.
    pub failing_ms: i64,
    /// The age of the peer's latest request to this node.
    #[wire(default = -1)]
    pub heard_ms: i64,
    /// Whether the peer's requests have kept arriving between the failures.
    pub is_one_way: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

impl DescribedLink {
    /// The peer responded.
    pub const OK: &str = "ok";
    /// The host name could not be resolved.
    pub const UNRESOLVED: &str = "unresolved";
    /// The connection was refused, was reset or timed out.
    pub const UNREACHABLE: &str = "unreachable";
    /// TLS or SASL failed.
    pub const UNAUTHENTICATED: &str = "unauthenticated";
    /// The peer's authorizer denied the request.
    pub const UNAUTHORIZED: &str = "unauthorized";
    /// The peer rejected the request with another error.
    pub const REJECTED: &str = "rejected";
}

/// An epoch and its leader.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedLeader {
    /// The epoch.
    pub epoch: i32,
    /// The leader's node id.
    pub leader_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Changes of the voters, as their leader sees them.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedChanges {
    /// The one under way, for people.
    pub under_way: Option<String>,
    /// The voters that AlterQuorum wants in the end.
    pub target_voters: Option<Vec<i32>>,
    /// What the next step towards them waits for, for people.
    pub waits_for: Option<String>,
    /// Observers that say where they listen, and so may become voters.
    pub observers: Vec<DescribedObserver>,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An observer that may become a voter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedObserver {
    /// Which replica.
    pub observer_id: i32,
    /// Its log directory.
    pub observer_directory_id: Uuid,
    /// Where it listens.
    pub endpoints: Vec<Listener>,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A voter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedVoter {
    /// Which replica.
    pub voter_id: i32,
    /// Its log directory; zero if unknown.
    pub voter_directory_id: Uuid,
    /// Where it listens.
    pub endpoints: Vec<Listener>,
    /// The lowest level of kraft.version that it can run.
    pub min_kraft_version: i16,
    /// The highest.
    pub max_kraft_version: i16,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// One round of an election as its nominee saw it.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedRound {
    /// The epoch that votes were asked for.
    pub epoch: i32,
    /// Whether it was a round of pre-votes.
    pub pre_vote: bool,
    /// The nominee's log end.
    pub log_end_offset: i64,
    /// The epoch of its last record.
    pub log_end_epoch: i32,
    /// `won`, `lost`, or `open` while it goes on.
    pub outcome: String,
    /// What each other voter said.
    pub answers: Vec<DescribedAnswer>,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// What a voter said to a nominee.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedAnswer {
    /// Which voter.
    pub voter_id: i32,
    /// `none`, `granted`, `refused`, or why it could not be asked, as in [`UnreachablePeer::reason`].
    pub kind: String,
    /// The error that it refused with, often NONE.
    pub error_code: i16,
    /// Its epoch.
    #[wire(default = -1)]
    pub epoch: i32,
    /// The leader that it knows.
    #[wire(default = -1)]
    pub leader_id: i32,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A snapshot.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedSnapshot {
    /// The offset after its last record.
    pub end_offset: i64,
    /// The epoch of that record.
    pub epoch: i32,
    /// How many bytes the file has.
    pub size: i64,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A snapshot that is being received.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedDownload {
    /// The offset after its last record.
    pub end_offset: i64,
    /// The epoch of that record.
    pub epoch: i32,
    /// So many bytes have come.
    pub position: i64,
    /// Of so many; -1 until the first have come.
    #[wire(default = -1)]
    pub size: i64,
    /// How long ago it began.
    pub age_ms: i64,
    /// How fast it is at present.
    #[wire(default = -1)]
    pub bytes_per_second: i64,
    /// How long it still takes at that pace; -1 if that is not known.
    #[wire(default = -1)]
    pub left_ms: i64,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A peer that did not answer last time.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UnreachablePeer {
    /// Which node.
    pub node_id: i32,
    /// `connection-refused`, `reset`, `timed-out`, `unsupported-version`, `malformed`, or `error-` and a code.
    pub reason: String,
    /// How long ago that began.
    pub since_ms: i64,
    /// Tagged fields that we do not know.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
