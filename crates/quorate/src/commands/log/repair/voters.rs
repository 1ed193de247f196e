//! Finds the other voters, and decides whether a loss may be accepted.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin::{
    Admin, Endpoint, ErrorKind, Finding, FindingKind, ReachableNode, Survey, block_on,
};
use quorate_server::Config;
use quorate_storage::{RealFs, repair};

use super::unusable;
use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Running,
    UnderRepair,
    Unreachable,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Running => "running",
            State::UnderRepair => "under repair",
            State::Unreachable => "unreachable",
        }
    }
}

/// The rest of the quorum.
pub(super) struct Peers {
    pub(super) leader: Option<i32>,
    /// The voters other than this node.
    pub(super) voters: BTreeMap<i32, State>,
    /// A configured controller besides an apparent sole voter. The records that added it as a voter
    /// may be among the lost ones.
    unexplained: Option<Endpoint>,
}

impl Peers {
    /// Contacts the voters that the directory, the configuration and other nodes name.
    pub(super) fn contact(config: &Config) -> Result<Peers, Failure> {
        let mut known = stored_voters(config)?;
        let mut own = known.remove(&config.node.0).unwrap_or_default();
        own.extend(config.advertised_address().map(|(host, port)| Endpoint::new(host, port)));
        let mut configured = config.quorum_endpoints();
        configured.retain(|endpoint| !own.iter().any(|own| is_own(endpoint, own)));
        let admin = Admin::new(known.values().flatten().chain(&configured).cloned())
            .with_connector(config.connector()?);
        let not_lost = |error: &quorate_admin::Error| {
            Failure::new(error.message()).next(
                "that node may be running, so it does not count as lost; check this node's TLS and \
                 SASL settings and their provider, and try again",
            )
        };
        let (survey, quorum) = match block_on(admin.with_timeout(Duration::ZERO).describe()) {
            Err(error) if error.may_be_running() => return Err(not_lost(&error)),
            Err(error) if error.kind() == ErrorKind::Unreachable => (Survey::default(), None),
            result => result?,
        };
        if let Some(error) = survey.failure_of_running_node() {
            return Err(not_lost(error));
        }
        for voter in survey.views().flat_map(|(_, view)| &view.voters) {
            let endpoints = voter.endpoints.iter().map(|at| Endpoint::new(&at.host, at.port));
            known.entry(voter.voter_id).or_default().extend(endpoints);
        }
        known.remove(&config.node.0);
        Ok(Peers {
            leader: quorum.map(|quorum| quorum.partition.leader_id),
            voters: known.iter().map(|(id, at)| (*id, state(&survey, *id, at))).collect(),
            unexplained: configured.pop().filter(|_| known.is_empty()),
        })
    }

    /// Fails if the quorum can still repair the node, or unless `lost` are the unreachable voters.
    pub(super) fn check_loss(&self, lost: &[i32]) -> Result<(), Failure> {
        let unreachable = self.in_state(State::Unreachable);
        if self.can_repair() {
            return Err(Failure::new("the other voters can restore the log, so nothing is lost")
                .next(
                    "start this node; it repairs itself. Remove or replace any voter that is lost",
                ));
        }
        if let Some(id) = lost.iter().find(|id| !unreachable.contains(id)) {
            return Err(Failure::new(match self.voters.contains_key(id) {
                true => format!("--lost-voter {id}: voter {id} responds, so it is not lost"),
                false => format!("--lost-voter {id}: node {id} is not one of the other voters"),
            }));
        }
        let unnamed = unreachable.iter().filter(|id| !lost.contains(id));
        let unnamed: Vec<String> = unnamed.map(ToString::to_string).collect();
        if !unnamed.is_empty() {
            let ids = unnamed.join(", ");
            return Err(Failure::new(format!("unreachable voters may have the records: {ids}"))
                .next("start them; name a voter with --lost-voter ID only if its data is gone"));
        }
        match &self.unexplained {
            Some(endpoint) => Err(Failure::new(format!(
                "the remaining log names no other voter, but the configuration lists {endpoint}"
            ))
            .next(
                "start that controller; if it is no other voter or is permanently lost, remove it \
                 from controller.quorum.bootstrap.servers",
            )),
            None => Ok(()),
        }
    }

    pub(super) fn next_step(&self, is_accepted: bool) -> &'static str {
        let remaining = self.voters.len() + 1 - self.in_state(State::Unreachable).len();
        match is_accepted {
            true if remaining < self.majority() => "Too few voters remain to elect a leader.",
            true => "Start the node.",
            false if self.can_repair() => "While the node runs, it repairs itself from the leader.",
            false if self.voters.is_empty() && self.unexplained.is_none() => {
                "No other voter is known that could restore the log. See --help."
            }
            false => "Start all voters. If they cannot elect a leader, see --help.",
        }
    }

    fn can_repair(&self) -> bool {
        self.leader.is_some() || self.in_state(State::Running).len() >= self.majority()
    }

    fn majority(&self) -> usize {
        self.voters.len().div_ceil(2) + 1
    }

    fn in_state(&self, wanted: State) -> Vec<i32> {
        self.voters.iter().filter(|(_, state)| **state == wanted).map(|(id, _)| *id).collect()
    }
}

/// The newest readable voter set, or else the static one.
fn stored_voters(config: &Config) -> Result<BTreeMap<i32, Vec<Endpoint>>, Failure> {
    let Some(record) = repair::last_voters(&RealFs, &config.metadata_dir).map_err(unusable)? else {
        return Ok(config.static_voters.iter().map(|(id, at)| (id.0, vec![at.clone()])).collect());
    };
    let voters = record.voters.iter().map(|voter| {
        let endpoints = voter.endpoints.iter().map(|at| Endpoint::new(&at.host, at.port));
        (voter.voter_id, endpoints.collect())
    });
    Ok(voters.collect())
}

fn is_own(endpoint: &Endpoint, own: &Endpoint) -> bool {
    let is_loopback = ["localhost", "127.0.0.1", "::1"].contains(&&*endpoint.host);
    endpoint.port == own.port && (endpoint.host == own.host || is_loopback)
}

fn state(survey: &Survey, id: i32, endpoints: &[Endpoint]) -> State {
    // A Java node does not report its id.
    let is_voter = |node: &&ReachableNode| match &node.view {
        Some(view) => view.node_id == id,
        None => endpoints.iter().any(|endpoint| node.is_at(endpoint)),
    };
    let is_repair = |found: &Finding| (found.node, found.kind) == (id, FindingKind::UnderRepair);
    match survey.nodes.iter().find(is_voter) {
        None => State::Unreachable,
        Some(_) if survey.findings(None).iter().any(is_repair) => State::UnderRepair,
        Some(_) => State::Running,
    }
}
