//! Finds the other voters of a node under repair, and decides whether a loss may be accepted.

use std::collections::BTreeMap;

use quorate_admin::{Endpoint, Finding, FindingKind, ReachableNode, Survey};
use quorate_server::Config;
use quorate_storage::{FileSystem, Options, RollLimits, StorageError, Store, repair};
use quorate_wire::control::ControlRecord;

use crate::ErrorKind::{Damaged, Directory, Invalid, Locked, Running, Unsafe};
use crate::recovery::probe;
use crate::{Error, Result};

/// The state of another voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum State {
    Running,
    UnderRepair,
    Unreachable,
}

impl State {
    /// The name in reports.
    pub fn name(self) -> &'static str {
        match self {
            State::Running => "running",
            State::UnderRepair => "under repair",
            State::Unreachable => "unreachable",
        }
    }
}

/// The rest of the quorum.
pub struct Peers {
    /// The leader's id, if one responds.
    pub leader: Option<i32>,
    /// The voters other than this node.
    pub voters: BTreeMap<i32, State>,
    /// A configured controller besides an apparent sole voter. The records that added it as a voter
    /// may be among the lost ones.
    unexplained: Option<Endpoint>,
}

impl Peers {
    /// Contacts the voters that the directory, the configuration and other nodes name.
    pub fn contact(fs: &impl FileSystem, config: &Config) -> Result<Peers> {
        let mut known = stored_voters(fs, config)?;
        let mut own = known.remove(&config.node.0).unwrap_or_default();
        own.extend(config.advertised_address().map(|(host, port)| Endpoint::new(host, port)));
        let mut configured = config.quorum_endpoints();
        configured.retain(|endpoint| !own.iter().any(|own| is_own(endpoint, own)));
        let endpoints = known.values().flatten().chain(&configured).cloned().collect();
        let not_lost = |error: &quorate_admin::Error| {
            Running.error(error.message()).next(
                "that node may be running, so it does not count as lost; check this node's TLS and \
                 SASL settings and their provider, and try again",
            )
        };
        let (survey, quorum) = probe::survey(endpoints, config.connector()?, &not_lost)?;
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

    /// Ends the repair without the lost records, if `lost` are exactly the unreachable voters.
    pub fn accept_loss(&self, fs: &impl FileSystem, config: &Config, lost: &[i32]) -> Result<()> {
        self.check_loss(lost)?;
        let (dir, limits) = (config.metadata_dir.clone(), RollLimits::default());
        let opened = Store::open(fs.clone(), Options { dir, node: config.node, limits })
            .map_err(unusable)?;
        let bootstrap = opened.bootstrap.iter().flat_map(|checkpoint| &checkpoint.control);
        let in_log = opened.control.iter().map(|(_, record)| record);
        let mut control = bootstrap.chain(&opened.snapshot_control).chain(in_log);
        let has_voters = control.any(|record| matches!(record, ControlRecord::Voters(_)));
        if self.voters.is_empty() && config.static_voters.is_empty() && !has_voters {
            opened.store.close().map_err(unusable)?;
            return Err(Damaged
                .error("the remaining data has no voter set, so the node could not lead")
                .next(
                    "keep the directory, and recover from a broker's log or a backup: see \
                     docs/operating/recover.md",
                ));
        }
        opened.store.accept_loss().map_err(unusable)
    }

    /// Fails if the quorum can still repair the node, or unless `lost` are the unreachable voters.
    fn check_loss(&self, lost: &[i32]) -> Result<()> {
        let unreachable = self.in_state(State::Unreachable);
        if self.can_repair() {
            return Err(Unsafe
                .error("the other voters can restore the log, so nothing is lost")
                .next(
                    "start this node; it repairs itself. Remove or replace any voter that is lost",
                ));
        }
        if let Some(id) = lost.iter().find(|id| !unreachable.contains(id)) {
            return Err(Invalid.error(match self.voters.contains_key(id) {
                true => format!("--lost-voter {id}: voter {id} responds, so it is not lost"),
                false => format!("--lost-voter {id}: node {id} is not one of the other voters"),
            }));
        }
        let unnamed = unreachable.iter().filter(|id| !lost.contains(id));
        let unnamed: Vec<String> = unnamed.map(ToString::to_string).collect();
        if !unnamed.is_empty() {
            let ids = unnamed.join(", ");
            return Err(Unsafe
                .error(format!("unreachable voters may have the records: {ids}"))
                .next("start them; name a voter with --lost-voter ID only if its data is gone"));
        }
        match &self.unexplained {
            Some(endpoint) => Err(Unsafe.error(format!(
                "the remaining log names no other voter, but the configuration lists {endpoint}"
            ))
            .next(
                "start that controller; if it is no other voter or is permanently lost, remove it \
                 from controller.quorum.bootstrap.servers",
            )),
            None => Ok(()),
        }
    }

    /// Advises the operator, before or after the loss is accepted.
    pub fn next_step(&self, is_accepted: bool) -> &'static str {
        let remaining = self.voters.len() + 1 - self.in_state(State::Unreachable).len();
        match is_accepted {
            true if remaining < self.majority() => {
                "Too few voters remain to elect a leader. Use `quorate recover`."
            }
            true => "Start the node.",
            false if self.can_repair() => "While the node runs, it repairs itself from the leader.",
            false if self.voters.is_empty() && self.unexplained.is_none() => {
                "No other voter is known that could restore the log. Use `quorate recover`, or see \
                 --help."
            }
            false => {
                "Start all voters. If they cannot elect a leader, use `quorate recover`, or see \
                 --help."
            }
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
fn stored_voters(fs: &impl FileSystem, config: &Config) -> Result<BTreeMap<i32, Vec<Endpoint>>> {
    let Some(record) = repair::last_voters(fs, &config.metadata_dir).map_err(unusable)? else {
        return Ok(config.static_voters.iter().map(|(id, at)| (id.0, vec![at.clone()])).collect());
    };
    let voters = record.voters.iter().map(|voter| {
        let endpoints = voter.endpoints.iter().map(|at| Endpoint::new(&at.host, at.port));
        (voter.voter_id, endpoints.collect())
    });
    Ok(voters.collect())
}

fn unusable(error: StorageError) -> Error {
    if matches!(error, StorageError::Locked { .. }) { Locked } else { Directory }.error(error)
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
