//! The texts of the alarm `two-histories`.

use alloc::format;
use alloc::string::String;

use super::{Contradiction, Refusal};
use crate::alarms::{Alarm, AlarmKind};
use crate::ids::NodeId;
use crate::io::IntegrityFault;
use crate::replica::Replica;
use crate::wording::term;

/// The file in the log directory that stores a [`Contradiction`].
pub const FILE_NAME: &str = "two-histories";

/// The environment variable that removes that file at a start, if it lists the file's id.
pub const RELEASE_VARIABLE: &str = "QUORATE_RELEASE_TWO_HISTORIES";

impl Contradiction {
    /// The id as the file, the alarm and [`RELEASE_VARIABLE`] spell it.
    pub fn name(&self) -> String {
        format!("{:08x}", self.id)
    }

    fn release_step(&self, node: NodeId) -> String {
        format!(
            "delete the file __cluster_metadata-0/{FILE_NAME} of node {node} and restart it, or \
             restart it with {RELEASE_VARIABLE}={} in its environment",
            self.name()
        )
    }
}

impl Replica {
    /// The alarm about a leader or a history that this replica refuses.
    pub(crate) fn two_histories_alarm(&self) -> Option<Alarm> {
        let me = self.config.node;
        let halted = if self.dispute.has_halted { self.integrity_fault.as_ref() } else { None };
        let alarm = match (&self.dispute.refusal, self.dispute.stored, halted) {
            (_, Some(stored), _) if self.is_only_voter() => self.describe_sole_voter(stored),
            (_, _, Some(fault)) => self.describe_halt(fault),
            (Some(Refusal::Foreign(fault)), ..) => self.describe_foreign_leader(fault),
            (Some(Refusal::Unidentified { fault, endpoint }), ..) => {
                let cause = self.describe_evidence(fault);
                let step = format!(
                    "It does not vote until node {leader} responds at {endpoint}, which shows \
                     whether that node is one of its voters. If node {leader} stays stopped, \
                     restart node {me}",
                    leader = fault.leader,
                );
                Alarm::new(AlarmKind::TwoHistories, me, cause, step)
            }
            (Some(Refusal::Incomparable(leader)), Some(stored), _) => {
                let cause = format!(
                    "node {me} has met another history before, and the log of leader {leader} \
                     starts too late to compare it, so it keeps its log and does not follow",
                );
                let step = format!(
                    "It may have the only copy of its history, so back it up first. To let the \
                     leader's snapshot replace its log, {}",
                    stored.release_step(me),
                );
                Alarm::new(AlarmKind::TwoHistories, me, cause, step)
            }
            (None, Some(_), None) if self.leading_epoch().is_none() => {
                let cause = format!(
                    "node {me} has met another history, and has not had a leader of its own \
                     history since, so it keeps its log",
                );
                let step = format!(
                    "Keep the nodes of the other history stopped, and start the other voters of \
                     this one. If they are too few to elect a leader, {}",
                    term(
                        "see two-histories in docs/operating/troubleshooting.md",
                        "recover the cluster from this node"
                    ),
                );
                Alarm::new(AlarmKind::TwoHistories, me, cause, step)
            }
            _ => return None,
        };
        Some(alarm)
    }

    pub(super) fn describe_foreign_leader(&self, fault: &IntegrityFault) -> Alarm {
        let (me, leader) = (self.config.node, fault.leader);
        let cause = format!(
            "node {leader} leads another history in epoch {}, and its directory is not one of the \
             voters, so node {me} keeps its log and elects another leader with them",
            fault.epoch,
        );
        let step = format!(
            "Stop node {leader}, move its directory aside, and start it on a new one from {}. If \
             no leader is elected, start the other voters{}",
            self.joining_format(),
            broker_step(),
        );
        Alarm::new(AlarmKind::TwoHistories, leader, cause, step)
    }

    fn describe_sole_voter(&self, stored: Contradiction) -> Alarm {
        let me = self.config.node;
        let cause = format!(
            "node {me} is its own only voter, but other voters have elected a leader, so it keeps \
             its log and does not lead",
        );
        let step = format!(
            "If node {me} was formatted as a new cluster by mistake, start any other voters that \
             are stopped. Then stop node {me}, move its directory aside, and start it on a new \
             one from {}. To keep the history of node {me} instead, stop the other voters for \
             good, and then {}{}",
            self.joining_format(),
            stored.release_step(me),
            broker_step(),
        );
        Alarm::new(AlarmKind::TwoHistories, me, cause, step)
    }

    fn describe_halt(&self, fault: &IntegrityFault) -> Alarm {
        let (me, leader) = (self.config.node, fault.leader);
        let cause = self.describe_evidence(fault);
        let step = format!(
            "{}To keep the history of node {me}, stop node {leader} and its followers, and then \
             restart the nodes that refuse it. To keep the history of node {leader}, stop the \
             nodes that refuse it. Once the kept side has a leader, move the directories of the \
             stopped nodes aside, and start them on new ones from {}{}",
            term("First stop the brokers, which can set their partitions aside. ", ""),
            self.joining_format(),
            term(
                ". Before you start the brokers, see two-histories in \
                 docs/operating/troubleshooting.md",
                ""
            ),
        );
        Alarm::new(AlarmKind::TwoHistories, me, cause, step)
    }

    fn describe_evidence(&self, fault: &IntegrityFault) -> String {
        format!(
            "node {} has committed records, below offset {}, that leader {} (epoch {}) does not \
             have, so it keeps its log and does not follow",
            self.config.node, fault.high_watermark, fault.leader, fault.epoch
        )
    }

    /// The way to format a directory that joins an existing quorum.
    fn joining_format(&self) -> &'static str {
        let command = match self.voters_offset() {
            Some(_) => "`quorate format --no-initial-controllers`",
            None => "`quorate format --repair`",
        };
        term(command, "`Format::joining`")
    }
}

fn broker_step() -> &'static str {
    term(
        ". Before you start a broker that has stopped meanwhile, see two-histories in \
         docs/operating/troubleshooting.md",
        "",
    )
}
