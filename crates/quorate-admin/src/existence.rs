//! Decides whether a cluster exists, before a node with an empty directory creates it.
//!
//! [`survey`] gives each address a [`Verdict`]. [`decide`] maps the verdicts and the caller's
//! [`Mode`] to an [`Action`], without I/O.

mod contact;
#[cfg(test)]
mod tests;

pub use contact::survey;

use crate::Endpoint;
use crate::addresses::name_of;

/// One address's evidence that the cluster exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// A node that has records of the cluster.
    Records,
    /// A Java controller that has seen an election. It does not report its log.
    Java,
    /// A node without records that has heard of a leader, which may be gone.
    KnowsLeader,
    /// A node without records, which may know of voters or an election.
    Empty,
    /// A node without records, voters or an epoch.
    New,
    /// A node with another cluster id.
    OtherCluster,
    /// A node that responded with an error, such as its authorizer's.
    Rejected,
    /// Something accepted the connection, but TLS, SASL or the request failed.
    Refused,
    /// Nothing responded.
    Silent,
    /// The caller's own address, which was not contacted.
    Own,
}

/// The situation of the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// A start script has formatted the node as the only voter.
    SoleVoter,
    /// The operator has requested a new cluster.
    Requested,
    /// Each address must be another node that has never seen a quorum.
    Unanimous,
    /// The addresses are an application's initial voters. The replica asks them again before it
    /// votes, so they need not respond now.
    InitialVoters,
    /// The addresses are an application's other nodes, to which the cluster may have moved.
    Peers,
    /// A recovery replaces the cluster, which must not be running.
    Recovery,
}

/// The caller's next action. Each action overrides those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Action {
    /// Create the cluster.
    Create,
    /// Repeat the survey. The caller limits the wait.
    Wait,
    /// Stop, and leave the directory unchanged.
    Fail,
    /// Start as an initial voter that does not vote until a leader has restored its log.
    Repair,
    /// Join the existing cluster.
    Join,
}

/// The result of a survey for one address.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The address. The host is `NAME/ADDRESS` if the name has several.
    pub address: Endpoint,
    /// The verdict on that address.
    pub verdict: Verdict,
    /// The verdict or error in words, without the address.
    pub reason: String,
}

impl Report {
    /// Returns the address as it was configured.
    pub fn name(&self) -> Endpoint {
        name_of(&self.address)
    }
}

/// An action, and the reports that call for it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Decision {
    /// The action to take.
    pub action: Action,
    /// Empty if, and only if, the action is [`Action::Create`].
    pub causes: Vec<Report>,
}

impl Decision {
    /// Lists the addresses of the causes.
    pub fn addresses(&self) -> String {
        Vec::from_iter(self.causes.iter().map(|it| it.address.to_string())).join(", ")
    }

    /// Lists the causes, each with its address.
    pub fn reasons(&self) -> String {
        let reasons = self.causes.iter().map(|it| format!("{}: {}", it.address, it.reason));
        Vec::from_iter(reasons).join("; ")
    }
}

/// Chooses the highest action that any report calls for.
pub fn decide(mode: Mode, reports: &[Report]) -> Decision {
    let is_absent = |report: &Report| matches!(report.verdict, Verdict::Silent | Verdict::Own);
    // A host need not listen on all its addresses. Only a sole voter can afford to wait for each,
    // because it starts anyway in the end.
    let is_covered = |report: &Report| {
        mode != Mode::SoleVoter
            && is_absent(report)
            && reports.iter().any(|other| !is_absent(other) && other.name() == report.name())
    };
    let actions = reports.iter().filter(|it| !is_covered(it));
    let actions = actions.map(|report| (action_for(mode, report.verdict), report));
    let action = actions.clone().map(|(action, _)| action).max().unwrap_or(Action::Create);
    let causes = actions.filter(|(own, _)| *own == action && action != Action::Create);
    Decision { action, causes: causes.map(|(_, report)| report.clone()).collect() }
}

fn action_for(mode: Mode, verdict: Verdict) -> Action {
    use Mode::{InitialVoters, Peers, Recovery, Requested, SoleVoter, Unanimous};
    use Verdict::{
        Empty, Java, KnowsLeader, New, OtherCluster, Own, Records, Refused, Rejected, Silent,
    };
    match (verdict, mode) {
        (Records | Java, Recovery)
        | (Rejected | Refused, SoleVoter | Requested | Recovery)
        | (OtherCluster, Requested) => Action::Fail,
        (Records | Java, _)
        | (KnowsLeader, SoleVoter | Requested | Unanimous | InitialVoters | Peers) => Action::Join,
        (Rejected, Peers) => Action::Repair,
        (Empty | OtherCluster | Rejected | Own, Unanimous)
        | (Refused, Unanimous | Peers)
        | (Silent, SoleVoter | Unanimous | Peers) => Action::Wait,
        (New | Empty | OtherCluster | Own, _)
        | (KnowsLeader, Recovery)
        | (Rejected | Refused, InitialVoters)
        | (Silent, Requested | InitialVoters | Recovery) => Action::Create,
    }
}
