//! `quorate quorum add`: an observer becomes a voter.

use std::io::Write;

use quorate_admin::VoterChange;
use quorate_server::split_host_port;
use quorate_wire::Uuid;
use quorate_wire::message::Listener;

use super::brokers;
use super::change::{self, Flags};
use crate::client::{self, Bootstrap};
use crate::failure::Failure;

/// Adds a running observer to the voters.
///
/// The leader supplies the node's directory id and endpoint. The command waits until the node has
/// caught up and the change is committed. It works with Quorate and Kafka controllers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
To add a new node, list the voters in its controller.quorum.bootstrap.servers, then run:
  quorate format --cluster-id=ID --no-initial-controllers --config controller.properties
  quorate run --config controller.properties
  quorate quorum add 4 --bootstrap-controller c1:9093

Examples:
  quorate quorum add 4 --dry-run --bootstrap-controller c1:9093
  quorate quorum add 4 --endpoint c4:9093 --bootstrap-controller c1:9093
  quorate quorum add 4 --json --bootstrap-controller c1:9093 | jq .after.toleratedFailures

With controller.quorum.auto.join.enable=true, a node adds itself. A replacement disk has a new
directory id: remove the voter first, then add it again.

Exit codes: 0 the node is a voter; 1 the change failed or its outcome is unknown (see stderr).")]
pub(crate) struct Args {
    /// The node's id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// The node's directory id, if several observers use its node id.
    #[arg(long, value_name = "UUID")]
    directory: Option<Uuid>,
    /// The node's address, if the leader does not know it: HOST:PORT or LISTENER://HOST:PORT.
    #[arg(long, value_name = "HOST:PORT")]
    endpoint: Option<String>,
    /// Proceed even if the quorum would lose its majority.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let listener = args.endpoint.as_deref().map(listener).transpose()?;
    let admin = client::admin(bootstrap, args.flags.timeout)?;
    brokers::refuse(&admin, [args.id], listener.as_ref())?;
    let change = VoterChange::add(args.id).directory(args.directory).listener(listener);
    change::run(change.force(args.force), &args.flags, &admin, out)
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
        _ => Err(Failure::new(format!("--endpoint {text} is not of the form HOST:PORT"))
            .next("for example c4.example.com:9093")),
    }
}
