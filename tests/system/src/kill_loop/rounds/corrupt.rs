//! The rounds of `--corrupt`: one voter lags, another is damaged, and all restart.

use std::time::{Duration, Instant};

use quorate_storage::repair::MARKER_FILE;

use super::{Loop, PROGRESS_BOUND};
use crate::damage::Damage;
use crate::faults::{Cluster as _, Injector};
use crate::kill_loop::failure::{Checked, found};

/// Short timeouts, small segments, and a snapshot every few rounds.
pub(in crate::kill_loop) const PROPERTIES: &str = "controller.quorum.fetch.timeout.ms=500\n\
    controller.quorum.election.timeout.ms=150\n\
    controller.quorum.election.backoff.max.ms=150\n\
    internal.metadata.log.segment.bytes=65536\n\
    metadata.log.max.record.bytes.between.snapshots=250000\n\
    metadata.max.retention.bytes=200000\n";

/// Long enough for two voters to elect a leader with these timeouts, if they would.
const ELECTION: Duration = Duration::from_millis(900);

/// The damage of the current round.
#[derive(Debug, Default)]
pub(super) struct Corruption {
    /// The only node that may be under repair.
    victim: Option<i32>,
    /// The victim's log lines about its repair.
    reports: Vec<String>,
}

impl Corruption {
    pub(super) fn on_report(&mut self, node: i32, line: String) -> Checked {
        if self.victim != Some(node) {
            return found("false-alarm", format!("node {node} was not damaged: {line}"));
        }
        self.reports.push(line);
        Ok(())
    }

    /// Whether the victim has named the voters that it waits for, or said that it knows none.
    fn has_diagnosis(&self) -> bool {
        let others = [1, 2, 3].into_iter().filter(|node| Some(*node) != self.victim);
        let others: Vec<String> = others.map(|node| node.to_string()).collect();
        let voters = format!("voters {}", others.join(", "));
        self.reports.iter().any(|line| line.contains(&voters) || line.contains("no other voter"))
    }
}

/// Runs one round. The first is always the worst case: the damaged and the lagging voter start
/// first, and the damage hits a record that the lagging one lacks.
pub(in crate::kill_loop) fn round(faults: &mut Injector<Loop>, round: u32, of: u32) -> Checked {
    let start = Instant::now();
    let leader = faults.cluster.wait_for_leader()?;
    let mut order = faults.random.shuffled(faults.cluster.ids());
    if order[0] == leader {
        order.swap(0, 1);
    }
    let [lagging, victim, intact] = [order[0], order[1], order[2]];
    faults.cluster.kill(&[lagging])?;
    let missed = faults.cluster.wait_for_records(100)?;
    faults.cluster.wait_for_records(100)?;
    faults.cluster.kill(&[victim, intact])?;
    faults.cluster.check_disks()?;

    let mut damage = Damage::RecordAt(missed);
    if round > 1 {
        damage = faults.next_damage()?;
        order = faults.random.shuffled(order);
    }
    let damage = faults.cluster.damage(victim, damage, &mut faults.random)?;
    let is_waiting = faults.cluster.restart_with_damage(&order, victim, damage)?;

    let Loop { corruption, figures, .. } = faults.cluster;
    let is_repaired = !corruption.reports.is_empty();
    figures.rounds = round;
    figures.repairs += u32::from(is_repaired);
    figures.diagnoses += u32::from(is_waiting);
    println!(
        "kill-loop: round {round}/{of}: {damage:?} on node {victim}, node {lagging} lags, \
         start order {order:?}, repair={is_repaired} waited={is_waiting}, {:.1} s",
        start.elapsed().as_secs_f64(),
    );
    Ok(())
}

impl Loop {
    /// Starts two voters and then the third, and waits for the repair. Returns whether the victim
    /// had to wait for the third voter.
    fn restart_with_damage(&mut self, order: &[i32], victim: i32, damage: Damage) -> Checked<bool> {
        self.corruption = Corruption { victim: Some(victim), reports: Vec::new() };
        self.last_acknowledged = None;
        let last_leader = self.history.latest_leader();
        self.start_node(order[0], true)?;
        self.start_node(order[1], true)?;
        let has_result =
            |this: &Loop| this.last_acknowledged.is_some() || this.corruption.has_diagnosis();
        if !self.listen(PROGRESS_BOUND, has_result)? {
            return found("diagnosis", format!("{damage:?}: neither a commit nor a diagnosis"));
        }
        let is_waiting = !self.corruption.reports.is_empty();
        if is_waiting {
            self.wait(ELECTION)?;
            if self.history.latest_leader() != last_leader {
                return found("voted-under-repair", format!("{damage:?}: a leader was elected"));
            }
        }
        self.start_node(order[2], true)?;
        self.wait_for_progress()?;
        self.wait_until_healed(victim, damage).map(|()| is_waiting)
    }

    /// Waits for more acknowledged records, and returns the offset of the last.
    fn wait_for_records(&mut self, count: usize) -> Checked<i64> {
        let wanted = self.history.acknowledged().len() + count;
        match self.listen(PROGRESS_BOUND, |this| this.history.acknowledged().len() >= wanted)? {
            true => Ok(self.history.acknowledged().last_key_value().map_or(0, |(last, _)| *last)),
            false => found("progress", format!("fewer than {count} records in {PROGRESS_BOUND:?}")),
        }
    }

    /// Waits until every voter has caught up and the victim is not under repair.
    fn wait_until_healed(&mut self, victim: i32, damage: Damage) -> Checked {
        let marker = self.cluster.node(victim)?.log_dir().join(MARKER_FILE);
        let offset = self.wait_for_records(1)?;
        let deadline = Instant::now() + PROGRESS_BOUND;
        loop {
            let ends = self.cluster.describe()?.map(|now| now.log_ends);
            let has_caught_up =
                ends.as_ref().is_some_and(|ends| ends.iter().all(|end| *end > offset));
            if has_caught_up && !marker.exists() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let report = self.corruption.reports.last();
                return found("repair", format!("{damage:?}: logs end at {ends:?}; {report:?}"));
            }
            self.wait(Duration::from_millis(30))?;
        }
    }
}
