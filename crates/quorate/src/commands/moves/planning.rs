//! Plans moves, shows their effect, asks, and stores them.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use quorate_balance::{Layout, MAX_LAYOUT_BYTES};
use quorate_maintenance::flags::DRAINING;
use quorate_maintenance::min_isr::{Files, MinIsrs};
use quorate_maintenance::planning::Task;
use quorate_maintenance::planning::proposal::{
    Draft, ELECT, Evidence, Findings, Proposal, Request, propose,
};
use quorate_maintenance::plans::{DEFAULT_RATE, LastPlan, Placements, config_record};
use quorate_metadata::{BROKER_RESOURCE, Metadata};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::scope::Scope;
use super::sizes::Survey;
use super::{Flags, now_ms, status};
use crate::client::Controllers;
use crate::commands::broker::warn;
use crate::failure::Failure;
use crate::terminal::{confirm, note, say};
use crate::units::count;

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Show the plan, and change nothing. It also works against Java controllers.
    #[arg(long, conflicts_with = "wait")]
    pub(super) dry_run: bool,
    /// Write the plan to this file, for kafka-reassign-partitions.sh. With -, it goes to stdout, and
    /// the report to stderr.
    #[arg(long, value_name = "FILE", requires = "dry_run")]
    output: Option<PathBuf>,
    /// Bytes per second for each receiving broker, such as 52428800 or 50MiB.
    #[arg(long, value_name = "BYTES", default_value_t = DEFAULT_RATE, value_parser = crate::units::rate)]
    pub(super) rate: u64,
    /// The min.insync.replicas in the brokers' files, for topics without a dynamic value
    /// [default: with --bootstrap-server, the highest that a broker reports]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    min_isr: Option<u16>,
    /// Do not ask before storing the plan.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(super) flags: Flags,
}

impl Options {
    pub(super) fn plan_file(
        &self,
        file: &Path,
        repair_only: bool,
        scope: &Scope,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let failed =
            |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", file.display()));
        let mut text = Vec::new();
        let read = fs::File::open(file)
            .and_then(|it| it.take(MAX_LAYOUT_BYTES + 1).read_to_end(&mut text));
        read.map_err(|error| failed(&error))?;
        if self
            .output
            .iter()
            .flat_map(fs::canonicalize)
            .any(|it| file.canonicalize().is_ok_and(|own| own == it))
        {
            return Err(
                failed(&"the plan would overwrite the layout").next("choose another --output")
            );
        }
        let mut layout = Layout::from_json(&text).map_err(|error| failed(&error))?;
        layout.repair_only |= repair_only;
        scope.apply(&mut layout)?;
        note_if_large(layout.partitions.len());
        let mut warnings = Vec::new();
        let draft = Draft::new(layout, &Findings::default(), self.rate, &mut warnings);
        warn(&warnings);
        let report = self.show_draft(&draft?, false, warnings, out)?;
        self.finish(&report, out)
    }

    pub(super) fn run(
        &self,
        controllers: &Controllers,
        task: Task<'_>,
        scope: &Scope,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut cluster = Cluster::connect(controllers, self.flags.timeout)?;
        if !self.dry_run {
            check_idle(&cluster)?;
        }
        let metadata = cluster.metadata()?;

        let mut survey = None;
        if cluster.brokers.are_given() || scope.traffic {
            let negligible = (!scope.traffic).then_some(self.rate / 1000);
            survey.insert(cluster.survey(&metadata)?).measure(&metadata, negligible)?;
        }
        // Topics may have been created during the measurement.
        let metadata = cluster.metadata()?;
        let disks = survey.as_ref().map(|survey| survey.findings(&metadata));
        let topics = scope.select(metadata.topics(None).map(|topic| topic.name()))?;
        let mut warnings = Vec::new();
        let mut min_isr = self.min_isr.map(usize::from);
        let should_read = min_isr.is_none() && cluster.brokers.are_given();
        if should_read && MinIsrs::new(&metadata, Files::default()).needs_files() {
            let reading = cluster.brokers.read_min_isr(&metadata);
            min_isr = reading.value;
            warnings.extend(reading.warning);
        }
        let request = Request {
            task,
            seed: RandomState::new().hash_one(()),
            rate: self.rate,
            min_isr,
            topics: Some(&topics),
            traffic: scope.traffic,
            allows_mixed_racks: scope.allow_mixed_racks,
        };
        let view = cluster.settled_view(&metadata)?;
        let evidence = Evidence { metadata: &metadata, view: view.as_ref(), disks: disks.as_ref() };
        note_if_large(metadata.partition_count());
        let proposal = propose(&request, evidence, &mut warnings);
        warn(&warnings);
        let Proposal { draft, stored } = proposal?;
        let has_sizes = disks.is_some_and(|disks| !disks.sizes.0.is_empty());
        let mut report = self.show_draft(&draft, has_sizes, warnings, out)?;
        if self.dry_run {
            return self.finish(&report, out);
        }
        let mut stored = stored?;
        let plan = &draft.plan;

        let drained = metadata.brokers().map(|it| it.id()).filter(|id| task.drained().contains(id));
        let mark = |id: i32| {
            config_record(BROKER_RESOURCE, &id.to_string(), DRAINING.key, Some("true".to_owned()))
        };
        let mut records: Vec<_> = drained.map(mark).collect();
        for mark in records.iter().filter(|_| !self.flags.json) {
            say(
                out,
                &format!(
                    "broker {} will get no new replicas until it is undrained",
                    mark.resource_name
                ),
            )?;
        }
        if !plan.moves.is_empty() || !records.is_empty() {
            self.confirm()?;
        }
        if !plan.moves.is_empty() {
            survey.iter().try_for_each(|survey| place(survey, &draft.placements))?;
            records.extend(stored.store(&cluster.metadata()?, self.rate, now_ms()));
            report["planId"] = json!(stored.id);
        } else {
            records.extend(LastPlan::forget(&metadata));
        }
        // The controller decides about each resource apart, and a refused plan must leave no mark.
        cluster.alter(&records, true)?;
        cluster.alter(&records, false)?;
        report["storedMoves"] = json!(stored.moves.len());
        if stored.moves.len() < plan.moves.len() {
            note(&format!(
                "warning: only the first {} moves fit into one plan; repeat the command when it ends",
                stored.moves.len()
            ));
        }
        if !plan.moves.is_empty() && !self.flags.json {
            say(out, &format!("stored plan {}; `quorate moves` shows its progress", stored.id))?;
        }
        if !self.flags.wait {
            return self.finish(&report, out);
        }
        let outcome = status::follow(&mut cluster, &stored)?;
        report["ended"] = json!(outcome);
        if !plan.moves.is_empty() && !self.flags.json {
            status::print_end(Some(outcome), false, out)?;
        }
        self.finish(&report, out)?;
        status::check(outcome)?;
        check_reached(task, &cluster.metadata()?)
    }

    pub(super) fn finish(&self, report: &Value, out: &mut dyn Write) -> Result<(), Failure> {
        let out = if self.prints_plan() { &mut io::stderr() } else { out };
        if self.flags.json { say(out, &report.to_string()) } else { Ok(()) }
    }

    fn prints_plan(&self) -> bool {
        self.output.as_ref().is_some_and(|it| it.as_os_str() == "-")
    }

    pub(super) fn confirm(&self) -> Result<(), Failure> {
        if self.yes || (!self.flags.json && confirm()) {
            return Ok(());
        }
        Err(Failure::new("the plan was not confirmed, and nothing was changed")
            .next("--yes stores it without asking"))
    }

    /// Writes the file, and prints the text. Returns the JSON report, which repeats the `warnings`.
    fn show_draft(
        &self,
        draft: &Draft,
        has_sizes: bool,
        mut warnings: Vec<String>,
        out: &mut dyn Write,
    ) -> Result<Value, Failure> {
        let Draft { layout, plan, placements, .. } = draft;
        let shown = warnings.len();
        if let Some(file) = &self.output {
            if self.prints_plan() {
                say(out, &plan.to_kafka_json(layout))?;
            } else {
                fs::write(file, plan.to_kafka_json(layout)).map_err(|error| {
                    Failure::new(format!("cannot write {}: {error}", file.display()))
                })?;
            }
            if plan
                .moves
                .iter()
                .any(|new| new.replicas[0] != layout.partitions[new.index].replicas[0])
            {
                warnings.push(format!("Kafka's tool elects no leaders; when it is done, {ELECT}"));
            }
            warnings.extend(placements.keys().map(|id| {
                format!(
                    "with Kafka's tool, broker {id} chooses the log directories, and can fill one"
                )
            }));
        }
        warn(&warnings[shown..]);
        let out = if self.prints_plan() { &mut io::stderr() } else { out };
        self.preview(draft, has_sizes, &warnings, out)
    }
}

fn note_if_large(partitions: usize) {
    if partitions > 10_000 {
        note(&format!("planning for {partitions} partitions"));
    }
}

/// Tells the receivers their directories, in case the controller cannot.
fn place(survey: &Survey, placements: &Placements) -> Result<(), Failure> {
    for (&id, placement) in placements {
        if let Some(code) = survey.assign(id, &placement.choices)? {
            return Err(Failure::new(format!("broker {id} refuses the choice of its log directories with {code}, and its own choice could fill one"))
                .next("the principal of --broker-config needs ALTER on the cluster"));
        }
    }
    Ok(())
}

/// Fails unless the leader can execute a new plan.
fn check_idle(cluster: &Cluster) -> Result<(), Failure> {
    match cluster.progress()?.filter(|plan| plan.max_version >= 2) {
        Some(plan) if plan.state.is_empty() => Ok(()),
        Some(plan) => Err(Failure::new(format!("another plan ({}) is {}", plan.kind, plan.state))
            .next("wait for it with `quorate moves --wait`, or run `quorate moves cancel`")),
        None => Err(Failure::new(
            "the leader is a Java controller or an older release, and cannot execute a plan",
        )
        .next("--dry-run --output FILE writes one for kafka-reassign-partitions.sh")),
    }
}

/// Partitions can have been offline or moving at the time of planning, or created since.
fn check_reached(task: Task<'_>, metadata: &Metadata) -> Result<(), Failure> {
    let left: Vec<_> = match task {
        Task::Factor(topics, factor) => {
            let topics = topics.iter().filter_map(|name| metadata.topic_by_name(name));
            topics
                .flat_map(|it| metadata.topic_partitions(it.id()))
                .filter(|it| it.replicas().len() != factor)
                .collect()
        }
        _ => metadata
            .partitions(None)
            .filter(|it| it.replicas().iter().any(|id| task.drained().contains(id)))
            .collect(),
    };
    let Some(first) = left.first().map(|it| it.id()) else { return Ok(()) };
    let topic = metadata.topic(first.topic).map_or("", |it| it.name());
    let (all, name) = (count(left.len() as u64, "partition"), format!("{topic}-{}", first.index));
    Err(Failure::new(format!("the plan has left out {all}, starting with {name:?}")).next(
        "repeat the command once all partitions are online; a plan omits those that were offline, \
         moving or not yet created",
    ))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Offset, OffsetAndEpoch};
    use quorate_metadata::{MetadataImage, bootstrap};
    use quorate_wire::Uuid;
    use quorate_wire::metadata::{MetadataRecord, PartitionRecord, TopicRecord};

    use super::*;

    #[test]
    fn a_partition_that_the_plan_left_out_is_named() {
        let (mut image, topic_id) = (MetadataImage::default(), Uuid([7; 16]));
        let version = bootstrap::feature_level("metadata.version", 7).unwrap();
        image.apply(OffsetAndEpoch::new(Offset(1), Epoch(1)), [(Offset(0), &version[..])]).unwrap();
        let partition = |partition_id, replicas| {
            let record = PartitionRecord { topic_id, leader: -1, ..Default::default() };
            MetadataRecord::Partition(PartitionRecord { partition_id, replicas, ..record })
        };
        let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
        let records =
            [MetadataRecord::Topic(topic), partition(0, vec![1]), partition(1, vec![1, 2])];
        image.stage(Offset(1), records).unwrap();
        assert_eq!(check_reached(Task::Drain(&[3]), image.latest()), Ok(()));
        for task in [Task::Drain(&[2]), Task::Factor(&["t".into()], 1)] {
            let message = check_reached(task, image.latest()).unwrap_err().message;
            assert!(message.contains(r#"1 partition, starting with "t-1""#), "{message}");
        }
    }
}
