//! The text and JSON output of `quorate recover` and `quorate restore`.

use std::io::Write;
use std::path::Path;

use quorate_offline::clock;
use quorate_offline::recovery::file::Manifest;
use quorate_offline::recovery::install::{Action, Installation};
use quorate_offline::recovery::inventory::{Directory, Inventory};
use quorate_offline::recovery::node::Node;
use quorate_offline::recovery::plan::{Margins, Plan};
use quorate_offline::recovery::risks::{Kind, Risks};
use quorate_offline::recovery::sources::{Comparison, State};
use quorate_server::Config;
use quorate_storage::{RealFs, reseed};
use serde::Serialize;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::terminal::{note, say, say_lines};
use crate::units::count;

/// The text shows this many items of a list.
const MAX_ITEMS: usize = 20;

/// Where the metadata comes from.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Origin {
    Comparison(Comparison),
    BackupCreatedMs(i64),
}

/// A plan that is not written yet. `output` is its file in the methods, once it has one.
pub(super) struct Report {
    pub(super) plan: Plan,
    pub(super) origin: Origin,
    pub(super) directories: Vec<Directory>,
    pub(super) margins: Margins,
    /// A node was running, so the plan must not be written.
    pub(super) is_rehearsal: bool,
}

impl Report {
    pub(super) fn json(&self, output: Option<&Path>) -> Value {
        let Plan { file, base, risks, changes, tiered, topics, partitions } = &self.plan;
        let inventories = self.directories.iter().map(|dir| {
            let replicas = dir.replicas.len();
            json!({"nodeId": dir.node_id, "path": dir.path, "takenMs": dir.taken_ms, "replicas": replicas})
        });
        json!({
            "origin": self.origin,
            "inventories": inventories.collect::<Vec<_>>(),
            "base": base,
            "plan": file.manifest,
            "topics": topics,
            "partitions": partitions,
            "margins": self.margins,
            "changes": changes,
            "tiered": tiered,
            "suspended": file.suspended(),
            "risks": risks_json(risks),
            "accept": risks.names(),
            "output": output.map(Path::to_string_lossy),
            "rehearsal": self.is_rehearsal,
        })
    }

    pub(super) fn print(&self, output: Option<&Path>, out: &mut dyn Write) -> Result<(), Failure> {
        let last = match output.map(Path::display) {
            Some(path) => format!(
                "Wrote {path}. On every controller and broker, run `quorate recover install --plan \
                 {path} --config FILE --execute`."
            ),
            None => self.advice("Nothing was written. To write the plan, use --output FILE"),
        };
        self.lines(output).iter().chain([&last]).try_for_each(|line| say(out, line))
    }

    /// The last line of a dry run. It adds the options that the risks need to `start`.
    pub(super) fn advice(&self, start: &str) -> String {
        if self.is_rehearsal {
            return "This was a rehearsal, and nothing was changed. Running nodes are read at \
                    different times, so their replicas can seem to differ."
                .to_owned();
        }
        let (risks, names) = (&self.plan.risks, self.plan.risks.names());
        let accept = if names.is_empty() { "" } else { " --accept " };
        let choose =
            if risks.0.contains_key(&Kind::AmbiguousTopics) { " --topic NAME=ID" } else { "" };
        format!("{start}{choose}{accept}{names}")
    }

    pub(super) fn lines(&self, output: Option<&Path>) -> Vec<String> {
        let Plan { file, base, risks, changes, tiered, topics, partitions } = &self.plan;
        let (manifest, margins) = (&file.manifest, self.margins);
        let mut lines = match &self.origin {
            Origin::Comparison(comparison) => compared(comparison, base.offset),
            Origin::BackupCreatedMs(time) => vec![
                format!("This backup is from {}. For topics changed since:", clock::utc(*time)),
                "  Created topics and partitions are not served, unless --broker-data has them."
                    .into(),
                "  Moved leaders and replicas lose messages, unless --broker-data has them.".into(),
                "  Deleted topics return, empty.".into(),
                "  Old configs return.".into(),
            ],
        };
        if !self.directories.is_empty() {
            lines.push("Inventories, which must be from after the brokers last ran:".to_owned());
        }
        lines.extend(self.directories.iter().map(|dir| {
            let replicas = count(dir.replicas.len() as u64, "replica");
            let (path, broker, taken) = (&dir.path, dir.node_id, clock::utc(dir.taken_ms));
            format!("  {path}: broker {broker}, {replicas}, taken at {taken}")
        }));
        let (topics, partitions) =
            (count(*topics as u64, "topic"), count(*partitions as u64, "partition"));
        lines.extend([
            String::new(),
            format!("Cluster {}: {topics}, {partitions}, as of {base}.", manifest.cluster_id),
            format!(
                "The new quorum starts at {}, with kraft.version {}.",
                manifest.start, manifest.kraft_version
            ),
        ]);
        for voter in &manifest.voters {
            // A dry run's directory ids are never used.
            let directory = output.map(|_| format!(", directory id {}", voter.directory_id));
            let directory = directory.unwrap_or_default();
            lines.push(format!("  voter {} at {}{directory}", voter.id, voter.address));
        }
        lines.push(format!(
            "Margins: offset {}, epoch {}, leader and partition epochs {}, producer ids {}.",
            margins.offset, margins.epoch, margins.partition_epochs, margins.producer_ids
        ));
        if !changes.is_empty() {
            lines.extend([String::new(), "Changes that lose no acknowledged message:".to_owned()]);
            lines.extend(items(changes, MAX_ITEMS));
        }
        if !tiered.is_empty() {
            let heading =
                "These topics get remote.storage.enable=true, to keep their remote messages:";
            lines.extend([String::new(), heading.to_owned()]);
            lines.extend(items(tiered, MAX_ITEMS));
        }
        if !file.suspended().is_empty() {
            let topics = count(file.suspended().len() as u64, "topic");
            lines.push(String::new());
            lines.push(format!(
                "Retention and compaction of {topics} are suspended, because the recorded configs \
                 may be outdated. Keep the plan, and resume them with `quorate recover cleanup`."
            ));
        }
        lines.extend(risk_lines(risks, MAX_ITEMS));
        lines.push(String::new());
        if risks.0.is_empty() {
            lines.push("No committed metadata is lost, if the sources are current.".to_owned());
        }
        lines
    }
}

fn compared(comparison: &Comparison, end: i64) -> Vec<String> {
    let mut lines = vec!["Sources:".to_owned()];
    for source in &comparison.sources {
        let role = if source.is_voter { "voter" } else { "observer" };
        let state = match source.state {
            State::Chosen => "chosen",
            State::Continues => "supplies the records after its damage",
            State::Equal => "equal",
            State::Behind => "behind",
            State::Diverged => "diverged; its last records were never committed",
        };
        let (path, id, end) = (&source.path, source.node_id, source.end);
        lines.push(format!("  {path}: {role} {id}, {end}: {state}"));
        lines.extend(source.damage.iter().map(|damage| format!("    damage: {damage}")));
    }
    if comparison.committed_offset < end {
        lines.push("The last records may not have been committed. They are kept.".to_owned());
    }
    if let Some(offset) = comparison.aborted_transaction {
        lines.push(format!("The unfinished metadata transaction at offset {offset} is discarded."));
    }
    lines
}

fn risks_json(risks: &Risks) -> Value {
    let all = risks.0.iter().map(|(kind, items)| {
        json!({"kind": kind.name(), "consequence": kind.consequence(), "items": items})
    });
    all.collect()
}

fn risk_lines(risks: &Risks, limit: usize) -> impl Iterator<Item = String> {
    risks.0.iter().flat_map(move |(kind, affected)| {
        let heading = format!("Risk {}: {}", kind.name(), kind.consequence());
        [String::new(), heading].into_iter().chain(items(affected, limit))
    })
}

fn items(all: &[String], limit: usize) -> impl Iterator<Item = String> {
    let rest = all.len().checked_sub(limit).filter(|rest| *rest > 0);
    let shown = all.iter().take(limit).map(|item| format!("  {item}"));
    shown.chain(rest.map(|rest| format!("  and {rest} more, which --json lists")))
}

/// `node` is that of a bundle.
pub(super) fn inventory(
    inventory: &Inventory,
    node: Option<&Node>,
    output: &Path,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let replicas: usize = inventory.directories.iter().map(|dir| dir.replicas.len()).sum();
    let output = output.to_string_lossy();
    if is_json {
        let report = json!({"output": output, "replicas": replicas, "node": node});
        return say_lines(out, &to_json(&report)?);
    }
    let node = node.map(|node| format!("{node}, ")).unwrap_or_default();
    say(out, &format!("Wrote {output}: {node}{}.", count(replicas as u64, "replica")))
}

pub(super) fn status(node: &Node, is_json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    if is_json {
        return say_lines(out, &to_json(node)?);
    }
    node.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    let plan = node.plan_id.as_ref().map_or("no plan".to_owned(), |id| format!("plan {id}"));
    say(out, &format!("{node}, {plan}"))
}

pub(super) fn install(
    manifest: &Manifest,
    config: &Config,
    &Installation { action, ref risks }: &Installation,
    is_executed: bool,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (node, dir) = (config.node.0, config.metadata_dir.to_string_lossy());
    // A dry run accepts a directory that does not exist yet.
    let old_log = reseed::old_log_path(&RealFs, &config.metadata_dir, &manifest.id);
    let old_log = old_log.ok().flatten().map(|path| path.display().to_string());
    if is_json {
        let report = json!({
            "planId": manifest.id,
            "nodeId": node,
            "directory": dir,
            "action": action,
            "executed": is_executed,
            "oldLog": old_log,
            "risks": risks_json(risks),
            "accept": risks.names(),
        });
        return say_lines(out, &to_json(&report)?);
    }
    let what = match (action, is_executed) {
        (Action::Nothing, _) => "already has the plan",
        (Action::InstallSnapshot, true) => "has the new snapshot and directory id",
        (Action::InstallSnapshot, false) => "would get the new snapshot and directory id",
        (Action::MoveLogAside, true) => "will fetch the new metadata when it starts",
        (Action::MoveLogAside, false) => "would have its metadata log moved aside",
    };
    let (id, created) = (&manifest.id, clock::utc(manifest.created_ms));
    say(out, &format!("Plan {id} from {created}: node {node} in {dir} {what}."))?;
    if let Some(path) = old_log {
        say(out, &format!("The old log is kept in {path}."))?;
    }
    // The operator may have to copy each of these replicas.
    risk_lines(risks, usize::MAX).try_for_each(|line| say(out, &line))?;
    match is_executed || action == Action::Nothing {
        true => Ok(()),
        false if !risks.0.is_empty() => say_lines(
            out,
            &format!(
                "\nNothing was changed. The plan has no current inventory of this broker.\n  Do not \
                 start it yet: docs/operating/recover.md#late-hosts has ways to keep these messages.\n\
                 To take the risks instead, add --execute --accept {}",
                risks.names()
            ),
        ),
        false => say(out, "This was a dry run. Add --execute to change the directory."),
    }
}

pub(super) fn to_json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string_pretty(value).map_err(|error| Failure::new(error.to_string()))
}
