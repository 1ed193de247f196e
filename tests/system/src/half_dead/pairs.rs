//! Two overlapping faults from the table, which a seed draws. Each seed has a new cluster.
//!
//! `verdict` judges `doctor`, and `approvals` judges `broker can-stop`. Both compare with `truth`:
//! what the test has injected, and what Kafka's clients see.

mod approvals;
mod draw;
mod truth;
mod verdict;

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::block_on;
use quorate_testkit::{Description, NodeSpec, Process, Signal, TIMEOUT, stdout_of};
use serde_json::Value;

use self::approvals::Approval;
use self::draw::{Cell, Draw, Handover};
use self::truth::{Injected, Truth};
use self::verdict::{Doubts, Verdict};
use super::failover::{ALL_BROKERS, ENABLED};
use super::site::{BROKERS, MAX_WAIT, Site};
use super::table::{self, CLIENT, Row, SHORT_TIMEOUTS};
use crate::case::Stage;
use crate::confine::{self, Users};
use crate::faults::{Active, Disk, Fault, Injector};
use crate::random::Random;

pub(super) const NAME: &str = "pairs";

/// The files through which the confined process gets its seed and returns its summary.
const SEED_FILE: &str = "seed.txt";
const SUMMARY_FILE: &str = "summary.txt";

/// The time in which a controller sees that a broker is late with a heartbeat or a record.
const NOTICE: Duration = Duration::from_secs(5);
/// The time in which each fault has its effect. A wrong address is the slowest: the broker leads
/// again after 10 s, and then drops its followers.
const EFFECT: Duration = Duration::from_secs(30);
/// The time within which harm must be reported, and for which the report must then hold.
const REPORT_LIMIT: Duration = Duration::from_secs(150);
const STEADY: Duration = Duration::from_secs(10);
/// The time after SIGTERM at which a broker is killed, as a service manager would do.
const GRACE: Duration = Duration::from_secs(30);
/// The time after the end of a stopped broker in which a new leader drops its followers.
const AFTERMATH: Duration = Duration::from_secs(12);

/// Runs each seed in a confined process. A failure does not stop the others.
pub(super) fn run_seeds(stage: &Stage, seeds: Range<u64>) -> Result<String> {
    let mut failures = Vec::new();
    for seed in seeds.clone() {
        let own = stage.within(format!("seed-{seed}"));
        fs::create_dir(&own.dir)?;
        fs::write(own.dir.join(SEED_FILE), seed.to_string())?;
        let replay = format!("cargo xtask half-dead {NAME} --seed {seed}");
        println!("{NAME}: seed {seed}: {}. To replay it: {replay}", Draw::new(seed));
        match confine::run(NAME, &own, Users::OnlyRoot) {
            Ok(()) => {
                let summary = fs::read_to_string(own.dir.join(SUMMARY_FILE))?;
                println!("{NAME}: seed {seed} passed: {summary}");
                fs::remove_dir_all(&own.dir)?;
            }
            Err(error) => {
                println!("{NAME}: seed {seed} failed: {error:#}");
                failures.push(format!("{error:#} ({replay})"));
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(format!("seeds {} to {} passed", seeds.start, seeds.end - 1))
}

/// Runs one seed, in the confined process.
pub(super) fn run(stage: &Stage) -> Result<()> {
    let seed = fs::read_to_string(stage.binary.with_file_name(SEED_FILE))?.parse()?;
    let draw = Draw::new(seed);
    let controller = NodeSpec::quorate().properties(if draw.fails_over { ENABLED } else { "" });
    // A message must outlast any fault, so that each missing one is a loss.
    let client = [&CLIENT[..], &[ALL_BROKERS, "acks=all", "message.timeout.ms=0"]].concat();
    let mut site = Site::start(stage, vec![controller; 3], &BROKERS, SHORT_TIMEOUTS, &client)?;
    site.wait_until_clean().context("before the faults")?;

    let mut incident = Incident::new(&mut site);
    incident.begin_faults(&draw)?;
    // The first question comes before the findings, and just after the change of the controller.
    let mut healthy = draw.candidates.clone();
    healthy.retain(|id| incident.truth.fault_of(*id).is_none());
    let mut approval = incident.stop_if_approved(&healthy)?;
    let verdict = incident.await_verdict()?;
    if approval.is_none() {
        let mut candidates = draw.candidates;
        // The stop of a healthy broker is the greater risk.
        candidates.sort_by_key(|id| !healthy.contains(id));
        approval = incident.stop_if_approved(&candidates)?;
    }
    let faults = incident.names.join(" and ");
    incident.recover().context("after the faults")?;

    for writer in std::mem::take(&mut site.writers) {
        let (lost, sent) = writer.finish(&site.cluster)?;
        ensure!(lost == 0, "{lost} of {sent} acks=all messages are lost");
    }
    let approval = approval.as_deref().unwrap_or("no stop was approved");
    let summary = format!("{faults}; doctor: {verdict}; {approval}");
    Ok(fs::write(stage.binary.with_file_name(SUMMARY_FILE), summary)?)
}

/// A cluster with faults, and all that the test knows about it.
struct Incident<'a> {
    faults: Injector<'a, Site>,
    active: Vec<(Injected, Active<Site>)>,
    /// A description of each injected fault.
    names: Vec<String>,
    /// The process of the broker that was stopped after an approval.
    stopped: Option<Process>,
    truth: Truth,
    doubts: Doubts,
    /// The latest state in the timeline.
    printed: String,
}

impl<'a> Incident<'a> {
    fn new(site: &'a mut Site) -> Incident<'a> {
        Incident {
            faults: Injector::new(NAME, site, Random::new(0)),
            active: Vec::new(),
            names: Vec::new(),
            stopped: None,
            truth: Truth::default(),
            doubts: Doubts::default(),
            printed: String::new(),
        }
    }

    fn begin_faults(&mut self, draw: &Draw) -> Result<()> {
        let leader = self.faults.cluster.cluster.wait_for_leader(0)?.leader;
        self.sample()?;
        self.begin(draw.cells[0], leader)?;
        self.pass(draw.gap)?;
        self.begin(draw.cells[1], leader)?;
        let noticed_at = Instant::now() + NOTICE;
        if let Some((delay, how)) = draw.handover {
            self.pass(delay)?;
            self.change_controller(how)?;
        }
        self.pass(noticed_at.saturating_duration_since(Instant::now()))
    }

    fn begin(&mut self, cell: Cell, leader: i32) -> Result<()> {
        let fault = Injected { node: cell.node(leader), row: cell.row };
        let active = table::begin(&mut self.faults, fault.node, cell.victim(), cell.row)?;
        let name = format!("{:?} of {:?} {}", cell.row, cell.victim(), fault.node);
        self.faults.say(&name);
        self.names.push(name);
        self.active.push((fault, active));
        self.truth.faults.push(fault);
        Ok(())
    }

    fn change_controller(&mut self, how: Handover) -> Result<()> {
        let site = &*self.faults.cluster;
        let Some(before) = quorum(site, 4 * NOTICE) else {
            self.faults.say("no controller is active, so none can hand over");
            return Ok(());
        };
        let leader = before.leader;
        // A restart would end the leader's own fault.
        let is_healthy = self.truth.fault_of(leader).is_none();
        if how == Handover::Transfer || !is_healthy {
            let others = before.voters.iter().filter(|id| **id != leader);
            let successor = others.min_by_key(|id| self.truth.fault_of(**id).is_some());
            let successor = successor.context("no other voter")?;
            let line = format!("quorum transfer --to {successor} --timeout 10");
            match stdout_of(&mut site.quorate(&line)) {
                Ok(_) => {
                    self.faults.say(&format!("controller {leader} has handed over to {successor}"));
                    return Ok(());
                }
                Err(error) => self.faults.say(&format!("{error:#}")),
            }
        }
        if is_healthy {
            self.faults.say(&format!("controller {leader} is killed, and restarts"));
            self.faults.inject(Fault::Kill, &[leader], 1000..1001)?;
        }
        Ok(())
    }

    /// Lets the faults go on for at least this time.
    fn pass(&mut self, time: Duration) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < time {
            self.sustain()?;
            self.sample()?;
        }
        Ok(())
    }

    fn sustain(&mut self) -> Result<()> {
        let time = Duration::from_secs(1);
        self.active.iter().try_for_each(|(_, active)| self.faults.sustain(active, time))
    }

    /// Updates the truth, runs `doctor`, and fails if a false finding has lasted.
    fn sample(&mut self) -> Result<Verdict> {
        self.observe()?;
        let (exit_code, output) = self.faults.cluster.doctor()?;
        let verdict = Verdict::parse(exit_code, &output)?;
        let state = format!("{}; doctor: {verdict}", self.truth);
        if state != self.printed {
            self.faults.say(&state);
            self.printed = state;
        }
        self.doubts.check(self.faults.elapsed(), &self.truth, &verdict)?;
        Ok(verdict)
    }

    fn observe(&mut self) -> Result<()> {
        let site = &mut *self.faults.cluster;
        for id in site.cluster.running() {
            let may_exit = self.truth.has(id, &[Row::Disk(Disk::Full), Row::Disk(Disk::Failed)]);
            if !may_exit {
                site.cluster.process(id)?.check()?;
            }
        }
        self.truth.epoch = quorum(site, Duration::ZERO).map(|quorum| quorum.epoch);
        let mut witnesses = Vec::from(BROKERS);
        // These brokers would respond with old metadata, or not at all.
        let outdated = [Row::Pause, Row::Disk(Disk::Slow), Row::Disk(Disk::Hung)];
        witnesses
            .retain(|id| site.cluster.running().contains(id) && !self.truth.has(*id, &outdated));
        witnesses.sort_by_key(|id| self.truth.fault_of(*id).is_some());
        let topics = match witnesses.first() {
            Some(witness) => site.topics(*witness)?.unwrap_or_default(),
            None => Vec::new(),
        };
        for writer in &site.writers {
            let partition = self.truth.partitions.entry(writer.topic().to_owned()).or_default();
            partition.wait = writer.wait();
            if let Some(topic) = topics.iter().find(|topic| topic["topic"] == writer.topic()) {
                partition.update(&topic["partitions"][0], self.truth.epoch)?;
            }
        }
        Ok(())
    }

    /// Samples until the faults have had their effect, and all harm has been reported steadily.
    fn await_verdict(&mut self) -> Result<Verdict> {
        let start = Instant::now();
        let mut reported_since = start;
        let mut samples = 0;
        loop {
            self.sustain()?;
            let verdict = self.sample()?;
            samples += 1;
            if let Err(error) = verdict::check_harm(&self.truth, &verdict) {
                if start.elapsed() >= REPORT_LIMIT {
                    bail!("{error}; doctor says {verdict:#?}");
                }
                reported_since = Instant::now();
                samples = 0;
            }
            // Three samples span a whole turn of a crash loop.
            let is_steady = reported_since.elapsed() >= STEADY && samples >= 3;
            if is_steady && start.elapsed() >= EFFECT && self.doubts.is_empty() {
                return Ok(verdict);
            }
        }
    }

    /// Stops the first of these brokers that `can-stop` approves, and describes the outcome.
    fn stop_if_approved(&mut self, candidates: &[i32]) -> Result<Option<String>> {
        for &id in candidates {
            let site = &mut *self.faults.cluster;
            if site.cluster.process(id).and_then(Process::check).is_err() {
                continue;
            }
            let line = format!("broker can-stop {id} --accept-unavoidable --json --timeout 10");
            let output = quorate_testkit::run(&mut site.quorate(&line), TIMEOUT)?;
            let Ok(response) = serde_json::from_slice::<Value>(&output.stdout) else {
                let error = String::from_utf8_lossy(&output.stderr);
                ensure!(output.status.code() == Some(1), "can-stop {id}: {output:?}");
                self.faults.say(&format!("can-stop {id} fails: {}", error.trim()));
                return Ok(None);
            };
            if output.status.success() {
                self.faults.say(&format!("can-stop {id} approves: {response}"));
                self.observe()?;
                let approval = Approval::new(&self.truth, &response);
                return self.stop(id, &approval).map(Some);
            }
            self.faults.say(&format!("can-stop {id} refuses"));
        }
        Ok(None)
    }

    /// Stops a broker, and watches the writes. A crash loop rests, because each of its kills would
    /// be a further fault.
    fn stop(&mut self, id: i32, approval: &Approval) -> Result<String> {
        let mut process = self.faults.cluster.cluster.node_mut(id)?.take_process()?;
        process.signal(Signal::TERM)?;
        self.truth.faults.push(Injected { node: id, row: Row::Terminate });
        let start = Instant::now();
        let mut ended_at = None;
        let outcome = loop {
            std::thread::sleep(Duration::from_secs(2));
            if ended_at.is_none() && process.try_wait()?.is_some() {
                self.faults.say(&format!("broker {id} has exited"));
                ended_at = Some(Instant::now());
            } else if ended_at.is_none() && start.elapsed() >= GRACE {
                self.faults.say(&format!("broker {id} has not exited, and is killed"));
                process.signal(Signal::KILL)?;
                ended_at = Some(Instant::now());
            }
            self.sample()?;
            let excused = approval.check(&self.truth).with_context(|| format!("broker {id}"))?;
            let is_over = ended_at.is_some_and(|end| end.elapsed() >= AFTERMATH);
            let mut promised = approval.promised.iter().filter(|topic| !excused.contains(topic));
            if is_over && promised.all(|topic| self.truth.partitions[topic].wait <= MAX_WAIT) {
                let kept = approval.promised.len() - excused.len();
                let all = approval.promised.len();
                let mut outcome = format!("{id} was stopped, and {kept} of {all} promises held");
                if !excused.is_empty() {
                    outcome +=
                        &format!("; lost to a fault that no controller can see: {excused:?}");
                }
                break outcome;
            }
        };
        // With a hung disk, the process can outlive SIGKILL until the fault ends.
        self.stopped = Some(process);
        Ok(outcome)
    }

    /// Ends the faults, takes the manual's steps, and waits for a clean verdict.
    fn recover(mut self) -> Result<()> {
        self.faults.say("the faults end");
        // These two wait for a shutdown, which the other fault could block.
        self.active
            .sort_by_key(|(fault, _)| matches!(fault.row, Row::Terminate | Row::WrongAddress));
        for (fault, active) in std::mem::take(&mut self.active) {
            let is_running = self.faults.cluster.cluster.node(fault.node)?.is_running();
            if is_running || fault.row != Row::Pause {
                self.faults.end(active)?;
            }
        }
        drop(self.stopped.take());
        let site = &mut *self.faults.cluster;
        let mut down = Vec::from(BROKERS);
        down.retain(|id| !site.cluster.running().contains(id));
        site.cluster.start_brokers(&down)?;
        site.wait_until_clean()?;
        self.faults.say("the verdict is clean");
        Ok(())
    }
}

/// Describes the quorum, if it has a leader that has committed in its epoch.
fn quorum(site: &Site, timeout: Duration) -> Option<Description> {
    let leader = block_on(site.cluster.admin().with_timeout(timeout).leader()).ok()?;
    Some(Description::from(leader)).filter(|quorum| quorum.high_watermark >= 0)
}
