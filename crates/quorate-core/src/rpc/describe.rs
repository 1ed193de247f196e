//! DescribeQuorum, which only the leader serves (KIP-595, KIP-836), and DescribeReplica, which
//! returns any replica's local state.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use crate::io::RequestId;
use crate::message::{
    ErrorCode, QuorumDescription, ReplicaDescription, Response, SnapshotDownload,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    pub(crate) fn on_describe_quorum(&mut self, cx: &mut Context<'_>, id: RequestId) {
        let description = self.describe_quorum(cx.now).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        self.outbox.respond_now(cx, id, Response::DescribeQuorum(description));
    }

    /// Returns the progress of all replicas, if this one leads. Forgets observers that have been
    /// silent for five minutes.
    pub fn describe_quorum(&mut self, now: crate::Instant) -> Option<QuorumDescription> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let voters = self.voters.voters();
        let (voter_lines, observers) = leader.describe(now, voters, self.log.end());
        Some(QuorumDescription {
            leader: self.config.node,
            epoch: self.epoch,
            high_watermark: self.high_watermark,
            voters: voter_lines,
            observers,
            nodes: voters.iter().map(|(id, voter)| (id, voter.endpoints.clone())).collect(),
        })
    }

    /// The voters that have not fetched within the fetch timeout, if this replica leads.
    pub fn silent_voters(&self, now: crate::Instant) -> Vec<crate::NodeId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        leader.silent_voters(now, self.config.fetch_timeout).collect()
    }

    pub(crate) fn on_describe_replica(&mut self, cx: &mut Context<'_>, id: RequestId) {
        let description = self.describe(cx.now);
        self.outbox.respond_now(cx, id, Response::DescribeReplica(Box::new(description)));
    }

    /// Returns this replica's current local view.
    pub fn describe(&self, now: crate::Instant) -> ReplicaDescription {
        let download = match &self.role {
            Role::Follower(role) => role.running_download(),
            _ => None,
        };
        ReplicaDescription {
            key: self.config.key(),
            role: self.role.name(),
            epoch: self.epoch,
            leader: self.leader(),
            voted: self.voted,
            is_voter: self.is_voter(),
            log_start: self.log.start(),
            earliest_snapshot: self.log.earliest_snapshot(),
            latest_snapshot: self.log.latest_snapshot(),
            download: download.map(|download| SnapshotDownload {
                id: download.id,
                position: download.position,
                size: download.size,
                age: now.since(download.began),
                pace: None,
            }),
            log_end: self.log.end_and_epoch(),
            durable_end: self.log.durable_end(),
            high_watermark: self.high_watermark,
            kraft_version: self.voters.kraft_version(),
            voters: self.voters.voters().clone(),
            voters_offset: self.voters.voters_offset(),
            committed_voters: self.committed_voters(),
            removed_at: self.removed_at,
            changes: self.voter_changes(now),
            leaderless: self.leaderless_since.map(|since| now.since(since)),
            oldest_unfinished_write: self.outbox.oldest_unfinished().map(|since| now.since(since)),
            last_round: self.last_round.clone(),
            integrity_fault: self.integrity_fault.as_ref().map(|fault| {
                match self.list_change_alarm() {
                    Some(alarm) => alarm.message(),
                    None => format!("{fault}"),
                }
            }),
            unreachable: self
                .unreachable
                .iter()
                .map(|(id, (why, since))| (*id, *why, now.since(*since)))
                .collect(),
        }
    }
}
