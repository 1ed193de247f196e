//! `quorate quorum describe`: the state of a quorum and its diagnosis.

use std::io::Write;
use std::time::Duration;

use quorate_admin::download::from_leader;
use quorate_admin::{Evidence, assess, block_on};
use quorate_offline::clock;

use super::report::Report;
use super::{findings, snapshots, text, views};
use crate::client::Bootstrap;
use crate::failure::Failure;
use crate::{client, say};

/// Shows the leader, the voters, replication lag and any alarms.
///
/// The output also has the number of failures that the quorum tolerates, pending voter changes and
/// snapshots. Voters that are down, stuck or under repair do not count as healthy. Without a
/// leader, it shows the cause and each node's state. It also reports offline partitions, fenced or
/// rejected brokers, and settings that differ between voters. Kafka nodes report fewer details.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum describe --bootstrap-controller c1:9093,c2:9093
  quorate quorum describe --replication --human-readable --bootstrap-controller c1:9093
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq .leaderId
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq .membership.toleratedFailures
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq '.replicas[] | {nodeId, download, latestSnapshot}'
  quorate quorum describe --json --bootstrap-controller c1:9093 | jq '.findings + .clusterWarnings'

Exit codes: 0 the quorum has a leader; 1 no controller responds, there is no leader, two quorums
use one cluster id, or stuck voters leave no majority.")]
pub(crate) struct Args {
    /// Show a summary of the quorum (the default).
    #[arg(long, conflicts_with = "replication")]
    status: bool,
    /// Show one line for each replica.
    #[arg(long)]
    replication: bool,
    /// With --replication, show ages instead of timestamps.
    #[arg(long, requires = "replication")]
    human_readable: bool,
    /// Print one JSON object: the fields of Kafka's DescribeQuorum, each node's state in `replicas`,
    /// and problems in `findings` and `clusterWarnings`.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = crate::units::seconds::<u64>(0..=3600))]
    timeout: u64,
}

pub(crate) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = client::admin(bootstrap, args.timeout)?;
    let (survey, account) = block_on(admin.describe())?;
    let mut evidence = Evidence::new(&survey, account.as_ref());
    evidence.cluster =
        block_on(async { Ok(admin.examine_cluster(&survey, account.as_ref()).await) })?;
    let assessment = assess(&evidence);
    let mut report = Report::new(&survey, account.as_ref(), &assessment.findings);
    if report.cluster_id.is_none() && account.is_some() {
        // Only Java controllers have responded. They can refuse this request.
        report.cluster_id = from_leader(&admin, Duration::ZERO, |_, it| it.cluster_id()).ok();
    }
    report.cluster_warnings = assessment.warnings.iter().map(findings::as_json).collect();
    report.notes = assessment.not_checked;
    let findings = [assessment.findings, assessment.warnings].concat();
    if args.json {
        say(out, &serde_json::to_string(&report).unwrap_or_default())?;
    } else if account.is_none() {
        views::print(&survey, &assessment.causes, &findings, out)?;
    } else {
        match args.replication {
            true => text::replication(&report, args.human_readable.then(clock::now_ms), out)?,
            false => text::status(&report, out)?,
        }
        snapshots::print(&survey, out)?;
        findings::print(&findings, out)?;
    }
    if !args.json {
        report.notes.iter().try_for_each(|text| say(out, &format!("{:<24}{text}", "Note:")))?;
    }
    match account {
        Some(leader) => findings::check(&findings, &leader),
        None => Err(Failure::new("there is no leader; see each node's state on stdout")),
    }
}
