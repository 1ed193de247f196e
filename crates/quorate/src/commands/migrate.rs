//! `quorate migrate check`: lists what prevents Quorate from replacing a Java controller.

use std::fmt::Display;
use std::io::Write;

use quorate_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION};
use quorate_metadata::{BROKER_RESOURCE, MetadataVersion};
use quorate_server::Config;
use quorate_storage::verify::{AtStart, Damage, Loss, verify};
use quorate_storage::{RealFs, meta_properties, repair};
use quorate_wire::metadata::MetadataRecord;
use rustix::fs::{Access, access};

use super::config::{Problem, Source};
use super::log::progress::Meter;
use crate::failure::Failure;
use crate::replay::{self, Replay};
use crate::say;

const REPAIR: &str = "see `quorate log verify`, and repair this node before you stop any other";
const KEEP_KAFKA: &str = "keep Apache Kafka's controllers until a Quorate release supports it";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Lists everything that prevents Quorate from replacing a Java controller.
    #[command(after_help = "\
This reads the controller's configuration and directories. It changes nothing, takes no
lock and opens no connection, so the controller can keep running. Run it on each
controller, with the same user, environment, working directory and overrides.

Example:
  quorate migrate check --config /etc/kafka/controller.properties

Exit codes: 0 the node is ready, possibly with warnings; 1 there are problems.")]
    Check(Args),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Print one JSON object with `ready`, `problems`, `warnings` and the node's details.
    #[arg(long)]
    json: bool,
}

#[derive(Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    ready: bool,
    node_id: Option<i32>,
    cluster_id: Option<String>,
    directory: Option<String>,
    metadata_version: Option<&'static str>,
    /// `static` or `dynamic`.
    quorum: Option<&'static str>,
    voters: Vec<i32>,
    problems: Vec<Problem>,
    warnings: Vec<Problem>,
}

pub(crate) fn run(Command::Check(args): &Command, out: &mut dyn Write) -> Result<(), Failure> {
    let (config, problems) = args.source.check()?;
    let mut report = Report { problems, ..Report::default() };
    match &config {
        Some(config) => report.check(config),
        None => report.warn(
            "the directory and the remaining keys were not checked",
            "correct the configuration and run this command again",
        ),
    }
    report.ready = report.problems.is_empty();
    if args.json {
        say(out, &serde_json::json!(report).to_string())?;
    } else {
        report.print(out)?;
    }
    match report.problems.len() {
        0 => Ok(()),
        1 => Err(Failure::new("1 problem prevents the migration of this node")),
        count => Err(Failure::new(format!("{count} problems prevent the migration of this node"))),
    }
}

impl Report {
    fn problem(&mut self, message: impl Display, step: &str) {
        self.problems.push(Problem { message: message.to_string(), next_step: step.to_owned() });
    }

    fn warn(&mut self, message: impl Display, step: &str) {
        self.warnings.push(Problem { message: message.to_string(), next_step: step.to_owned() });
    }

    fn check(&mut self, config: &Config) {
        const LOCATE: &str = "check node.id, metadata.log.dir and log.dirs, and run this command \
                              on the controller's machine as its user";
        let (dir, name) = (&config.metadata_dir, config.metadata_dir.display());
        self.node_id = Some(config.node.0);
        self.directory = Some(name.to_string());
        for warning in &config.warnings {
            self.warn(warning, "review the effective values with `quorate config check`");
        }
        self.problems.extend(config.directory_problems(&RealFs).into_iter().map(Problem::from));
        let meta = match meta_properties::read(&RealFs, dir) {
            Ok(Some(meta)) => meta,
            Ok(None) => return self.problem(format!("{name} has no meta.properties"), LOCATE),
            Err(error) => return self.problem(error, LOCATE),
        };
        self.cluster_id = Some(meta.cluster);
        if meta.node != config.node {
            let (stored, node) = (meta.node, config.node);
            self.problem(format!("{name} belongs to node {stored}, but node.id is {node}"), LOCATE);
        }
        if access(dir, Access::WRITE_OK).is_err() {
            self.warn(format!("this user cannot write to {name}"), "run Quorate as its owner");
        }
        let is_damaged = self.check_files(config);
        match replay::files::directory(dir).and_then(|replay| Ok((replay.records()?, replay))) {
            Ok((records, replay)) => {
                self.check_features(config, &replay);
                self.check_quorum(config, &replay);
                self.check_records(config, &records);
            }
            Err(_) if is_damaged => self.warn(
                "the metadata was not checked because the files are damaged",
                "run this command again after the repair",
            ),
            Err(Failure { message, .. }) => {
                let (message, step) = message.split_once("\n  ").unwrap_or((&message, KEEP_KAFKA));
                self.problem(message, step);
            }
        }
    }

    /// Returns whether it has reported a problem.
    fn check_files(&mut self, config: &Config) -> bool {
        let mut meter = Meter::new(true);
        let mut look = || {
            let found = verify(&RealFs, &config.metadata_dir, &mut |p| meter.at(p.path, p.bytes));
            found.map(|found| found.damage)
        };
        // The writes and deletions of a running node look like damage only for a moment.
        let mut found = look();
        for _ in 0..2 {
            if !found.as_ref().is_ok_and(Vec::is_empty) {
                found = look();
            }
        }
        let before = self.problems.len();
        let damage = found.unwrap_or_else(|error| {
            self.problem(error, "check the disk and the file's permissions");
            Vec::new()
        });
        // A voter under repair does not count towards the majority.
        let needs_repair = !damage.is_empty()
            && repair::inspect(&RealFs, &config.metadata_dir).is_ok_and(|i| i.repair.is_some());
        for Damage { path, reason, at_start, .. } in damage {
            let message = format!("{}: {reason}", path.display());
            match at_start {
                _ if needs_repair => self.problem(message, REPAIR),
                AtStart::Refuses | AtStart::Cuts(Loss { readable_to: Some(_), .. }) => {
                    self.problem(message, REPAIR)
                }
                _ => {
                    self.warn(message, "Quorate handles this at startup; see `quorate log verify`")
                }
            }
        }
        self.problems.len() > before
    }

    fn check_features(&mut self, config: &Config, replay: &Replay) {
        let metadata = replay.metadata();
        let version = MetadataVersion::from_level(metadata.feature_level(METADATA_VERSION));
        self.metadata_version = version.map(MetadataVersion::name);
        let kraft = (KRAFT_VERSION, replay.quorum.kraft_version);
        for (name, level) in metadata.features().chain([kraft]) {
            let range = features::supported_ranges().find(|(known, _)| *known == name);
            let step = match range {
                Some((_, range)) if range.contains(&level) => continue,
                _ if name == METADATA_VERSION && config.unstable_features && version.is_some() => {
                    continue;
                }
                Some((_, range)) if level < *range.start() => {
                    "upgrade it with kafka-features first"
                }
                _ => KEEP_KAFKA,
            };
            self.problem(format!("Quorate does not support level {level} of feature {name}"), step);
        }
        if metadata.has_unfinished_zk_migration() {
            self.problem(
                "the migration from ZooKeeper is not finished",
                "finalize it with Kafka 3.9, and upgrade the cluster to Kafka 4.0 or later",
            );
        }
    }

    fn check_quorum(&mut self, config: &Config, replay: &Replay) {
        let is_static = replay.quorum.kraft_version == 0 && !config.static_voters.is_empty();
        self.quorum = Some(if is_static { "static" } else { "dynamic" });
        self.voters = match is_static {
            true => config.static_voters.iter().map(|(id, _)| id.0).collect(),
            false => replay.quorum.voters.iter().map(|voter| voter.voter_id).collect(),
        };
        self.voters.sort_unstable();
        if !self.voters.contains(&config.node.0) {
            self.warn(
                "this node is not a voter, so Quorate would start as an observer",
                "compare with the voters in `quorate quorum describe`",
            );
        } else if self.voters.len() < 3 {
            self.warn(
                "the quorum has fewer than three voters, so it has no leader while this node is down",
                "plan for a short pause in metadata changes",
            );
        }
    }

    /// Finds the settings in the metadata that a Java controller applies to its own listeners.
    fn check_records(&mut self, config: &Config, records: &[MetadataRecord]) {
        let settings = config.settings();
        let value = |key: &str| settings.iter().find(|s| s.key == key).map(|s| s.value.as_str());
        let listeners = value("controller.listener.names").unwrap_or("").to_lowercase();
        let node = config.node.to_string();
        let mut dynamic = std::collections::BTreeMap::new();
        // A value for this node replaces the cluster-wide default.
        for resource in ["", &node] {
            for record in records {
                if let MetadataRecord::Config(c) = record
                    && (c.resource_type, c.resource_name.as_str()) == (BROKER_RESOURCE, resource)
                {
                    dynamic.insert(&c.name, c.value.as_deref().unwrap_or(""));
                }
            }
        }
        for (key, set) in dynamic {
            let strip = |name: &str| key.strip_prefix(&format!("listener.name.{}.", name.trim()));
            let base = listeners.split(',').find_map(strip).unwrap_or(key);
            let message =
                format!("Quorate does not apply the dynamic config {key}={set} to itself");
            if base == "metric.reporters" {
                self.warn(message, "expect no metrics from this node in that reporter");
            }
        }
        let is_ip_quota = |record: &MetadataRecord| matches!(record, MetadataRecord::ClientQuota(q) if q.key == "connection_creation_rate");
        if records.iter().any(is_ip_quota) {
            self.warn(
                "Quorate does not apply connection_creation_rate quotas to its own listeners",
                "set max.connection.creation.rate if the controller needs a limit",
            );
        }
    }

    fn print(&self, out: &mut dyn Write) -> Result<(), Failure> {
        for (label, value) in [
            ("Node:", self.node_id.map(|id| id.to_string())),
            ("Cluster:", self.cluster_id.clone()),
            ("Directory:", self.directory.clone()),
            ("metadata.version:", self.metadata_version.map(str::to_owned)),
            ("Quorum:", self.quorum.map(|kind| format!("{kind}, voters {:?}", self.voters))),
        ] {
            say(out, &format!("{label:<18}{}", value.as_deref().unwrap_or("unknown")))?;
        }
        for (label, findings) in [("problem", &self.problems), ("warning", &self.warnings)] {
            for finding in findings {
                say(out, "")?;
                say(out, &format!("{label}: {}", finding.message))?;
                say(out, &format!("  {}", finding.next_step))?;
            }
        }
        if self.ready {
            say(out, "")?;
            say(
                out,
                "This node is ready. Check that all voters are running and caught up, then stop",
            )?;
            say(out, "the Java controller and start `quorate run` with the same configuration.")?;
        }
        Ok(())
    }
}
