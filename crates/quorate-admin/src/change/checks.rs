//! The preconditions and safety checks of a voter change.

use quorate_core::wording::{join_ids, term};
use quorate_wire::Uuid;
use quorate_wire::message::Listener;

use super::{Proposal, VoterChange, joining};
use crate::ErrorKind::{Rejected, TimedOut, Unsafe};
use crate::error::printable;
use crate::quorum::Quorum;
use crate::{Endpoint, Error, Result, Voters};

pub(super) enum Verdict {
    Ready(Proposal),
    /// An obstacle that may go away by itself.
    NotYet(Error),
}

impl VoterChange {
    pub(super) fn check(&self, quorum: &Quorum) -> Result<Verdict> {
        quorum.check_reconfigurable()?;
        let mut verdict = match self.is_addition {
            true => self.check_addition(quorum)?,
            false => Verdict::Ready(self.check_removal(quorum)?),
        };
        if let Verdict::Ready(proposal) = &mut verdict
            && !proposal.is_noop()
        {
            let checks = [check_majority(proposal), self.check_target(quorum)];
            for error in checks.into_iter().filter_map(Result::err) {
                if !self.force {
                    return Err(error);
                }
                proposal.warnings.push(error.message().to_owned());
            }
        }
        Ok(verdict)
    }

    fn check_addition(&self, quorum: &Quorum) -> Result<Verdict> {
        let (id, description) = (self.id, &quorum.description);
        let voters = description.voters();
        let mut running = description.live_observers(id).map(|o| o.replica_directory_id);
        if let Some(voter) = description.voter(id) {
            let current = voter.replica_directory_id;
            if let Some(other) = self.directory.or(running.next()).filter(|d| *d != current) {
                let message =
                    format!("node {id} is already a voter with directory {current}, not {other}");
                return Err(Rejected.error(message).next(term(
                    format!(
                        "if its disk was replaced: `quorate quorum remove {id}`, then add it again"
                    ),
                    format!(
                        "if its disk was replaced, call `remove_voter({id})`, then add it again"
                    ),
                )));
            }
            let nodes = description.nodes.iter().filter(|node| node.node_id == id);
            let mut proposal = self.proposal(quorum, current, voters);
            proposal.listeners = nodes.flat_map(|node| node.listeners.clone()).collect();
            return self.check_address(proposal, quorum);
        }
        let running = running.filter(|directory| self.directory.is_none_or(|d| d == *directory));
        match running.collect::<Vec<_>>().as_slice() {
            [one] => Ok(Verdict::Ready(self.proposal(quorum, *one, voters.with(id, true)))),
            [] => Ok(Verdict::NotYet(joining::obstacle(self, quorum))),
            several => {
                let ids = several.iter().map(Uuid::to_string).collect::<Vec<_>>().join(", ");
                Err(Rejected
                    .error(format!(
                        "{} processes use node id {id} (directories: {ids})",
                        several.len()
                    ))
                    .next(term(
                        "stop all but one, or choose one with --directory",
                        "stop all but one",
                    )))
            }
        }
    }

    /// Rejects another address for a node that is a voter already.
    fn check_address(&self, proposal: Proposal, quorum: &Quorum) -> Result<Verdict> {
        let Some(given) = &self.listener else { return Ok(Verdict::Ready(proposal)) };
        let is_given = |it: &Listener| {
            it.host.eq_ignore_ascii_case(&given.host)
                && it.port == given.port
                && (given.name.is_empty() || it.name.eq_ignore_ascii_case(&given.name))
        };
        if proposal.listeners.iter().any(is_given) {
            return Ok(Verdict::Ready(proposal));
        }
        let address = |it: &Listener| match given.name.is_empty() {
            true => Endpoint::new(&it.host, it.port).to_string(),
            false => format!("{}://{}", it.name, Endpoint::new(&it.host, it.port)),
        };
        let current: Vec<String> = proposal.listeners.iter().map(address).collect();
        let (id, current, new) = (self.id, printable(&current.join(", ")), address(given));
        let message = format!("node {id} is already a voter at {current}, not {new}");
        if quorum.view(id).is_some_and(|view| view.listeners.iter().any(is_given)) {
            let step = "the node reports its new address to the leader itself: retry";
            return Ok(Verdict::NotYet(TimedOut.error(message).next(step)));
        }
        Err(Rejected.error(message).next(format!(
            "nothing was changed: to move the voter, restart it with {new} as its advertised \
             address, and it updates the voter set itself"
        )))
    }

    fn check_removal(&self, quorum: &Quorum) -> Result<Proposal> {
        let (id, description) = (self.id, &quorum.description);
        let voters = description.voters();
        let Some(voter) = description.voter(id) else {
            if self.allows_absent {
                return Ok(self.proposal(quorum, Uuid::default(), voters));
            }
            return Err(Rejected
                .error(format!("node {id} is not a voter (current voters: {voters})"))
                .next(term(
                    "`quorate quorum describe` shows voters and observers",
                    "check the id",
                )));
        };
        let directory = voter.replica_directory_id;
        if let Some(given) = self.directory.filter(|given| *given != directory) {
            return Err(Rejected
                .error(format!("voter {id} has directory {directory}, not {given}"))
                .next(term(
                    "omit --directory to remove it anyway",
                    "omit the directory to remove it anyway",
                )));
        }
        if voters.size() == 1 {
            return Err(Rejected.error(format!("node {id} is the only voter")).next(term(
                "add another voter first: `quorate quorum add --help`",
                "add another voter first",
            )));
        }
        let mut proposal = self.proposal(quorum, directory, voters.without(id));
        if id == description.partition.leader_id {
            proposal
                .notes
                .push(format!("node {id} is the leader and will resign after the change"));
        }
        let pool = quorum.survey.voter_pool(description.partition.leader_id);
        if pool.is_some_and(|pool| pool.members.iter().any(|it| it.node_id == id)) {
            proposal.notes.push(format!(
                "node {id} stays in the voter pool, so the leader can add it again: to prevent \
                 that, take it out of the pool on every node"
            ));
        } else if description.is_live(voter) {
            proposal.notes.push(match quorum.view(id) {
                Some(_) => format!(
                    "node {id} will remain an observer until you run `quorate quorum add {id}`"
                ),
                None => format!(
                    "node {id} will become an observer, but a Kafka controller rejoins if \
                     controller.quorum.auto.join.enable is true: stop it first, or turn that off"
                ),
            });
        }
        Ok(proposal)
    }

    /// Rejects a change that the leader's reassignment would undo.
    fn check_target(&self, quorum: &Quorum) -> Result<()> {
        let target = quorum.target().filter(|ids| ids.contains(&self.id) != self.is_addition);
        let Some(target) = target.cloned().map(join_ids) else { return Ok(()) };
        let message =
            format!("a reassignment to voters {target} is in progress and would undo this change");
        let step = term(
            "run `quorate quorum reassign --cancel` first, or change its --target",
            "call `Admin::cancel_reassignment` first",
        );
        Err(Unsafe.error(message).next(step))
    }

    fn proposal(&self, quorum: &Quorum, directory: Uuid, after: Voters) -> Proposal {
        Proposal {
            is_addition: self.is_addition,
            id: self.id,
            directory,
            listeners: Vec::new(),
            before: quorum.description.voters(),
            after,
            notes: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

/// Rejects a voter set without a live majority.
fn check_majority(proposal: &Proposal) -> Result<()> {
    let Proposal { id, after, .. } = proposal;
    if after.tolerated().is_some() {
        return Ok(());
    }
    let down: Vec<i32> =
        after.ids().filter(|id| after.live_ids().all(|live| live != *id)).collect();
    let down = match down[..] {
        [one] => format!("node {one} is"),
        _ => format!("nodes {} are", join_ids(down)),
    };
    let message = format!(
        "cannot {} node {id}: {down} down or unhealthy, so the quorum would lose its majority",
        if proposal.is_addition { "add" } else { "remove" }
    );
    Err(Unsafe.error(message).next(term(
        "start the voters that are down, or first remove those that will not return; --force \
         overrides this check",
        "start the voters that are down, or first remove those that will not return; \
         `VoterChange::force` overrides this check",
    )))
}
