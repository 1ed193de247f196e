//! `quorate quorum add`: an observer becomes a voter.

use std::io::Write;

use quorate_admin::VoterChange;
use quorate_server::split_host_port;
use quorate_wire::Uuid;
use quorate_wire::message::Listener;

use super::change::{self, Flags};
use crate::failure::Failure;

/// Makes a node a voter that follows the quorum, by its id alone.
///
/// The leader is found through any node, of Quorate or of Kafka; the node's directory and endpoint come from the leader. It waits
/// until the node has caught up with the log and the change is committed.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A new voter, from nothing:
  quorate format --cluster-id=ID --no-initial-controllers --config controller.properties
  quorate run --config controller.properties            # it observes: controller.quorum.bootstrap.servers names the others
  quorate quorum add 4 --bootstrap-controller c1:9093

Examples:
  quorate quorum add 4 --dry-run --bootstrap-controller c1:9093       what the quorum would tolerate then
  quorate quorum add 4 --endpoint c4:9093 --bootstrap-controller c1:9093
  quorate quorum add 4 --json --bootstrap-controller c1:9093 | jq .after.toleratedFailures

With controller.quorum.auto.join.enable=true a node does this by itself. A disk that was replaced has another directory: remove
the voter first, then add it again.

Exit codes: 0 the node is a voter, or was one before; 1 it is not, or nobody knows yet: stderr says which, and what to do.")]
pub(crate) struct Args {
    /// The node's id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// Its directory id, where two directories of this id run at once.
    #[arg(long, value_name = "UUID")]
    directory: Option<Uuid>,
    /// Where it listens, if the leader does not know: HOST:PORT, or NAME://HOST:PORT with the listener's name.
    #[arg(long, value_name = "HOST:PORT")]
    endpoint: Option<String>,
    /// Go on where this would be refused because the quorum would stop.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let listener = args.endpoint.as_deref().map(listener).transpose()?;
    let change = VoterChange::add(args.id).directory(args.directory).listener(listener);
    change::run(change.force(args.force), &args.flags, out)
}

/// An endpoint without a name gets that of the voters.
fn listener(text: &str) -> Result<Listener, Failure> {
    let (name, address) = text.split_once("://").unwrap_or(("", text));
    match split_host_port(address) {
        Some((host, port)) if !host.is_empty() && port > 0 => Ok(Listener {
            name: name.to_uppercase(),
            host: host.to_owned(),
            port,
            ..Default::default()
        }),
        _ => Err(Failure::new(format!("--endpoint {text} is no HOST:PORT"))
            .next("for example c4.example.com:9093")),
    }
}
