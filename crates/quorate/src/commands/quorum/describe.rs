//! `quorate quorum describe`: the leader's account of its quorum, found through any node.
//!
//! With no leader every node is asked for its own view, so that the answer to "why is there no leader?"
//! stands on one page.

use std::io::Write;

use quorate_admin::block_on;

use super::report::Report;
use super::{snapshots, text, views};
use crate::failure::Failure;
use crate::{client, clock, say};

/// Says who leads, who votes and who is behind; and with no leader, why there is none.
///
/// Any node will do: the leader is found through it. Behind the leader's account stand how many failures the quorum tolerates, voters
/// that are gone, changes of the voters under way, and the snapshots of each node with what it receives of one; of Java nodes most of that is not known. Where there is no leader, every node that can be found
/// is asked for its own view: its role, epoch, log, vote, the peers it cannot reach, and what each
/// voter said in its last election.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum describe --bootstrap-controller c1:9093,c2:9093
  quorate quorum describe --replication --human-readable --bootstrap-controller c1:9093
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq .leaderId
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq .membership.toleratedFailures
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq '.replicas[] | {nodeId, download, latestSnapshot}'

Exit codes: 0 the leader answered; 1 there is no leader (each node's view is on stdout), or nobody answers.")]
pub(crate) struct Args {
    /// Controllers to begin with: HOST:PORT,...
    #[arg(long, value_name = "HOST:PORT,...", required = true, value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    /// The quorum as a whole [the default].
    #[arg(long, conflicts_with = "replication")]
    status: bool,
    /// A line for each replica.
    #[arg(long)]
    replication: bool,
    /// With --replication: how long ago instead of timestamps.
    #[arg(long, requires = "replication")]
    human_readable: bool,
    /// One JSON object with the field names of Kafka's DescribeQuorum, and each node's own view in `replicas`.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = clap::value_parser!(u64).range(0..=3600))]
    timeout: u64,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = client::admin(&args.bootstrap_controller, args.timeout)?;
    let (survey, account) = block_on(admin.describe())?;
    let report = Report::new(&survey, account.as_ref());
    if args.json {
        say(out, &serde_json::to_string(&report).unwrap_or_default())?;
    } else if account.is_none() {
        views::print(&survey, out)?;
    } else if args.replication {
        let now = args.human_readable.then(clock::now_ms);
        text::replication(&report, now, out)?;
        snapshots::print(&survey, out)?;
    } else {
        text::status(&report, out)?;
        snapshots::print(&survey, out)?;
    }
    match account {
        Some(_) => Ok(()),
        None => Err(Failure::new("there is no leader; stdout has each node's own view")),
    }
}
