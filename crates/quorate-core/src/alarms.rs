//! Alarms: conditions that need an operator. They never influence the protocol.
//!
//! Most alarms are derived from the replica's state when they are read. The others record an
//! incident, such as a misdirected request, and expire unless it is repeated.

pub mod kinds;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

#[doc(inline)]
pub use self::kinds::AlarmKind;
use crate::ids::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::message::VoteRequest;
use crate::replica::Replica;
use crate::role::{Leader, Role};
use crate::wording::term;

/// Node ids come from the network, so the number of incidents of each kind needs a bound.
const MAX_INCIDENTS_OF_A_KIND: usize = 8;

/// A condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The class of the condition.
    pub kind: AlarmKind,
    /// The affected node, which need not be the reporting one.
    pub node: NodeId,
    /// The evidence, in one sentence. Any further sentences give the next step.
    pub message: String,
}

impl Alarm {
    /// Creates an alarm about a condition that the replica cannot see.
    pub fn new(kind: AlarmKind, node: NodeId, message: String) -> Alarm {
        Alarm { kind, node, message }
    }

    /// Splits a [`message`](Alarm::message) into the evidence and the next step, if it has one.
    /// DescribeReplica carries both in one string, so every release must keep this layout.
    pub fn split(message: &str) -> Option<(&str, &str)> {
        message.split_once(". ")
    }
}

/// Recent incidents, each with its expiry time and message.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Incidents {
    recent: BTreeMap<(AlarmKind, NodeId), (Instant, String)>,
    /// The log end, and the time at which a candidate outside the static list first reached it.
    outrun_since: Option<(OffsetAndEpoch, Instant)>,
}

impl Replica {
    /// Returns the active alarms.
    pub fn alarms(&self, now: Instant) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        let mut add = |kind, node, message| alarms.push(Alarm { kind, node, message });
        let me = self.config.node;
        let two_histories = self.two_histories_alarm();
        for ((kind, node), (until, message)) in &self.incidents.recent {
            let is_resolved = *kind == AlarmKind::ElectionBlocked && self.has_live_leader()
                || (*kind, *node) == (AlarmKind::RetiredVoter, me) && self.retirement.is_retired
                || *kind == AlarmKind::TwoHistories && two_histories.is_some();
            if now < *until && !is_resolved {
                add(*kind, *node, message.clone());
            }
        }
        if self.retirement.is_retired {
            add(AlarmKind::RetiredVoter, me, crate::retired::own_retirement(me));
        }
        if let Some(message) = self.list_change_alarm() {
            add(AlarmKind::ChangedVoterList, me, message);
        }
        if let Some(fault) = self.integrity_fault.as_ref().filter(|_| !self.refuses_leader()) {
            add(AlarmKind::IntegrityFault, me, format!("node {me}: {fault}"));
        }
        if let Some((node, message)) = two_histories {
            add(AlarmKind::TwoHistories, node, message);
        }
        if let Some(status) = self.repair_status() {
            add(AlarmKind::UnderRepair, me, format!("node {me} is {status}"));
        }
        if !self.config.campaigns && self.is_voter() {
            let message = format!(
                "voter {me} has {}: one failure can stop the quorum, because the other voters may \
                 be unable to win while this one has the longest log",
                never_campaigns()
            );
            add(AlarmKind::NeverCampaigns, me, message);
        }
        if self.config.auto_join && self.removed_at.is_some() && !self.is_voter() {
            let message = format!(
                "node {me} was removed from the voters and does not join again, although {} is \
                 true. To make it a voter, {}; otherwise stop it",
                term("controller.quorum.auto.join.enable", "`Config::auto_join`"),
                term(format!("run `quorate quorum add {me}`"), "call `add_voter`".into())
            );
            add(AlarmKind::RemovedVoter, me, message);
        }
        let is_overdue = |since| now.since(since) >= self.config.election_timeout * 2;
        if self.awaits_bootstrap()
            && self.is_voter()
            && self.leaderless_since.is_some_and(is_overdue)
        {
            let message = format!(
                "voter {me} has an empty log and does not campaign until a bootstrap server \
                 responds, because it could start a second quorum. Check {} and the network",
                term("controller.quorum.bootstrap.servers", "its peers")
            );
            add(AlarmKind::AwaitingBootstrap, me, message);
        }
        let listener = &self.config.default_listener;
        for (id, voter) in self.voters.voters().iter() {
            if id != me && !voter.endpoints.contains_key(listener) {
                let message = format!(
                    "voter {id} has no endpoint for the listener {listener}, so node {me} cannot \
                     request its vote. Use the same {}",
                    term("controller.listener.names on all controllers", "listener on all nodes")
                );
                add(AlarmKind::MissingListener, id, message);
            }
        }
        if let Role::Leader(leader) = &self.role {
            alarms.extend(self.stuck_voters(now, leader));
        }
        alarms
    }

    fn stuck_voters(&self, now: Instant, leader: &Leader) -> impl Iterator<Item = Alarm> {
        let stuck = leader.stuck_voters(self.liveness_window(now), self.config.fetch_timeout);
        stuck.map(move |(node, offset, since)| {
            let message = format!(
                "voter {node} has been stuck at offset {offset} for {} s; the leader's log ends at \
                 {}, and the last commit was {} s ago. Check the logs of both nodes and the \
                 network between them",
                now.since(since).as_secs(),
                self.log.end(),
                now.since(leader.committed_at).as_secs(),
            );
            Alarm { kind: AlarmKind::StuckVoter, node, message }
        })
    }

    /// Records an incident, which stays an alarm until it expires.
    pub(crate) fn raise(&mut self, now: Instant, kind: AlarmKind, node: NodeId, message: String) {
        let lifetime = match kind {
            // These can mean lost records, and may happen only once.
            AlarmKind::ConflictingLeader | AlarmKind::EmptyLogVote => Duration::from_secs(600),
            // Longer than the time between two campaigns, so that a lasting cause keeps its alarm.
            _ => (self.config.fetch_timeout + self.config.election_timeout) * 2,
        };
        let incidents = &mut self.incidents.recent;
        incidents.retain(|key, (until, _)| now < *until && *key != (kind, node));
        if incidents.keys().filter(|key| key.0 == kind).count() < MAX_INCIDENTS_OF_A_KIND {
            incidents.insert((kind, node), (now + lifetime, message));
        }
    }

    /// Raises an alarm if this replica voted with an empty log, or blocks an election because it
    /// has the longer log and never campaigns, or because its static list lacks the candidate.
    pub(crate) fn audit_vote(&mut self, now: Instant, request: &VoteRequest, granted: bool) {
        let (me, ours) = (self.config.node, self.log.end_and_epoch());
        let (candidate, theirs) = (request.replica.id, request.log_end);
        if granted
            && !request.pre_vote
            && ours.offset == Offset::ZERO
            && theirs.offset > ours.offset
        {
            let message = format!(
                "node {me} voted with an empty log for node {candidate}, whose log ends at \
                 {theirs}. This is harmless on its first start, but if it was reformatted, \
                 committed records may be lost. Back up any stopped voter before you start it. A \
                 replacement disk needs {}",
                term(
                    "--no-initial-controllers (in a static quorum, --repair; in a program, \
                     Format::joining)",
                    "`Format::joining`"
                )
            );
            self.raise(now, AlarmKind::EmptyLogVote, me, message);
        }
        let is_outsider = self.is_unlisted(candidate) && !self.list_admits(request);
        if is_outsider && theirs >= ours && !self.has_live_leader() {
            self.audit_outsider(now, candidate);
        }
        if !self.config.campaigns && theirs < ours && !self.has_live_leader() {
            let message = format!(
                "voter {me} cannot vote for node {candidate}, whose log is shorter ({theirs} \
                 against {ours}), and does not campaign because of {}. Start the previous leader, \
                 or restart node {me} without that setting",
                never_campaigns()
            );
            self.raise(now, AlarmKind::ElectionBlocked, me, message);
        }
    }

    /// Raises an alarm once the listed voters have had time to elect one of themselves.
    fn audit_outsider(&mut self, now: Instant, candidate: NodeId) {
        let (me, end) = (self.config.node, self.log.end_and_epoch());
        self.incidents.outrun_since.take_if(|(at, _)| *at != end);
        let (_, since) = *self.incidents.outrun_since.get_or_insert((end, now));
        if now.since(since) >= self.config.fetch_timeout + self.config.election_timeout {
            let message = format!(
                "voter {me} has no leader, and does not vote for node {candidate}, which is not in \
                 its {}. Start the stopped voters, and check the network. If a voter is gone or \
                 under repair, and the lists differ only by node {candidate}, restart node {me} \
                 with the longer list",
                term("controller.quorum.voters", "`Config::static_voters`")
            );
            self.raise(now, AlarmKind::ElectionBlocked, me, message);
        }
    }

    /// Raises an alarm if a request was meant for another node.
    pub(crate) fn audit_recipient(&mut self, now: Instant, recipient: Option<ReplicaKey>) {
        let me = self.config.node;
        if let Some(ReplicaKey { id, .. }) = recipient
            && id != me
        {
            let message = format!(
                "node {me} receives requests for voter {id}, so it listens at that voter's \
                 recorded address. Restart the voters at their recorded addresses, then move one \
                 at a time. If voter {id} is gone for good, remove it {}",
                term("from the voters", "with `remove_voter`")
            );
            self.raise(now, AlarmKind::WrongAddress, id, message);
        }
    }

    pub(crate) fn raise_conflicting_leader(&mut self, now: Instant, epoch: Epoch, other: NodeId) {
        let Some(known) = self.leader() else { return };
        let message = format!(
            "node {} knows node {known} as the leader of epoch {epoch}, but a peer names node \
             {other}: two quorums may be using this cluster id. Run `quorate quorum describe` \
             with the addresses of both",
            self.config.node
        );
        self.raise(now, AlarmKind::ConflictingLeader, other, message);
    }

    pub(crate) fn raise_cluster_id_mismatch(&mut self, now: Instant, peer: NodeId) {
        let me = self.config.node;
        let endpoint = match usize::try_from(-2 - i64::from(peer.0)) {
            Ok(index) => self.config.bootstrap_servers.get(index),
            Err(_) => self.voters.voters().endpoint(peer, &self.config.default_listener),
        };
        let address = endpoint.map_or("the leader's address".into(), ToString::to_string);
        let message = format!(
            "the cluster ids of node {me} and the node at {address} differ \
             (INCONSISTENT_CLUSTER_ID). Check the address, and compare cluster.id in both nodes' \
             meta.properties"
        );
        let node = if peer.is_replica() { peer } else { me };
        self.raise(now, AlarmKind::ClusterIdMismatch, node, message);
    }

    fn has_live_leader(&self) -> bool {
        matches!(&self.role, Role::Follower(role) if !role.can_grant_pre_vote())
            || self.leading_epoch().is_some()
    }
}

fn never_campaigns() -> &'static str {
    term("quorate.campaign=never", "`Config::campaigns` turned off")
}
