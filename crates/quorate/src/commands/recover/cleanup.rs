//! `quorate recover cleanup`: resumes the retention and compaction that a plan has suspended.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use quorate_metadata::{Metadata, TOPIC_RESOURCE};
use quorate_offline::recovery::cleanup::{self, Suspended};
use quorate_offline::recovery::file::PlanFile;
use quorate_offline::replay::quorum;
use quorate_storage::RealFs;
use serde_json::json;

use super::report::to_json;
use crate::client::{self, Controllers};
use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::{say, say_lines, table};
use crate::units::count;

/// Resumes the retention and compaction that a plan has suspended. It is safe to repeat.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without --execute, this lists the configs that return. First repeat each lost change of a
retention or of cleanup.policy with kafka-configs.sh. A key that you have set keeps its value.
The command needs CLUSTER_ACTION and DESCRIBE on the cluster, and ALTER_CONFIGS on the topics.

Exit codes: 0 the dry run or the change is complete; 1 it failed for some or all topics, or another
plan has suspended some.")]
pub(super) struct Args {
    /// The plan that was installed.
    #[arg(long, value_name = "FILE")]
    plan: PathBuf,
    #[command(flatten)]
    controllers: Controllers,
    /// Only these topics.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    topic: Vec<String>,
    /// Change the configs. The brokers then delete what exceeds them.
    #[arg(long)]
    execute: bool,
    /// How long to wait for a leader, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = crate::units::seconds::<u64>(0..=3600))]
    timeout: u64,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let plan = PlanFile::read(&RealFs, &args.plan)?;
    let admin = client::admin(args.controllers.bootstrap(), args.timeout)?;
    let replay = quorum::read(&admin, Duration::from_secs(args.timeout), &printer())?;
    if replay.end.offset.0 < plan.manifest.start.offset {
        return Err(Failure::new(format!(
            "this quorum has not started from plan {}",
            plan.manifest.id
        ))
        .next("check --plan and --bootstrap-controller"));
    }
    let pending = cleanup::pending(plan.suspended(), replay.metadata(), &args.topic)?;
    let refused = if args.execute { cleanup::resume(&admin, &pending)? } else { BTreeMap::new() };
    let mut unknown = cleanup::unknown(plan.suspended(), replay.metadata());
    unknown.retain(|_| args.topic.is_empty());
    if args.json {
        let report = json!({"topics": pending, "executed": args.execute, "refused": refused, "unknown": unknown});
        say_lines(out, &to_json(&report)?)?;
    } else if pending.is_empty() {
        say(out, "Nothing that this plan has suspended is left to resume.")?;
    } else {
        let header = ["TOPIC", "POLICY", "RETENTION.MS", "RETENTION.BYTES", "COMPACTION LAG"];
        let rows = pending.iter().map(|it| row(it, replay.metadata()));
        table(&Vec::from_iter([header.map(String::from)].into_iter().chain(rows)), out)?;
        let topics = count(pending.len().saturating_sub(refused.len()) as u64, "topic");
        let summary = match args.execute {
            true => format!("Resumed the cleanup of {topics}."),
            false => {
                "This was a dry run. If these configs and the brokers' defaults are right, add \
                      --execute."
                    .to_owned()
            }
        };
        say(out, &summary)?;
    }
    let Some((topic, reason)) = refused.first_key_value() else {
        let Some(topic) = unknown.first() else { return Ok(()) };
        let topics = count(unknown.len() as u64, "topic");
        return Err(Failure::new(format!("another plan has suspended {topics}, such as {topic}"))
            .next("repeat this command with that plan, or set the configs with kafka-configs.sh"));
    };
    let topics = count(refused.len() as u64, "topic");
    Err(Failure::new(format!("the controller refused {topics}, such as {topic}: {reason}"))
        .next("correct that, and repeat this command"))
}

/// The configs that a topic has afterwards.
fn row(topic: &Suspended, metadata: &Metadata) -> [String; 5] {
    let value = |key: &str| {
        let current = || metadata.config(TOPIC_RESOURCE, &topic.topic, key);
        topic
            .recorded
            .get(key)
            .map_or_else(current, Option::as_deref)
            .unwrap_or("default")
            .to_owned()
    };
    let lag = format!("{} to {}", value("min.compaction.lag.ms"), value("max.compaction.lag.ms"));
    let limits = ["cleanup.policy", "retention.ms", "retention.bytes"];
    let [policy, time, bytes] = limits.map(value);
    [topic.topic.clone(), policy, time, bytes, lag]
}
