//! The arguments of `rebalance`, `broker drain`, `broker undrain` and `topic`.

use std::io::Write;
use std::path::PathBuf;

use quorate_admin::Admin;
use quorate_maintenance::flags::DRAINING;
use quorate_maintenance::planning::Task;
use quorate_maintenance::plans::config_record;
use quorate_metadata::BROKER_RESOURCE;
use serde_json::json;

use super::planning::Options;
use super::scope::Scope;
use crate::client::Controllers;
use crate::commands::metadata;
use crate::failure::Failure;
use crate::terminal::say;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate rebalance --bootstrap-server b1:9092 --dry-run
  quorate rebalance --bootstrap-server b1:9092 --wait
  quorate rebalance --layout layout.json --dry-run --output plan.json

It shows the plan, asks, and stores it for the controller to execute. It balances counts and bytes,
and with --traffic, the writes that each broker leads.

Exit codes: 0 the plan is stored, or nothing has to move; 1 the command failed (see stderr).")]
pub(crate) struct Rebalance {
    /// Change only partitions that are unevenly spread over racks, on a draining broker, or in a
    /// failed directory.
    #[arg(long)]
    repair_only: bool,
    /// Even out the log directories within each broker instead, and empty cordoned ones. The command
    /// runs until that is done.
    #[arg(long, conflicts_with_all = ["repair_only", "traffic", "layout", "output"])]
    disks: bool,
    #[command(flatten)]
    scope: Scope,
    /// Plan for the brokers and partitions in this JSON file, without a cluster.
    #[arg(long, value_name = "FILE", requires = "dry_run", conflicts_with_all = ["bootstrap_controller", "bootstrap_server", "broker_config", "min_isr"])]
    layout: Option<PathBuf>,
    #[command(flatten)]
    controllers: Controllers,
    #[command(flatten)]
    options: Options,
}

impl Rebalance {
    pub(crate) fn run(&self, out: &mut dyn Write) -> Result<(), Failure> {
        match &self.layout {
            Some(file) => self.options.plan_file(file, self.repair_only, &self.scope, out),
            None if self.disks => {
                self.options.even_out_directories(&self.controllers, &self.scope, out)
            }
            None if self.repair_only => {
                self.options.run(&self.controllers, Task::Repair, &self.scope, out)
            }
            None => self.options.run(&self.controllers, Task::Rebalance, &self.scope, out),
        }
    }
}

/// Moves all replicas away from running, dead or unregistered brokers.
///
/// The brokers get no new replicas until they are undrained.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate broker drain 13 --bootstrap-server b1:9092 --wait

Exit codes: 0 the plan is stored or, with --wait, the brokers are empty; 1 otherwise (see stderr).")]
pub(crate) struct Drain {
    /// The node ids of the brokers.
    #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    ids: Vec<i32>,
    #[command(flatten)]
    options: Options,
}

impl Drain {
    pub(crate) fn run(
        &self,
        controllers: &Controllers,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        self.options.run(controllers, Task::Drain(&self.ids), &Scope::default(), out)
    }
}

pub(crate) fn undrain(
    admin: &Admin,
    id: i32,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    super::cluster::alter(
        admin,
        &[config_record(BROKER_RESOURCE, &id.to_string(), DRAINING.key, None)],
        false,
    )?;
    if is_json {
        return say(out, &json!({ "brokerId": id }).to_string());
    }
    say(out, &format!("broker {id} can get replicas again"))?;
    say(
        out,
        "`quorate moves cancel` stops a drain that still runs, and `quorate rebalance` fills the broker",
    )
}

#[derive(Debug, clap::Args)]
pub(crate) struct Topic {
    #[command(flatten)]
    controllers: Controllers,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, clap::Subcommand)]
enum TopicCommand {
    /// Lists the topics.
    List(metadata::Flags),
    /// Shows the partitions and configs of a topic.
    Describe {
        /// The name of the topic.
        topic: String,
        #[command(flatten)]
        flags: metadata::Flags,
    },
    Elect(super::elect::Elect),
    /// Adds or removes replicas, and spreads them over brokers and racks.
    #[command(after_help = "\
Example:
  quorate topic replicas orders payments --factor 3 --bootstrap-controller c1:9093

Exit codes: 0 the plan is stored, or nothing has to move; 1 the command failed (see stderr).")]
    Replicas {
        /// The names of the topics.
        #[arg(required = true, value_name = "TOPIC", value_delimiter = ',')]
        topics: Vec<String>,
        /// The new replication factor.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
        factor: u8,
        #[command(flatten)]
        options: Options,
    },
}

impl Topic {
    pub(crate) fn run(&self, out: &mut dyn Write) -> Result<(), Failure> {
        match &self.command {
            TopicCommand::List(flags) => flags.topics(&self.controllers, None, out),
            TopicCommand::Describe { topic, flags } => {
                flags.topics(&self.controllers, Some(topic), out)
            }
            TopicCommand::Elect(elect) => elect.run(&self.controllers, out),
            TopicCommand::Replicas { topics, factor, options } => options.run(
                &self.controllers,
                Task::Factor(topics, usize::from(*factor)),
                &Scope::default(),
                out,
            ),
        }
    }
}
