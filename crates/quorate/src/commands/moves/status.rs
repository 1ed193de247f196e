//! Shows and follows the progress of a plan.

use std::io::{self, IsTerminal as _, Write};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_admin::format_age;
use quorate_core::wording::join_ids;
use quorate_maintenance::plans::{LastPlan, Outcome, Sizes, StoredPlan};
use quorate_metadata::Metadata;
use quorate_server::plan_as_json;
use quorate_wire::message::{DescribedMove, DescribedPlan};
use serde_json::json;

use super::Flags;
use super::cluster::Cluster;
use super::sizes::Survey;
use crate::failure::Failure;
use crate::terminal::{note, say, table};
use crate::units::bytes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Throttled followers fetch in bursts, and average their rate over 11 seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(12);
const BAR_WIDTH: usize = 24;

/// The bytes that the new replicas of a running move lack.
#[derive(Clone, Copy)]
struct Gap {
    bytes: u64,
    /// It is not known for a move that began after the first sample.
    shrinks: Option<bool>,
}

/// The gap of each running move, if it is known.
type Gaps = Vec<Option<Gap>>;

/// Fails unless all moves have reached their purpose.
pub(super) fn check(outcome: Outcome) -> Result<(), Failure> {
    let left = outcome.unfinished();
    if left == 0 {
        return Ok(());
    }
    Err(Failure::new(format!("{left} of {} moves were cancelled or skipped", outcome.total))
        .next("the audit log has the reasons; plan again to see what is left"))
}

/// Under a leader that does not execute plans, this derives what it can from the metadata.
fn describe(cluster: &mut Cluster) -> Result<Option<DescribedPlan>, Failure> {
    if let Some(status) = cluster.progress()? {
        return Ok(Some(status));
    }
    let metadata = cluster.metadata()?;
    let Some(plan) = StoredPlan::read(&metadata) else { return Ok(None) };
    let (mut status, Outcome { total, done, deleted, running }) =
        (DescribedPlan::default(), Outcome::of(&plan, &metadata));
    (status.total, status.done, status.skipped, status.running) = (total, done, deleted, running);
    (status.id, status.kind, status.state) =
        (plan.id, plan.kind.name().to_owned(), "paused".to_owned());
    status.rate = StoredPlan::rate(&metadata).unwrap_or(0).cast_signed();
    status.problem =
        "the leader is a Java controller or an older release, and starts no moves".to_owned();
    Ok(Some(status))
}

pub(super) fn print(
    cluster: &mut Cluster,
    flags: &Flags,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (mut plan, mut gaps) = (describe(cluster)?, Vec::new());
    if cluster.brokers.are_given() && plan.as_ref().is_some_and(|it| !it.moves.is_empty()) {
        match cluster.metadata().and_then(|metadata| Ok((cluster.survey(&metadata)?, metadata))) {
            Ok((survey, metadata)) => {
                (plan, gaps) = describe_with_gaps(cluster, survey, &metadata)?
            }
            Err(failure) => {
                let reason = failure.message.lines().next().unwrap_or_default();
                note(&format!("warning: the gaps are not measured: {reason}"));
            }
        }
    }
    let mut plan = plan.unwrap_or_default();
    if plan.state.is_empty() {
        plan.notes.extend(Some(plan.problem).filter(|it| !it.is_empty()));
        return print_without_plan(cluster, plan.notes, flags, out);
    }
    if flags.json {
        let mut object = plan_as_json(&plan);
        for (index, gap) in gaps.into_iter().enumerate() {
            if let Some(Gap { bytes, shrinks }) = gap {
                object["moves"][index]["gap"] = json!({ "bytes": bytes, "shrinks": shrinks });
            }
        }
        return say(
            out,
            &json!({ "plan": object, "ended": null, "notes": plan.notes }).to_string(),
        );
    }
    let rate = bytes(plan.rate.unsigned_abs());
    say(
        out,
        &format!(
            "plan {} ({}) is {}, at {rate}/s for each receiving broker",
            plan.id, plan.kind, plan.state
        ),
    )?;
    say(out, &progress_line(&plan))?;
    if !plan.problem.is_empty() {
        say(out, &format!("problem: {}", plan.problem))?;
    }
    print_notes(&plan.notes, out)?;
    plan.waits
        .iter()
        .try_for_each(|it| say(out, &format!("{} waiting: {}", it.count, it.example)))?;
    let mut rows = vec![["Partition", "From", "To", "Size", "Time", "Gap"].map(str::to_owned)];
    rows.extend(plan.moves.iter().enumerate().map(|(index, it)| {
        [
            format!("{}-{}", it.topic, it.partition),
            join_ids(it.from.iter().copied()),
            join_ids(it.to.iter().copied()),
            if it.size > 0 { bytes(it.size.unsigned_abs()) } else { "-".to_owned() },
            format_age(it.age_ms) + if it.is_overdue { ", overdue" } else { "" },
            match gaps.get(index) {
                None => "-".to_owned(),
                Some(None) => "not known".to_owned(),
                Some(Some(Gap { bytes: 0, .. })) => "none".to_owned(),
                Some(Some(gap)) => match gap.shrinks {
                    Some(true) => bytes(gap.bytes) + ", shrinking",
                    Some(false) => bytes(gap.bytes) + ", not shrinking",
                    None => bytes(gap.bytes) + ", just started",
                },
            },
        ]
    }));
    if plan.moves.is_empty() {
        return Ok(());
    }
    table(&rows, out)?;
    let gap = if gaps.is_empty() { "--bootstrap-server measures the gaps; " } else { "" };
    say(out, &format!("note: {gap}`quorate moves rate` changes the rate"))
}

/// Reports how the last plan has ended. With `--wait`, that decides the exit code, however late the
/// command runs.
fn print_without_plan(
    cluster: &mut Cluster,
    mut notes: Vec<String>,
    flags: &Flags,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let last = match cluster.metadata() {
        Ok(metadata) => LastPlan::read(&metadata),
        Err(failure) if flags.wait => return Err(failure),
        // The progress needs fewer permissions than the metadata log.
        Err(failure) => {
            let reason = failure.message.lines().next().unwrap_or_default();
            notes.push(format!("the result of the last plan was not read: {reason}"));
            None
        }
    };
    let outcome = last.as_ref().map(|last| last.outcome);
    if flags.json {
        say(out, &json!({ "plan": null, "ended": outcome, "notes": notes }).to_string())?;
    } else {
        print_end(None, false, out)?;
        if let Some(LastPlan { id, kind, outcome }) = &last {
            let result = describe_outcome(*outcome);
            say(out, &format!("the last plan, {id} ({}), has ended: {result}", kind.name()))?;
        }
        print_notes(&notes, out)?;
    }
    outcome.filter(|_| flags.wait).map_or(Ok(()), check)
}

fn print_notes(notes: &[String], out: &mut dyn Write) -> Result<(), Failure> {
    notes.iter().try_for_each(|it| say(out, &format!("note: {it}")))
}

/// Measures twice how many bytes the new replicas of each move lack. Returns the plan as it is
/// afterwards.
fn describe_with_gaps(
    cluster: &mut Cluster,
    mut survey: Survey,
    metadata: &Metadata,
) -> Result<(Option<DescribedPlan>, Gaps), Failure> {
    let started = Instant::now();
    survey.refresh_all(metadata)?;
    let first = survey.latest();
    note(&format!("measuring for {} s", SAMPLE_INTERVAL.as_secs()));
    sleep(SAMPLE_INTERVAL);
    survey.refresh_all(metadata)?;
    let second = survey.latest();
    for (id, reason) in survey.findings(metadata).unread {
        note(&format!("warning: the disks of broker {id} cannot be read: {reason}"));
    }
    let plan = describe(cluster)?;
    let running = plan.iter().flat_map(|plan| &plan.moves);
    let measured_ms = i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX);
    let measure = |running: &DescribedMove| {
        let bytes = gap(&second, running)?;
        if running.age_ms < measured_ms {
            return Some(Gap { bytes, shrinks: None });
        }
        Some(Gap { bytes, shrinks: Some(bytes < gap(&first, running)?) })
    };
    let gaps = running.map(measure).collect();
    Ok((plan, gaps))
}

/// Returns the bytes that the shortest new replica lacks, if all that this needs was read.
fn gap(sizes: &Sizes, running: &DescribedMove) -> Option<u64> {
    let DescribedMove { topic, partition, from, to, .. } = running;
    let size = sizes.largest(from, topic, *partition)?.size;
    let mut gap = 0;
    for id in to.iter().filter(|id| !from.contains(id)) {
        let copied = sizes.0.get(id)?.replica(topic, *partition).map_or(0, |replica| replica.size);
        gap = gap.max(size.saturating_sub(copied));
    }
    Some(gap)
}

fn progress_line(plan: &DescribedPlan) -> String {
    let (done, total) = match plan.total_bytes {
        0 => (i128::from(plan.done) + i128::from(plan.skipped), i128::from(plan.total)),
        total => (plan.done_bytes.into(), total.into()),
    };
    let bar = "#".repeat(
        usize::try_from(done * BAR_WIDTH as i128 / total.max(1)).unwrap_or(0).min(BAR_WIDTH),
    );
    let mut line = format!("[{bar:.<BAR_WIDTH$}] {} of {} moves done", plan.done, plan.total);
    if plan.total_bytes > 0 {
        line += &format!(
            " ({} of {})",
            bytes(plan.done_bytes.unsigned_abs()),
            bytes(plan.total_bytes.unsigned_abs())
        );
    }
    if plan.skipped > 0 {
        line += &format!(", {} skipped", plan.skipped);
    }
    format!("{line}, {} running", plan.running)
}

/// Shows the progress on stderr until the plan is gone.
pub(super) fn follow(cluster: &mut Cluster, plan: &StoredPlan) -> Result<Outcome, Failure> {
    let (mut shown, mut explained) = (String::new(), String::new());
    // Each request makes the controller count all partitions.
    let pause =
        POLL_INTERVAL.max(Duration::from_micros(20 * cluster.metadata()?.partition_count() as u64));
    while let Some(status) =
        describe(cluster)?.filter(|it| it.id == plan.id && !it.state.is_empty())
    {
        if status.state == "paused" {
            let reason = if status.problem.is_empty() {
                "an operator has paused it"
            } else {
                &status.problem
            };
            return Err(Failure::new(format!("the plan is paused: {reason}"))
                .next("run `quorate moves resume --wait`, or `quorate moves cancel`"));
        }
        let obstacle = status.waits.iter().find(|it| it.reason != "queued");
        let (line, reason) =
            (progress_line(&status), obstacle.map_or(&status.problem, |it| &it.example));
        if *reason != explained && !reason.is_empty() {
            note(reason);
        }
        if io::stderr().is_terminal() {
            // The line has only our own text and numbers. Wrapping is off, so that it can be erased.
            let _ = write!(io::stderr(), "\x1b[?7l{line}\x1b[?7h");
            sleep(pause);
            let _ = write!(io::stderr(), "\r\x1b[K");
        } else {
            (line != shown).then(|| note(&line));
            sleep(pause);
        }
        (shown, explained) = (line, reason.clone());
    }
    let metadata = cluster.metadata()?;
    // Others can have moved its partitions since its end.
    let last = LastPlan::read(&metadata).filter(|last| last.id == plan.id);
    Ok(last.map_or_else(|| Outcome::of(plan, &metadata), |last| last.outcome))
}

pub(super) fn print_end(
    outcome: Option<Outcome>,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let line = match outcome {
        _ if is_json => json!({ "plan": null, "ended": outcome }).to_string(),
        None => "no plan is stored".to_owned(),
        Some(outcome) => format!("the plan has ended: {}", describe_outcome(outcome)),
    };
    say(out, &line)
}

fn describe_outcome(Outcome { total, done, deleted, running }: Outcome) -> String {
    let mut text = format!("{done} of {total} moves done");
    for (count, state) in
        [(deleted, "in deleted topics"), (running, "left as ordinary reassignments")]
    {
        if count > 0 {
            text += &format!(", {count} {state}");
        }
    }
    text
}
