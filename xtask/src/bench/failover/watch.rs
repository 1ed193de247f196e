//! What the nodes that are left say while there is no leader, each with the time at which it was read.
//!
//! Each is asked every millisecond who leads, whatever its make; a Quorate node also says itself, in its log, when a record
//! was committed.

use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::{Description, ProcessCluster, Tail, Task};

use crate::kill_loop::lines::{Outcome, outcome};

/// How often a node is asked, and its log looked at.
const PERIOD: Duration = Duration::from_millis(1);

/// Something that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) at: Instant,
    pub(super) by: i32,
    pub(super) epoch: i32,
    pub(super) what: What,
}

/// What it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// A leader of a later epoch has a high watermark, and so a commit in that epoch.
    Committed,
    /// A record of a later epoch was acknowledged.
    Acknowledged,
}

/// The threads that watch.
#[derive(Debug)]
pub(super) struct Watch {
    seen: Receiver<Seen>,
    so_far: Vec<Seen>,
    _tasks: Vec<Task>,
}

impl Watch {
    /// Begins to watch the followers for a later epoch; each has answered once when this returns.
    pub(super) fn begin(quorum: &ProcessCluster, before: &Description) -> Result<Watch> {
        let above_epoch = before.epoch;
        let (sender, seen) = mpsc::channel();
        let mut tasks = Vec::new();
        for node in quorum.nodes().filter(|node| node.id != before.leader) {
            let (id, mut probe) = (node.id, quorum.probe(node.id)?);
            if let Some(now) = probe.describe()? {
                bail!("node {id} already leads epoch {}", now.epoch);
            }
            if !node.is_java() {
                let mut tail = Tail::open(&node.log())?;
                tasks.push(poll(id, What::Acknowledged, sender.clone(), move || {
                    let lines = std::iter::from_fn(|| tail.next_line().ok()?);
                    lines.filter_map(acknowledged_in).find(|epoch| *epoch > above_epoch)
                }));
            }
            tasks.push(poll(id, What::Committed, sender.clone(), move || {
                let now = probe.describe().ok()??;
                (now.epoch > above_epoch && now.high_watermark >= 0).then_some(now.epoch)
            }));
        }
        Ok(Watch { seen, so_far: Vec::new(), _tasks: tasks })
    }

    /// The first commit; fails if none comes within `bound`.
    pub(super) fn first_commit(&mut self, bound: Duration) -> Result<Seen> {
        let commit = self.first(bound, |seen| seen.what == What::Committed);
        commit.with_context(|| {
            format!("no commit in a later epoch within {} s of the leader's end", bound.as_secs())
        })
    }

    /// The first acknowledgement in this epoch, if it comes within `bound`.
    pub(super) fn first_acknowledgement(&mut self, epoch: i32, bound: Duration) -> Option<Seen> {
        self.first(bound, |seen| seen.what == What::Acknowledged && seen.epoch == epoch)
    }

    fn first(&mut self, bound: Duration, wanted: impl Fn(&Seen) -> bool) -> Option<Seen> {
        let deadline = Instant::now() + bound;
        loop {
            if let Some(found) = self.so_far.iter().find(|seen| wanted(seen)) {
                return Some(*found);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            self.so_far.push(self.seen.recv_timeout(left).ok()?);
        }
    }
}

/// Calls `find` once in each period until it returns an epoch, and reports that epoch.
fn poll(
    by: i32,
    what: What,
    sender: Sender<Seen>,
    mut find: impl FnMut() -> Option<i32> + Send + 'static,
) -> Task {
    let mut is_found = false;
    Task::repeat(Duration::ZERO, move || {
        let next = Instant::now() + PERIOD;
        if !is_found && let Some(epoch) = find() {
            is_found = true;
            sender.send(Seen { at: Instant::now(), by, epoch, what })?;
        }
        thread::sleep(next.saturating_duration_since(Instant::now()));
        Ok(())
    })
}

/// Returns the epoch in `ack ID OFFSET EPOCH`.
fn acknowledged_in(line: String) -> Option<i32> {
    let Ok((_, Outcome::Acknowledged(place))) = outcome(&line) else { return None };
    Some(place.epoch)
}
