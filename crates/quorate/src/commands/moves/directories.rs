//! `quorate rebalance --disks`. The brokers copy between their own directories, so no plan is stored,
//! and the leader can be Quorate or Java.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_offline::planning::directories::{Shift, Shifts};
use quorate_offline::planning::risks::too_busy;
use quorate_server::balance::{Fill, StoredPlan, config_record};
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
/// The longest wait for space or for progress. Brokers delete an old copy after a minute.
const STALL: Duration = Duration::from_secs(120);
/// The longest wait for a broker that restarts.
const ABSENCE: Duration = Duration::from_secs(600);

/// The remaining moves of one broker.
struct Queue {
    broker: i32,
    moves: VecDeque<Shift>,
    /// The fewest bytes that the first move has lacked, and since when.
    gap: (u64, Instant),
    absent_since: Option<Instant>,
    shown: String,
}

enum Step {
    Wait(String),
    Done,
    Skip(String),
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
        let mut survey = cluster.brokers.measure(&metadata, Some(self.rate / 1000))?;
        let plans = Vec::from_iter(
            survey
                .sizes
                .0
                .iter()
                .map(|(id, it)| (*id, Shifts::plan(it, |name| topics.contains(name)))),
        );
        let moves = || plans.iter().flat_map(|(_, it)| &it.moves);
        let busy = too_busy(moves().map(|it| (&*it.name.0, it.name.1, it.writes)), self.rate);
        let mut report = self.show(&metadata, &survey, &plans, busy.clone(), out)?;
        if self.dry_run {
            return self.finish(&report, out);
        } else if let Some(reason) = busy {
            return Err(Failure::new(reason).next("repeat the command with that rate"));
        } else if moves().next().is_some() {
            self.confirm()?;
        }
        let done = self.execute(&mut cluster, &mut survey, &plans)?;
        throttle(&mut cluster, None)?;
        let total = moves().count() + plans.iter().map(|(_, it)| it.stranded).sum::<usize>();
        report["ended"] = json!({ "total": total, "done": done });
        self.finish(&report, out)?;
        if done < total {
            return Err(Failure::new(format!("only {done} of {total} moves were done"))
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
        survey: &Survey,
        plans: &[(i32, Shifts)],
        busy: Option<String>,
        out: &mut dyn Write,
    ) -> Result<Value, Failure> {
        let fenced = metadata.brokers().filter(|it| !survey.sizes.0.contains_key(&it.id()));
        let mut warnings = Vec::from_iter(
            fenced.map(|it| format!("broker {} is fenced, and left out", it.id())).chain(busy),
        );
        let (mut rows, mut directories) =
            (vec![["Broker", "Directory", "Size", "Full"].map(str::to_owned)], Vec::new());
        for (id, Shifts { after, stranded, .. }) in plans {
            if *stranded > 0 {
                warnings.push(format!(
                    "broker {id} has no space for {} of its cordoned directories",
                    count(*stranded as u64, "replica")
                ));
            }
            if metadata.config(BROKER_RESOURCE, &id.to_string(), RATE).is_some() {
                warnings.push(format!("broker {id} has its own {RATE}, and ignores --rate"));
            }
            for (old, new) in survey.sizes.0[id].directories.iter().zip(&after.directories) {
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
        let sizes = Vec::from_iter(plans.iter().flat_map(|(_, it)| &it.moves).map(|it| it.size));
        let copied = sizes.iter().copied().fold(0, u64::saturating_add);
        if !self.flags.json {
            table(&rows, out)?;
            let line = format!(
                "{}, {} to copy, at {}/s on each broker",
                count(sizes.len() as u64, "move"),
                bytes(copied),
                bytes(self.rate)
            );
            say(out, if sizes.is_empty() { "nothing to move" } else { &line })?;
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
        plans: &[(i32, Shifts)],
    ) -> Result<usize, Failure> {
        let mut queues = Vec::from_iter(plans.iter().map(|(broker, it)| Queue {
            broker: *broker,
            moves: it.moves.clone().into(),
            gap: (u64::MAX, Instant::now()),
            absent_since: None,
            shown: String::new(),
        }));
        let (total, mut done) = (queues.iter().map(|it| it.moves.len()).sum::<usize>(), 0);
        while queues.iter().any(|it| !it.moves.is_empty()) {
            let has_plan = StoredPlan::read(&throttle(cluster, Some(self.rate))?).is_some();
            // This also gives the brokers time to apply the throttle.
            std::thread::sleep(POLL_INTERVAL);
            for queue in &mut queues {
                while let Some(it) = queue.moves.front().cloned() {
                    let subject = format!("broker {}: {}-{}", queue.broker, it.name.0, it.name.1);
                    let step = queue
                        .step(survey, &it, has_plan)
                        .or_else(|error| queue.on_absence(&error))?;
                    match step {
                        Step::Wait(reason) => {
                            let line = format!("[{done} of {total} done] {subject} {reason}");
                            (std::mem::replace(&mut queue.shown, reason) != queue.shown)
                                .then(|| note(&line));
                            break;
                        }
                        Step::Done => done += 1,
                        Step::Skip(reason) => {
                            note(&format!("warning: {subject} stays where it is: {reason}"))
                        }
                    }
                    queue.moves.pop_front();
                    (queue.gap, queue.shown) = ((u64::MAX, Instant::now()), String::new());
                }
            }
        }
        Ok(done)
    }
}

impl Queue {
    /// Derives the next step from the broker's state, which a restart may have reset.
    fn step(
        &mut self,
        survey: &mut Survey,
        it: &Shift,
        has_plan: bool,
    ) -> quorate_admin::Result<Step> {
        let (disks, skip) =
            (survey.refresh(self.broker)?, |reason: &str| Step::Skip(reason.to_owned()));
        self.absent_since = None;
        let assign = |to: usize| {
            survey.assign(self.broker, &[(it.name.clone(), disks.directories[to].path.clone())])
        };
        let to = disks.directories.iter().position(|own| own.path == it.to);
        let Some((to, current)) = to.zip(disks.replica(&it.name.0, it.name.1)) else {
            return Ok(skip("the replica or its new directory is gone"));
        };
        let gap =
            disks.futures.get(&it.name).map(|future| current.size.saturating_sub(future.size));
        self.gap =
            gap.filter(|gap| *gap < self.gap.0).map_or(self.gap, |gap| (gap, Instant::now()));
        let (is_stalled, moving) =
            (self.gap.1.elapsed() > STALL, Step::Wait(format!("moves to {}", it.to)));
        let fits = current.size.cast_signed() <= disks.space(to, Fill::Starting);
        // Naming the current directory cancels a copy.
        let cancel = |reason: &str| {
            Ok(match assign(current.directory)? {
                None => skip(reason),
                Some(code) => Step::Wait(format!(
                    "cannot be stopped ({code}), although {reason}; uncordon its directory"
                )),
            })
        };
        Ok(match gap {
            _ if current.directory == to => Step::Done,
            Some(_) if disks.space(to, Fill::Running) < 0 => {
                return cancel("its copy would fill the directory");
            }
            Some(_) if is_stalled => return cancel("its copy does not catch up at this --rate"),
            Some(_) => moving,
            None if has_plan => skip("a plan of moves has started"),
            None if is_stalled => skip(if fits {
                "the broker does not start the copy"
            } else {
                "the directory has too little space"
            }),
            None if !fits => Step::Wait(format!("waits for free space in {}", it.to)),
            None => {
                assign(to)?.map_or(moving, |code| skip(&format!("the broker refuses with {code}")))
            }
        })
    }

    fn on_absence(&mut self, error: &quorate_admin::Error) -> Result<Step, Failure> {
        self.gap = (u64::MAX, Instant::now());
        if self.absent_since.get_or_insert_with(Instant::now).elapsed() < ABSENCE {
            return Ok(Step::Wait(format!("waits for the broker: {}", error.message())));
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
