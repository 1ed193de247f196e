//! Lists the problems that prevent Quorate from replacing a Java controller.

use std::fmt::Display;

use quorate_controller::{has_only_kafka_3, outdated_configs};
use quorate_core::NodeId;
use quorate_metadata::features::{self, KRAFT_VERSION, METADATA_VERSION};
use quorate_metadata::{BROKER_RESOURCE, Metadata, MetadataVersion};
use quorate_server::text::escape;
use quorate_server::{Config, DryRun};
use quorate_storage::verify::{AtStart, Damage, Loss, verify};
use quorate_storage::{FileSystem, LOG_DIR, meta_properties, quorum_state, repair};
use quorate_wire::metadata::MetadataRecord;

use crate::replay::{Replay, files};
use crate::{OnProgress, Problem, Progress, Result};

/// The highest `metadata.version` of the oldest supported release.
const KAFKA_3_9: i16 = 21;
const REPAIR: &str = "see `quorate log verify`, and repair this node before you stop any other";
const RAISE_VERSION: &str =
    "with Kafka 3.9, raise metadata.version to 3.3-IV3 or later first (kafka-features.sh upgrade)";
const FINISH_MIGRATION: &str = "finish the migration with Kafka 3.9: once all brokers run in KRaft \
    mode, restart its controllers without zookeeper.metadata.migration.enable";
const INSECURE: &str = "correct this first: Quorate may not admit the same clients as Java";
const KEEP_KAFKA: &str = "keep Apache Kafka's controllers until a Quorate release supports it";

/// The result of the check, as `--json` prints it.
#[derive(Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Report {
    pub ready: bool,
    pub node_id: Option<i32>,
    pub cluster_id: Option<String>,
    pub directory: Option<String>,
    pub metadata_version: Option<&'static str>,
    /// `static` or `dynamic`.
    pub quorum: Option<&'static str>,
    pub voters: Vec<i32>,
    pub problems: Vec<Problem>,
    pub warnings: Vec<Problem>,
}

/// Checks a node that may be running. `problems` are those of its configuration, which is `None` if
/// it did not load. The dry run of the startup always reads the real disk.
pub fn check(
    fs: &impl FileSystem,
    config: Option<&Config>,
    problems: Vec<Problem>,
    progress: OnProgress<'_>,
) -> Report {
    let mut report = Report { problems, ..Report::default() };
    match config {
        Some(config) => {
            report.check(fs, config, progress);
            // These come last, because they do not prevent the dry run.
            config.security_problems.iter().for_each(|text| report.problem(text, INSECURE));
            for change in config.process_changes() {
                report.warn(change.message, change.remedy);
            }
        }
        None => report.warn(
            "the directory and the remaining keys were not checked",
            "correct the configuration and run this command again",
        ),
    }
    report.ready = report.problems.is_empty();
    report
}

/// Starts the node in memory, and replays the log that recovery leaves.
fn dry_run(
    fs: &impl FileSystem,
    config: &Config,
    progress: OnProgress<'_>,
) -> (Result<Replay>, Option<Problem>) {
    let dir = &config.metadata_dir;
    let node = match DryRun::start(config) {
        Ok(node) => node,
        Err(error) => {
            let problem = Problem::new(error.into(), "`quorate run` would stop with this error");
            return (files::read(fs, dir, progress, &mut |_| ()), Some(problem));
        }
    };
    let mut problem = None;
    let replay = files::read(node.disk(), dir, progress, &mut |image| {
        problem = node.controller().check_activation(image).err().map(|reason| {
            let is_old = image.metadata_version().is_none_or(|v| v < MetadataVersion::levels().0);
            let step = match is_old {
                _ if reason.contains("ZooKeeper") => FINISH_MIGRATION,
                true => RAISE_VERSION,
                false => KEEP_KAFKA,
            };
            Problem {
                message: format!("this node could not act as the controller: {reason}"),
                next_step: step.to_owned(),
            }
        });
    });
    (replay, problem)
}

impl Report {
    fn problem(&mut self, message: impl Display, step: &str) {
        self.problems.push(Problem { message: message.to_string(), next_step: step.to_owned() });
    }

    fn warn(&mut self, message: impl Display, step: &str) {
        self.warnings.push(Problem { message: message.to_string(), next_step: step.to_owned() });
    }

    fn check(&mut self, fs: &impl FileSystem, config: &Config, progress: OnProgress<'_>) {
        const LOCATE: &str = "check node.id, metadata.log.dir and log.dirs, and run this command \
                              on the controller's machine as its user";
        let (dir, name) = (&config.metadata_dir, config.metadata_dir.display());
        self.node_id = Some(config.node.0);
        self.directory = Some(name.to_string());
        for warning in config.warnings.iter().filter(|it| !config.security_problems.contains(it)) {
            self.warn(warning, "review the effective values with `quorate config check`");
        }
        self.problems.extend(config.directory_problems(fs).into_iter().map(Problem::from));
        let meta = match meta_properties::read(fs, dir) {
            Ok(Some(meta)) => meta,
            Ok(None) => return self.problem(format!("{name} has no meta.properties"), LOCATE),
            Err(error) => return self.problem(error, LOCATE),
        };
        self.cluster_id = Some(meta.cluster);
        if meta.node != config.node {
            let (stored, node) = (meta.node, config.node);
            self.problem(format!("{name} belongs to node {stored}, but node.id is {node}"), LOCATE);
        }
        let is_damaged = self.check_files(fs, config, progress);
        // A dry run would stop at the first of the problems that are already listed.
        let replay = match self.problems.is_empty() {
            true => self.check_startup(fs, config, progress),
            false => files::directory(fs, dir, progress),
        };
        match replay.and_then(|replay| Ok((replay.other_records()?, replay))) {
            Ok((records, replay)) => {
                self.check_features(config, &replay);
                self.check_quorum(fs, config, &replay);
                self.check_brokers(config, replay.metadata());
                self.check_records(config, &replay, &records);
            }
            Err(_) if is_damaged => self.warn(
                "the metadata was not checked because the files are damaged",
                "run this command again after the repair",
            ),
            Err(error) => self.problems.push(Problem::new(error, KEEP_KAFKA)),
        }
    }

    /// Reports what keeps `quorate run` from starting or from acting as the controller.
    fn check_startup(
        &mut self,
        fs: &impl FileSystem,
        config: &Config,
        progress: OnProgress<'_>,
    ) -> Result<Replay> {
        // A running node may delete a file, or truncate the log, during an attempt.
        let mut outcome = dry_run(fs, config, progress);
        for _ in 0..2 {
            if !matches!(outcome, (Ok(_), None)) {
                outcome = dry_run(fs, config, progress);
            }
        }
        let (replay, problem) = outcome;
        self.problems.extend(problem);
        replay
    }

    /// Returns whether it has reported a problem.
    fn check_files(
        &mut self,
        fs: &impl FileSystem,
        config: &Config,
        progress: OnProgress<'_>,
    ) -> bool {
        let look = || {
            let found = verify(fs, &config.metadata_dir, &mut |p| {
                progress(Progress::File { path: p.path, bytes: p.bytes })
            });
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
            && repair::inspect(fs, &config.metadata_dir)
                .is_ok_and(|it| it.repair.is_some_and(|repair| !repair.is_log_intact));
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
            let range = features::supported_range(name, config.unstable_features);
            let step = match name {
                _ if range.contains(&level) => continue,
                METADATA_VERSION if level < *range.start() => RAISE_VERSION,
                _ if level < *range.start() => "upgrade it with kafka-features first",
                _ => KEEP_KAFKA,
            };
            self.problem(format!("Quorate does not support level {level} of feature {name}"), step);
        }
        if metadata.has_unfinished_zk_migration() {
            self.problem("the migration from ZooKeeper is not finished", FINISH_MIGRATION);
        }
    }

    fn check_quorum(&mut self, fs: &impl FileSystem, config: &Config, replay: &Replay) {
        let is_static = replay.quorum.kraft_version == 0 && !config.static_voters.is_empty();
        self.quorum = Some(if is_static { "static" } else { "dynamic" });
        self.voters = match is_static {
            true => config.static_voters.iter().map(|(id, _)| id.0).collect(),
            false => replay.quorum.voters.iter().map(|voter| voter.voter_id).collect(),
        };
        self.voters.sort_unstable();
        if is_static {
            self.check_stored_voters(fs, config);
        }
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

    fn check_stored_voters(&mut self, fs: &impl FileSystem, config: &Config) {
        // Errors in this file are reported with the other damage.
        let state = quorum_state::read(fs, &config.metadata_dir.join(LOG_DIR)).ok().flatten();
        let mut stored: Vec<i32> =
            state.iter().flat_map(|state| &state.voters).map(|NodeId(id)| *id).collect();
        stored.sort_unstable();
        if stored.is_empty() || stored == self.voters {
            return;
        }
        let change = format!(
            "controller.quorum.voters lists {:?}, but this node last ran with the voters {stored:?}",
            self.voters
        );
        let new: Vec<i32> = self.voters.iter().copied().filter(|id| !stored.contains(id)).collect();
        if new.len() > self.voters.len() / 2 {
            self.warn(
                format!(
                    "{change}. The new voters {new:?} are a majority: they can elect a leader with \
                     an empty log, and the cluster would lose its metadata"
                ),
                "do not start the new voters; restore the list, make the quorum dynamic with \
                 `quorate quorum upgrade`, and add them with `quorate quorum add`",
            );
        } else {
            self.warn(change, "check that the change is intended, and the same on all controllers");
        }
    }

    /// Finds old brokers, and the stored configs that stand in the way of their upgrade.
    fn check_brokers(&mut self, config: &Config, metadata: &Metadata) {
        let old = metadata.brokers().filter(|it| it.max_metadata_level() < Some(KAFKA_3_9));
        let old: Vec<i32> = old.map(|broker| broker.id()).collect();
        if !old.is_empty() {
            self.warn(
                format!(
                    "the brokers {old:?} last registered with a release older than Kafka 3.9, \
                     which Quorate does not support"
                ),
                "upgrade them first, or unregister those that are retired",
            );
        }
        let settings = config.settings();
        let is_set = |key| settings.iter().any(|it| it.key == key && it.origin != "default");
        if has_only_kafka_3(metadata)
            && is_set("delegation.token.master.key")
            && !is_set("delegation.token.secret.key")
        {
            self.problem(
                "Quorate ignores delegation.token.master.key, so delegation tokens would stop working",
                "rename it to delegation.token.secret.key, which Kafka 3.9 reads too",
            );
        }
        for config in outdated_configs(metadata) {
            self.warn(escape(&config.message), config.next_step);
        }
    }

    /// Finds the settings in the metadata that a Java controller applies to its own listeners.
    fn check_records(&mut self, config: &Config, replay: &Replay, records: &[MetadataRecord]) {
        let settings = config.settings();
        let value = |key: &str| settings.iter().find(|s| s.key == key).map(|s| s.value.as_str());
        let listeners = value("controller.listener.names").unwrap_or("").to_lowercase();
        let node = config.node.to_string();
        let mut dynamic = std::collections::BTreeMap::new();
        // A value for this node replaces the cluster-wide default.
        for resource in ["", &node] {
            for record in replay.configs(Some((BROKER_RESOURCE, resource))) {
                if let MetadataRecord::Config(config) = record {
                    dynamic.insert(config.name, config.value.unwrap_or_default());
                }
            }
        }
        for (key, set) in &dynamic {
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
}
