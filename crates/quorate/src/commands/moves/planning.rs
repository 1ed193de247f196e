//! Plans moves, shows their effect, asks, and stores them.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};

use quorate_admin::format_age;
use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_offline::planning::Task;
use quorate_server::balance::planner::{self, BrokerState, Layout, MAX_LAYOUT_BYTES, Plan};
use quorate_server::balance::{DEFAULT_RATE, DRAINING, StoredPlan, config_record};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::{Flags, now_ms, parse_rate, status};
use crate::client::Controllers;
use crate::commands::broker::warn;
use crate::failure::Failure;
use crate::terminal::{confirm, note, say, table};
use crate::units::{bytes, count};

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    /// Show the plan, and change nothing. It also works against Java controllers.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Write the plan to this file, for kafka-reassign-partitions.sh.
    #[arg(long, value_name = "FILE", requires = "dry_run")]
    output: Option<PathBuf>,
    /// Bytes per second for each receiving broker, such as 52428800 or 50MiB.
    #[arg(long, value_name = "BYTES", default_value_t = DEFAULT_RATE, value_parser = parse_rate)]
    rate: u64,
    /// The min.insync.replicas in the brokers' files, for topics without a dynamic value.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    min_isr: Option<u16>,
    /// Do not ask before storing the plan.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    flags: Flags,
}

impl Options {
    pub(super) fn plan_file(
        &self,
        file: &Path,
        repair_only: bool,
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
        let (_, report) = self.plan(&layout, Vec::new(), out)?;
        self.finish(&report, out)
    }

    pub(super) fn run(
        &self,
        controllers: &Controllers,
        task: Task<'_>,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut cluster = Cluster::connect(controllers, self.flags.timeout)?;
        if !self.dry_run {
            check_idle(&cluster)?;
        }
        let metadata = cluster.metadata()?;
        let (mut layout, mut warnings) = task.layout(&metadata, self.min_isr.map(usize::from))?;
        match self.flags.brokers.are_given() {
            true => self.flags.brokers.read(&metadata)?.apply(&mut layout, &mut warnings),
            false => warnings.push(
                "planning by counts, without sizes or free space; --bootstrap-server reads them"
                    .to_owned(),
            ),
        }
        let (plan, mut report) = self.plan(&layout, warnings, out)?;
        if self.dry_run {
            return self.finish(&report, out);
        }

        let drained = metadata.brokers().map(|it| it.id()).filter(|id| task.drained().contains(id));
        let mark = |id: i32| {
            config_record(BROKER_RESOURCE, &id.to_string(), DRAINING, Some("true".to_owned()))
        };
        let mut records: Vec<_> = drained.map(mark).collect();
        let mut stored = StoredPlan::new(
            &metadata,
            &layout,
            &plan,
            task.name(),
            RandomState::new().hash_one(()),
        );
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
            records.extend(stored.store(&cluster.metadata()?, self.rate, now_ms()));
            report["planId"] = json!(stored.id);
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
        outcome.check()?;
        check_reached(task, &cluster.metadata()?)
    }

    fn finish(&self, report: &Value, out: &mut dyn Write) -> Result<(), Failure> {
        if self.flags.json { say(out, &report.to_string()) } else { Ok(()) }
    }

    fn confirm(&self) -> Result<(), Failure> {
        if self.yes || (!self.flags.json && confirm()) {
            return Ok(());
        }
        Err(Failure::new("the plan was not confirmed, and nothing was changed")
            .next("--yes stores it without asking"))
    }

    /// Plans, writes the file, and prints the text. Returns the plan and its JSON report.
    fn plan(
        &self,
        layout: &Layout,
        mut warnings: Vec<String>,
        out: &mut dyn Write,
    ) -> Result<(Plan, Value), Failure> {
        warn(&warnings);
        if layout.partitions.len() > 10_000 {
            note(&format!("planning for {} partitions", layout.partitions.len()));
        }
        let plan = planner::plan(layout).map_err(|error| Failure::new(error.to_string()))?;
        if let Some(first) = plan.unavailable.first().map(|index| &layout.partitions[*index]) {
            let all = count(plan.unavailable.len() as u64, "partition");
            warnings.push(format!(
                "{all} with only dead replicas cannot move, such as {}-{}",
                first.topic, first.partition
            ));
            warn(&warnings[warnings.len() - 1..]);
        }
        if let Some(file) = &self.output {
            fs::write(file, plan.to_kafka_json(layout)).map_err(|error| {
                Failure::new(format!("cannot write {}: {error}", file.display()))
            })?;
        }

        let (mut received, mut copies) = (BTreeMap::<i32, u64>::new(), 0);
        for it in &plan.moves {
            let old = &layout.partitions[it.index];
            for id in it.replicas.iter().filter(|id| !old.replicas.contains(id)) {
                *received.entry(*id).or_default() += old.size;
                copies += 1;
            }
        }
        let has_sizes =
            self.flags.brokers.are_given() || layout.partitions.iter().any(|it| it.size > 0);
        let copied: u64 = received.values().sum();
        let seconds = received.values().max().map_or(0, |most| most.div_ceil(self.rate));
        let result = plan.apply(layout);
        let (loads, [old, new]) =
            ([layout.loads(), result.loads()], [layout.spread(), result.spread()]);
        let mut rows =
            vec![["Broker", "Rack", "State", "Replicas", "Leaders", "Size"].map(str::to_owned)];
        let brokers = Value::from_iter(layout.brokers.iter().map(|it| {
            let [before, after] = loads.each_ref().map(|all| all.get(&it.id).copied().unwrap_or_default());
            let state = match it.state {
                BrokerState::Active => "active",
                BrokerState::Held => "held",
                BrokerState::Draining => "draining",
                BrokerState::Dead => "dead",
            };
            rows.push([
                it.id.to_string(),
                it.rack.clone().unwrap_or("-".to_owned()),
                state.to_owned(),
                format!("{} -> {}", before.replicas, after.replicas),
                format!("{} -> {}", before.leaders, after.leaders),
                if has_sizes { format!("{} -> {}", bytes(before.bytes), bytes(after.bytes)) } else { "-".to_owned() },
            ]);
            json!({ "id": it.id, "rack": it.rack, "state": state, "capacity": it.capacity, "before": before, "after": after })
        }));
        if !self.flags.json {
            table(&rows, out)?;
            let spreads = [
                ("replicas", old.replicas, new.replicas),
                ("leaders", old.leaders, new.leaders),
                ("bytes", old.bytes, new.bytes),
            ];
            let spreads =
                spreads.map(|(name, old, new)| format!("{name} {old:.0} % -> {new:.0} %"));
            say(
                out,
                &format!("largest imbalance: {}", spreads[..2 + usize::from(has_sizes)].join(", ")),
            )?;
            let moves = format!(
                "{}, {}",
                count(plan.moves.len() as u64, "move"),
                count(copies, "new replica")
            );
            let time =
                format_age(i64::try_from(seconds.max(10)).unwrap_or(i64::MAX).saturating_mul(1000));
            let rate = format!("at {}/s for each receiving broker", bytes(self.rate));
            say(
                out,
                &match (plan.moves.is_empty(), has_sizes) {
                    (true, _) => "nothing to move".to_owned(),
                    (_, true) => format!("{moves}, {} to copy: about {time} {rate}", bytes(copied)),
                    (_, false) => format!("{moves} of unknown size, {rate}"),
                },
            )?;
        }
        let report = json!({
            "brokers": brokers,
            "imbalance": { "before": old, "after": new },
            "moves": plan.moves.len(),
            "newReplicas": copies,
            "bytes": has_sizes.then_some(copied),
            "expectedSeconds": has_sizes.then_some(seconds),
            "rate": self.rate,
            "warnings": warnings,
            "planId": null,
            "storedMoves": 0,
            "ended": null,
        });
        Ok((plan, report))
    }
}

fn check_idle(cluster: &Cluster) -> Result<(), Failure> {
    match cluster.progress()? {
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
    let left = match task {
        Task::Factor(topics, factor) => {
            let topics = topics.iter().filter_map(|name| metadata.topic_by_name(name));
            topics
                .flat_map(|it| metadata.topic_partitions(it.id()))
                .filter(|it| it.replicas().len() != factor)
                .count()
        }
        _ => metadata
            .partitions(None)
            .filter(|it| it.replicas().iter().any(|id| task.drained().contains(id)))
            .count(),
    };
    if left == 0 {
        return Ok(());
    }
    Err(Failure::new(format!("the plan has left out {}", count(left as u64, "partition")))
        .next("repeat the command once all partitions are online"))
}
