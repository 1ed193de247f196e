//! `quorate rebalance --disks`. The brokers copy between their own directories, so no plan is stored,
//! and the leader can be Quorate or Java.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use quorate_core::wording::join_ids;
use quorate_maintenance::planning::copying::{Obstacle, Progress, Step};
use quorate_maintenance::planning::directories::{Shift, Shifts};
use quorate_maintenance::planning::proposal::Findings;
use quorate_maintenance::planning::risks::too_busy;
use quorate_maintenance::plans::{Disks, Name, StoredPlan, can_finish, config_record};
use quorate_metadata::{BROKER_RESOURCE, Metadata};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::planning::Options;
use super::preview::fill;
use super::scope::Scope;
use super::sizes::Survey;
use crate::client::Controllers;
use crate::commands::broker::warn;
use crate::failure::Failure;
use crate::terminal::{note, say, table};
use crate::units::{bytes, count};

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// `OWN:PREVIOUS` values of [`RATE`]. It is written with them, so that any later run can clean up.
const MARK: &str = "quorate.disks.throttle";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for a broker that restarts.
const ABSENCE: Duration = Duration::from_secs(600);
/// The blocked replicas of one broker that get a warning of their own.
const MAX_NAMED: usize = 3;

/// The plan for one broker.
struct BrokerPlan {
    broker: i32,
    shifts: Shifts,
    /// The replicas that should move, but cannot at this rate.
    blocked: Vec<(Name, Obstacle)>,
}

/// The remaining moves of one broker.
struct Queue {
    broker: i32,
    moves: VecDeque<Shift>,
    /// Of the first move.
    progress: Progress,
    absent_since: Option<Instant>,
    shown: String,
}

/// The result of carrying out a [`Step`].
enum Outcome {
    /// The move goes on, as these words describe.
    Pending(String),
    Done,
    /// The replica stays where it is, for this reason.
    Skipped(String),
}

impl Options {
    pub(super) fn even_out_directories(
        &self,
        controllers: &Controllers,
        scope: &Scope,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut cluster = Cluster::connect(controllers, self.flags.timeout)?;
        let metadata = cluster.metadata()?;
        if !self.dry_run && StoredPlan::read(&metadata).is_some() {
            return Err(Failure::new("a plan of moves is stored, and needs the free space")
                .next("wait for it with `quorate moves --wait`, or run `quorate moves cancel`"));
        }
        let topics = scope.select(metadata.topics(None).map(|it| it.name()))?;
        let mut survey = cluster.survey(&metadata)?;
        survey.measure(&metadata, Some(self.rate / 1000))?;
        let findings = survey.findings(&metadata);
        let mut plans = Vec::new();
        for (&broker, disks) in &findings.sizes.0 {
            let rate = own_rate(&metadata, broker).unwrap_or(self.rate);
            let (shifts, blocked) = Shifts::plan(disks, rate, |name| topics.contains(name));
            plans.push(BrokerPlan { broker, shifts, blocked });
        }
        let moves = || plans.iter().flat_map(|plan| &plan.shifts.moves);
        let mut outrun = Vec::new();
        for plan in &plans {
            let rate = own_rate(&metadata, plan.broker).unwrap_or(self.rate);
            let own = plan.shifts.moves.iter().filter(|shift| !can_finish(shift.writes, rate));
            outrun.extend(own.map(|shift| (&*shift.name.0, shift.name.1, shift.writes)));
        }
        let busy = too_busy(outrun.into_iter(), 0);
        let mut report = self.show(&metadata, &findings, &plans, busy.clone(), out)?;
        if self.dry_run {
            return self.finish(&report, out);
        } else if let Some(reason) = busy {
            return Err(Failure::new(reason).next("repeat the command with that rate"));
        } else if moves().next().is_some() {
            self.confirm()?;
        }
        let done = self.execute(&mut cluster, &mut survey, &plans)?;
        throttle(&mut cluster, None)?;
        let left_out = plans.iter().map(|plan| plan.shifts.stranded + plan.blocked.len());
        let total = moves().count() + left_out.sum::<usize>();
        report["ended"] = json!({ "total": total, "done": done });
        self.finish(&report, out)?;
        if done < total {
            return Err(Failure::new(format!("only {done} of {total} moves were done"))
                .next("remove the causes above, and repeat the command"));
        }
        if !findings.unread.is_empty() {
            let ids = join_ids(findings.unread.keys().copied());
            return Err(Failure::new(format!(
                "these brokers were not read, and were left out: {ids}"
            ))
            .next("remove the causes above, and repeat the command"));
        }
        if self.flags.json || total == 0 {
            Ok(())
        } else {
            say(out, &format!("{done} of {total} moves done"))
        }
    }

    fn show(
        &self,
        metadata: &Metadata,
        findings: &Findings,
        plans: &[BrokerPlan],
        busy: Option<String>,
        out: &mut dyn Write,
    ) -> Result<Value, Failure> {
        let mut warnings = findings.warnings("is left out");
        for broker in metadata.brokers().filter(|broker| broker.is_fenced()) {
            warnings.push(format!("broker {} is fenced, and left out", broker.id()));
        }
        warnings.extend(busy);
        let mut rows = vec![["Broker", "Directory", "Size", "Full"].map(str::to_owned)];
        let mut directories = Vec::new();
        for BrokerPlan { broker: id, shifts: Shifts { after, stranded, .. }, blocked } in plans {
            for ((topic, index), obstacle) in blocked.iter().take(MAX_NAMED) {
                warnings
                    .push(format!("broker {id}: {topic}-{index} stays where it is: {obstacle}"));
            }
            if blocked.len() > MAX_NAMED {
                let more = blocked.len() - MAX_NAMED;
                warnings.push(format!("broker {id}: {more} more stay for the same reason"));
            }
            if *stranded > 0 {
                warnings.push(format!(
                    "broker {id} has no space for {} of its cordoned directories",
                    count(*stranded as u64, "replica")
                ));
            }
            if let Some(rate) = own_rate(metadata, *id) {
                warnings.push(format!(
                    "broker {id} has its own {RATE}={rate}, and ignores --rate until you delete that"
                ));
            }
            for (old, new) in findings.sizes.0[id].directories.iter().zip(&after.directories) {
                let (used, capacity) = ([old.used, new.used], old.used + old.free);
                let name = old.path.clone() + if old.is_cordoned { " (cordoned)" } else { "" };
                rows.push([
                    id.to_string(),
                    name,
                    used.map(bytes).join(" -> "),
                    fill(used, capacity),
                ]);
                directories.push(json!({ "broker": id, "path": old.path, "cordoned": old.is_cordoned, "capacity": capacity, "before": old.used, "after": new.used }));
            }
        }
        warn(&warnings);
        let moves = plans.iter().flat_map(|plan| &plan.shifts.moves);
        let sizes = Vec::from_iter(moves.map(|shift| shift.size));
        let copied = sizes.iter().copied().fold(0, u64::saturating_add);
        if !self.flags.json {
            table(&rows, out)?;
            let line = format!(
                "{}, {} to copy, at {}/s on each broker",
                count(sizes.len() as u64, "move"),
                bytes(copied),
                bytes(self.rate)
            );
            let is_blocked = plans.iter().any(|plan| !plan.blocked.is_empty());
            let nothing =
                if is_blocked { "nothing can move at this rate" } else { "nothing to move" };
            say(out, if sizes.is_empty() { nothing } else { &line })?;
        }
        Ok(
            json!({ "directories": directories, "moves": sizes.len(), "bytes": copied, "rate": self.rate, "warnings": warnings, "ended": null }),
        )
    }

    /// Runs one move at a time on each broker, and returns how many are done.
    fn execute(
        &self,
        cluster: &mut Cluster,
        survey: &mut Survey,
        plans: &[BrokerPlan],
    ) -> Result<usize, Failure> {
        let started = Instant::now();
        let mut queues = Vec::from_iter(plans.iter().map(|plan| Queue {
            broker: plan.broker,
            moves: plan.shifts.moves.clone().into(),
            progress: Progress::new(Duration::ZERO),
            absent_since: None,
            shown: String::new(),
        }));
        let total: usize = queues.iter().map(|queue| queue.moves.len()).sum();
        let mut done = 0;
        while queues.iter().any(|queue| !queue.moves.is_empty()) {
            let metadata = throttle(cluster, Some(self.rate))?;
            let has_plan = StoredPlan::read(&metadata).is_some();
            // This also gives the brokers time to apply the throttle.
            std::thread::sleep(POLL_INTERVAL);
            for queue in &mut queues {
                let rate = own_rate(&metadata, queue.broker).unwrap_or(self.rate);
                while let Some(shift) = queue.moves.front().cloned() {
                    let subject =
                        format!("broker {}: {}-{}", queue.broker, shift.name.0, shift.name.1);
                    let now = started.elapsed();
                    let outcome = survey.refresh(queue.broker).and_then(|disks| {
                        queue.absent_since = None;
                        let step = queue.progress.step(now, &disks, &shift, rate, has_plan);
                        carry_out(step, survey, queue.broker, &disks, &shift)
                    });
                    match outcome.or_else(|error| queue.on_absence(now, &error))? {
                        Outcome::Pending(state) => {
                            if state != queue.shown {
                                note(&format!("[{done} of {total} done] {subject} {state}"));
                                queue.shown = state;
                            }
                            break;
                        }
                        Outcome::Done => done += 1,
                        Outcome::Skipped(reason) => {
                            note(&format!("warning: {subject} stays where it is: {reason}"))
                        }
                    }
                    queue.moves.pop_front();
                    queue.progress = Progress::new(now);
                    queue.shown.clear();
                }
            }
        }
        Ok(done)
    }
}

/// Returns a broker's own throttle, which overrides the cluster default that the command sets.
fn own_rate(metadata: &Metadata, broker: i32) -> Option<u64> {
    metadata.config(BROKER_RESOURCE, &broker.to_string(), RATE)?.trim().parse().ok()
}

/// Sends the request of a step, if it has one.
fn carry_out(
    step: Step,
    survey: &Survey,
    broker: i32,
    disks: &Disks,
    shift: &Shift,
) -> quorate_admin::Result<Outcome> {
    let assign = |directory: usize| {
        survey.assign(broker, &[(shift.name.clone(), disks.directories[directory].path.clone())])
    };
    let moving = Outcome::Pending(format!("moves to {}", shift.to));
    Ok(match step {
        Step::Done => Outcome::Done,
        Step::Continue => moving,
        Step::Wait => Outcome::Pending("waits for free space in its directories".to_owned()),
        Step::Skip(obstacle @ Obstacle::LostTarget) => Outcome::Skipped(format!(
            "{obstacle}. Restart broker {broker} now: Kafka leaves the partition's retention off \
             until then, so it grows without limit"
        )),
        Step::Skip(obstacle) => Outcome::Skipped(obstacle.to_string()),
        Step::Start(directory) => match assign(directory)? {
            None => moving,
            Some(code) => Outcome::Skipped(format!("the broker refuses with {code}")),
        },
        Step::Cancel(directory, obstacle) => match assign(directory)? {
            None if survey.resumes_retention(broker) => Outcome::Skipped(obstacle.to_string()),
            None => Outcome::Skipped(format!(
                "{obstacle}. Restart broker {broker} now: before Kafka 4.2, a cancelled copy leaves \
                 the partition's retention off"
            )),
            Some(code) => Outcome::Pending(format!(
                "cannot be stopped ({code}), although {obstacle}; uncordon its directory"
            )),
        },
    })
}

impl Queue {
    fn on_absence(
        &mut self,
        now: Duration,
        error: &quorate_admin::Error,
    ) -> Result<Outcome, Failure> {
        self.progress.interrupt(now);
        if self.absent_since.get_or_insert_with(Instant::now).elapsed() < ABSENCE {
            return Ok(Outcome::Pending(format!("waits for the broker: {}", error.message())));
        }
        Err(Failure::new(format!("broker {} does not respond: {}", self.broker, error.message()))
            .next("repeat the command, which continues and then removes its throttle"))
    }
}

/// Sets the cluster default of the throttle, or restores what it was before any run.
fn throttle(cluster: &mut Cluster, rate: Option<u64>) -> Result<Metadata, Failure> {
    let metadata = cluster.metadata()?;
    let [current, mark] =
        [RATE, MARK].map(|key| metadata.config(BROKER_RESOURCE, "", key).unwrap_or_default());
    // A value that an operator has set meanwhile is the one to restore.
    let previous =
        mark.split_once(':').filter(|(own, _)| *own == current).map_or(current, |it| it.1);
    let new = rate.map_or([previous.to_owned(), String::new()], |it| {
        [it.to_string(), format!("{it}:{previous}")]
    });
    if new != [current, mark] {
        let records = [RATE, MARK].into_iter().zip(new).map(|(key, value)| {
            config_record(BROKER_RESOURCE, "", key, Some(value).filter(|it| !it.is_empty()))
        });
        cluster.alter(&Vec::from_iter(records), false)?;
    }
    Ok(metadata)
}
