//! One quorum of three, whose leader ends again and again.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorate_testkit::{
    Description, End, NodeSpec, ProcessCluster, Release, Signal, logs, matching_lines,
};

use super::watch::Watch;
use super::{KAFKA, TLS, event, ms, sample};
use crate::bench::harness::Sample;
use crate::secure::pki;

/// Whose node it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Quorate,
    Java,
}

/// A quorum to measure.
#[derive(Clone, Copy, Debug)]
pub(super) struct System {
    /// As `--systems` names it.
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// Nodes 1, 2 and 3. A side that has one node alone has node 1: of followers that are equally far a leader that resigns
    /// prefers the lowest id, so that leadership can be handed to either side.
    pub(super) nodes: [Side; 3],
}

impl System {
    pub(super) const fn new(name: &'static str, about: &'static str, nodes: [Side; 3]) -> System {
        System { name, about, nodes }
    }

    pub(super) fn has_hints(&self) -> bool {
        !self.name.ends_with("-no-hints")
    }

    pub(super) fn has_java(&self) -> bool {
        self.nodes.contains(&Side::Java)
    }

    /// Returns the sides that it has, each once.
    pub(super) fn sides(self) -> impl Iterator<Item = Side> {
        [Side::Quorate, Side::Java].into_iter().filter(move |side| self.nodes.contains(side))
    }
}

/// What a Quorate leader appends: enough that a commit is never far, little enough to load nothing.
pub(super) const WORKLOAD: &str = "inflight=4,size=100,rate=100";

/// How long there may be no leader.
const PATIENCE: Duration = Duration::from_secs(60);

/// How long after the first commit the first acknowledgement may take.
const ACKNOWLEDGEMENT: Duration = Duration::from_secs(2);

/// How often leadership is handed on until it is with the side that is wanted.
const MAX_TURNS: usize = 10;

pub(super) struct Rounds {
    system: System,
    quorum: ProcessCluster,
    done: u64,
}

impl Rounds {
    /// Formats the directories and starts all three.
    pub(super) fn start(
        system: System,
        workload: &str,
        binary: &Path,
        dir: &Path,
    ) -> Result<Rounds> {
        let hints = if system.has_hints() { "" } else { "quorate.hint.delay.ms=0\n" };
        let spec = |side: Side| match side {
            Side::Java => Ok(NodeSpec::java(&Release::installed(KAFKA)?)),
            Side::Quorate => {
                Ok(NodeSpec::quorate().args(&["--workload", workload]).properties(hints))
            }
        };
        let controllers = system.nodes.into_iter().map(spec).collect::<Result<Vec<_>>>()?;
        let builder = ProcessCluster::builder(binary, dir);
        let mut quorum = match system.name {
            TLS => pki::format(builder, dir, controllers)?.0,
            _ => builder.controllers(controllers).format()?,
        };
        quorum.start_controllers()?;
        let mut rounds = Rounds { system, quorum, done: 0 };
        rounds.rest()?;
        Ok(rounds)
    }

    /// Ends a leader of this side, and measures until another has committed. All three run again afterwards.
    pub(super) fn round(&mut self, how: End, side: Side) -> Result<Sample> {
        let before = self.led_by(side)?;
        let mut watch = Watch::begin(&self.quorum, &before)?;
        let start = Instant::now();
        self.quorum.end(before.leader, how)?;
        let commit = watch.first_commit(PATIENCE)?;
        let acknowledgement = match self.side(commit.by) {
            Side::Quorate => watch.first_acknowledgement(commit.epoch, ACKNOWLEDGEMENT),
            Side::Java => None,
        };
        drop(watch);
        self.quorum.start(before.leader)?;
        // More than one if an election had no winner, or if a needless one followed.
        let epochs = self.rest()?.epoch - before.epoch;
        let sample = sample(self.system.about, &event(side, how), commit.at - start, epochs);
        Ok(sample.with("First acknowledgement, ms", acknowledgement.map(|it| ms(it.at - start))))
    }

    /// Pauses the leader until another one has committed. Returns that time and the number of
    /// elections.
    pub(super) fn pause_leader(&mut self) -> Result<(Duration, i32)> {
        let before = self.quorum.wait_for_voters()?;
        let mut watch = Watch::begin(&self.quorum, &before)?;
        let start = Instant::now();
        self.quorum.process(before.leader)?.signal(Signal::STOP)?;
        let commit = watch.first_commit(PATIENCE);
        self.quorum.process(before.leader)?.signal(Signal::CONT)?;
        let time = commit?.at.saturating_duration_since(start);
        drop(watch);
        self.quorum.wait_for_leader(before.epoch)?;
        Ok((time, self.rest()?.epoch - before.epoch))
    }

    /// All logs are the same below what is committed; then everything ends. Counts the rounds of pre-votes and of votes that
    /// Quorate's nodes asked for.
    pub(super) fn finish(mut self) -> Result<(usize, usize)> {
        self.quorum.wait_for_voters()?;
        logs::compare_committed(&mut self.quorum)?;
        self.quorum.end_all()?;
        let mut asked = (0, 0);
        for node in self.quorum.controllers().filter(|node| !node.is_java()) {
            let lines = matching_lines(&node.log(), |line| line.contains("election round, "))?;
            let pre_votes = lines.iter().filter(|line| line.contains("round, pre-vote:")).count();
            asked.0 += pre_votes;
            asked.1 += lines.len() - pre_votes;
        }
        Ok(asked)
    }

    fn side(&self, id: i32) -> Side {
        let place = usize::try_from(id - 1).ok();
        place.and_then(|place| self.system.nodes.get(place)).copied().unwrap_or(Side::Quorate)
    }

    /// Waits until all three are level, and a while longer: what follows begins anywhere in the half second for which a leader
    /// holds a Fetch. After a start of Java's more time is needed: it compiles what it runs.
    fn rest(&mut self) -> Result<Description> {
        self.quorum.wait_for_voters()?;
        self.done += 1;
        let base = if self.system.has_java() { 1500 } else { 300 };
        thread::sleep(Duration::from_millis(base + self.done * 137 % 500));
        self.quorum.wait_for_voters()
    }

    /// Hands leadership on until it is with this side. All three are level, and have rested.
    fn led_by(&mut self, side: Side) -> Result<Description> {
        for _ in 0..MAX_TURNS {
            let now = self.quorum.wait_for_voters()?;
            if self.side(now.leader) == side {
                return Ok(now);
            }
            self.quorum.end(now.leader, End::Terminate)?;
            self.quorum.wait_for_leader(now.epoch)?;
            self.quorum.start(now.leader)?;
            self.rest()?;
        }
        bail!("{side:?} does not get its turn")
    }
}
