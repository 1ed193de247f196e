//! `quorate quorum remove`: a voter becomes an observer.

use std::io::Write;
use std::time::Duration;

use quorate_wire::Uuid;

use super::balance::is_live;
use super::change::{
    self, Flags, Proposal, Verdict, check_majority, check_reconfigurable, check_target,
};
use super::describe::endpoints;
use super::look::{Quorum, Watch, block_on};
use crate::failure::Failure;

/// Takes a voter out of the quorum, by its id alone, running or not, the leader too.
///
/// The leader is found through any node, of Quorate or of Kafka, and commits the change before it answers. A node that runs goes on
/// as an observer.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum remove 3 --dry-run --bootstrap-controller c1:9093,c2:9093   what the quorum would tolerate then
  quorate quorum remove 3 --bootstrap-controller c1:9093,c2:9093

A disk was replaced: the node runs with a new directory, and the voters still have the old one.
  quorate quorum remove 3 --bootstrap-controller c1:9093
  quorate quorum add 3 --bootstrap-controller c1:9093

A dead voter counts: with 1 of 3 dead the quorum tolerates no failure, and without it, as 2 of 2, none either. Add the new one
first where you can.

Exit codes: 0 the node was removed; 1 it is a voter still, or was none, or nobody knows yet: stderr says which, and what to do.")]
pub(crate) struct Args {
    /// The node's id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// Its directory id; refused if the voter has another one.
    #[arg(long, value_name = "UUID")]
    directory: Option<Uuid>,
    /// Go on where this would be refused because the quorum would stop. A Quorate leader logs that, with this host's address; it
    /// still refuses while both the voter and another node with its id run.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let flags = &args.flags;
    let known = endpoints(&flags.bootstrap_controller)?;
    let wish = Wish { id: args.id, directory: args.directory, force: args.force };
    let mut watch = Watch::new(known, Duration::from_secs(flags.timeout));
    block_on(change::run(change::Wish::Remove(wish), flags, &mut watch, out))
}

/// A voter that is to go.
#[derive(Clone, Debug)]
pub(super) struct Wish {
    pub(super) id: i32,
    pub(super) directory: Option<Uuid>,
    pub(super) force: bool,
}

impl Wish {
    pub(super) fn weigh(&self, quorum: &Quorum) -> Result<Verdict, Failure> {
        let id = self.id;
        check_reconfigurable(quorum)?;
        let before = quorum.voters();
        let Some(voter) = quorum.voter(id) else {
            return Err(Failure::new(format!("node {id} is no voter: they are {}", before.list()))
                .next("`quorate quorum describe` shows voters and observers"));
        };
        let directory = voter.replica_directory_id;
        if let Some(given) = self.directory.filter(|given| *given != directory) {
            return Err(Failure::new(format!(
                "voter {id} has the directory {directory}, not {given}"
            ))
            .next("leave --directory out to remove it nevertheless"));
        }
        let after = before.without(id);
        if after.size() == 0 {
            return Err(Failure::new(format!("node {id} is the only voter"))
                .next("add another one first: `quorate quorum add --help`"));
        }
        let mut warnings = Vec::new();
        check_majority(&after, self.force, &mut warnings)?;
        check_target(quorum, &after, self.force, &mut warnings)?;
        let mut notes = Vec::new();
        if id == quorum.account.partition.leader_id {
            notes.push(format!("node {id} leads: it steps down once this is committed"));
        }
        if is_live(&quorum.account.partition, voter) {
            notes.push(match quorum.view(id) {
                Some(_) => format!(
                    "node {id} runs: it observes on, and stays out until `quorate quorum add {id}`"
                ),
                None => format!(
                    "node {id} runs: it observes on; a controller of Kafka adds itself again if its \
                     controller.quorum.auto.join.enable is true: stop it first, or turn that off"
                ),
            });
        }
        Ok(Verdict::Go(Proposal {
            is_addition: false,
            id,
            directory,
            endpoints: Vec::new(),
            before,
            after,
            notes,
            warnings,
        }))
    }
}
