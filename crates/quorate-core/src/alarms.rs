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
    /// The evidence.
    pub cause: String,
    /// The next step for an operator. It is empty if the kind or the node's log has that.
    pub step: String,
}

impl Alarm {
    /// The text between the cause and the step in a [message](Alarm::message).
    pub const SEPARATOR: &str = ". ";

    /// Creates an alarm.
    pub fn new(
        kind: AlarmKind,
        node: NodeId,
        cause: impl Into<String>,
        step: impl Into<String>,
    ) -> Alarm {
        Alarm { kind, node, cause: cause.into(), step: step.into() }
    }

    /// The cause and the step as one text.
    pub fn message(&self) -> String {
        if self.step.is_empty() {
            return self.cause.clone();
        }
        [self.cause.as_str(), Alarm::SEPARATOR, &self.step].concat()
    }
}

/// Recent incidents, each with its expiry time.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Incidents {
    recent: BTreeMap<(AlarmKind, NodeId), (Instant, Alarm)>,
    /// The log end, and the time at which a candidate outside the static list first reached it.
    outrun_since: Option<(OffsetAndEpoch, Instant)>,
}

impl Replica {
    /// Returns the active alarms.
    pub fn alarms(&self, now: Instant) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        let me = self.config.node;
        let two_histories = self.two_histories_alarm();
        for ((kind, node), (until, alarm)) in &self.incidents.recent {
            let is_resolved = *kind == AlarmKind::ElectionBlocked && self.has_live_leader()
                || (*kind, *node) == (AlarmKind::RetiredVoter, me) && self.retirement.is_retired
                || *kind == AlarmKind::TwoHistories && two_histories.is_some();
            if now < *until && !is_resolved {
                alarms.push(alarm.clone());
            }
        }
        if self.retirement.is_retired {
            alarms.push(crate::retired::own_retirement(me));
        }
        alarms.extend(self.list_change_alarm());
        if let Some(fault) = self.integrity_fault.as_ref().filter(|_| !self.refuses_leader()) {
            let cause = format!("node {me}: {fault}");
            alarms.push(Alarm::new(AlarmKind::IntegrityFault, me, cause, ""));
        }
        alarms.extend(two_histories);
        if let Some(status) = self.repair_status() {
            let cause = format!("node {me} is {status}");
            alarms.push(Alarm::new(AlarmKind::UnderRepair, me, cause, ""));
        }
        if !self.config.campaigns && self.is_voter() {
            let cause = format!(
                "voter {me} has {}: one failure can stop the quorum, because the other voters may \
                 be unable to win while this one has the longest log",
                never_campaigns()
            );
            alarms.push(Alarm::new(AlarmKind::NeverCampaigns, me, cause, ""));
        }
        if self.config.auto_join && self.removed_at.is_some() && !self.is_voter() {
            let cause = format!(
                "node {me} was removed from the voters and does not join again, although {} is true",
                term("controller.quorum.auto.join.enable", "`Config::auto_join`")
            );
            let step = format!(
                "To make it a voter, {}; otherwise stop it",
                term(format!("run `quorate quorum add {me}`"), "call `add_voter`".into())
            );
            alarms.push(Alarm::new(AlarmKind::RemovedVoter, me, cause, step));
        }
        let is_overdue = |since| now.since(since) >= self.config.election_timeout * 2;
        if self.awaits_bootstrap()
            && self.is_voter()
            && self.leaderless_since.is_some_and(is_overdue)
        {
            let cause = format!(
                "voter {me} has an empty log and does not campaign until a bootstrap server \
                 responds, because it could start a second quorum"
            );
            let servers = term("controller.quorum.bootstrap.servers", "its peers");
            let step = format!("Check {servers} and the network");
            alarms.push(Alarm::new(AlarmKind::AwaitingBootstrap, me, cause, step));
        }
        let listener = &self.config.default_listener;
        for (id, voter) in self.voters.voters().iter() {
            if id != me && !voter.endpoints.contains_key(listener) {
                let cause = format!(
                    "voter {id} has no endpoint for the listener {listener}, so node {me} cannot \
                     request its vote"
                );
                let step = term(
                    "Use the same controller.listener.names on all controllers",
                    "Use the same listener on all nodes",
                );
                alarms.push(Alarm::new(AlarmKind::MissingListener, id, cause, step));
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
            let cause = format!(
                "voter {node} has been stuck at offset {offset} for {} s; the leader's log ends \
                 at {}, and the last commit was {} s ago",
                now.since(since).as_secs(),
                self.log.end(),
                now.since(leader.committed_at).as_secs(),
            );
            let step = "Check the logs of both nodes and the network between them";
            Alarm::new(AlarmKind::StuckVoter, node, cause, step)
        })
    }

    /// Records an incident, which stays an alarm until it expires.
    pub(crate) fn raise(&mut self, now: Instant, alarm: Alarm) {
        let Alarm { kind, node, .. } = alarm;
        let lifetime = match kind {
            // These can mean lost records, and may happen only once.
            AlarmKind::ConflictingLeader | AlarmKind::EmptyLogVote => Duration::from_secs(600),
            // Longer than the time between two campaigns, so that a lasting cause keeps its alarm.
            _ => (self.config.fetch_timeout + self.config.election_timeout) * 2,
        };
        let incidents = &mut self.incidents.recent;
        incidents.retain(|key, (until, _)| now < *until && *key != (kind, node));
        if incidents.keys().filter(|key| key.0 == kind).count() < MAX_INCIDENTS_OF_A_KIND {
            incidents.insert((kind, node), (now + lifetime, alarm));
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
            let cause = format!(
                "node {me} voted with an empty log for node {candidate}, whose log ends at \
                 {theirs}",
            );
            let step = format!(
                "This is harmless on its first start, but if it was reformatted, committed \
                 records may be lost. Back up any stopped voter before you start it. A \
                 replacement disk needs {}",
                term(
                    "--no-initial-controllers (in a static quorum, --repair; in a program, \
                     Format::joining)",
                    "`Format::joining`"
                ),
            );
            self.raise(now, Alarm::new(AlarmKind::EmptyLogVote, me, cause, step));
        }
        let is_outsider = self.is_unlisted(candidate) && !self.list_admits(request);
        if is_outsider && theirs >= ours && !self.has_live_leader() {
            self.audit_outsider(now, candidate);
        }
        if !self.config.campaigns && theirs < ours && !self.has_live_leader() {
            let cause = format!(
                "voter {me} cannot vote for node {candidate}, whose log is shorter ({theirs} \
                 against {ours}), and does not campaign because of {}",
                never_campaigns(),
            );
            let step =
                format!("Start the previous leader, or restart node {me} without that setting");
            self.raise(now, Alarm::new(AlarmKind::ElectionBlocked, me, cause, step));
        }
    }

    /// Raises an alarm once the listed voters have had time to elect one of themselves.
    fn audit_outsider(&mut self, now: Instant, candidate: NodeId) {
        let (me, end) = (self.config.node, self.log.end_and_epoch());
        self.incidents.outrun_since.take_if(|(at, _)| *at != end);
        let (_, since) = *self.incidents.outrun_since.get_or_insert((end, now));
        if now.since(since) >= self.config.fetch_timeout + self.config.election_timeout {
            let cause = format!(
                "voter {me} has no leader, and does not vote for node {candidate}, which is not \
                 in its {}",
                term("controller.quorum.voters", "`Config::static_voters`"),
            );
            let step = format!(
                "Start the stopped voters, and check the network. If a voter is gone or under \
                 repair, and the lists differ only by node {candidate}, restart node {me} with \
                 the longer list",
            );
            self.raise(now, Alarm::new(AlarmKind::ElectionBlocked, me, cause, step));
        }
    }

    /// Raises an alarm if a request was meant for another node.
    pub(crate) fn audit_recipient(&mut self, now: Instant, recipient: Option<ReplicaKey>) {
        let me = self.config.node;
        if let Some(ReplicaKey { id, .. }) = recipient
            && id != me
        {
            let cause = format!(
                "node {me} receives requests for voter {id}, so it listens at that voter's \
                 recorded address",
            );
            let step = format!(
                "Restart the voters at their recorded addresses, then move one at a time. If \
                 voter {id} is gone for good, remove it {}",
                term("from the voters", "with `remove_voter`"),
            );
            self.raise(now, Alarm::new(AlarmKind::WrongAddress, id, cause, step));
        }
    }

    pub(crate) fn raise_conflicting_leader(&mut self, now: Instant, epoch: Epoch, other: NodeId) {
        let Some(known) = self.leader() else { return };
        let cause = format!(
            "node {} knows node {known} as the leader of epoch {epoch}, but a peer names node \
             {other}: two quorums may be using this cluster id",
            self.config.node,
        );
        let step = term(
            "Run `quorate quorum describe` with the addresses of both",
            "Compare the status of both nodes",
        );
        self.raise(now, Alarm::new(AlarmKind::ConflictingLeader, other, cause, step));
    }

    pub(crate) fn raise_cluster_id_mismatch(&mut self, now: Instant, peer: NodeId) {
        let me = self.config.node;
        let endpoint = match usize::try_from(-2 - i64::from(peer.0)) {
            Ok(index) => self.config.bootstrap_servers.get(index),
            Err(_) => self.voters.voters().endpoint(peer, &self.config.default_listener),
        };
        let address = endpoint.map_or("the leader's address".into(), ToString::to_string);
        let cause = format!(
            "the cluster ids of node {me} and the node at {address} differ \
             (INCONSISTENT_CLUSTER_ID)",
        );
        let step = "Check the address, and compare cluster.id in both nodes' meta.properties";
        let node = if peer.is_replica() { peer } else { me };
        self.raise(now, Alarm::new(AlarmKind::ClusterIdMismatch, node, cause, step));
    }

    fn has_live_leader(&self) -> bool {
        matches!(&self.role, Role::Follower(role) if !role.can_grant_pre_vote())
            || self.leading_epoch().is_some()
    }
}

fn never_campaigns() -> &'static str {
    term("quorate.campaign=never", "`Config::campaigns` turned off")
}
