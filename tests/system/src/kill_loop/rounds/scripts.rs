//! `--delete-quorum-state`: the start script of Strimzi, and a switch to Kafka and back under it.

use quorate_testkit::{NodeSpec, Release, SMALL_JVM};

use super::Loop;
use crate::faults::{Cluster as _, delete_quorum_state};
use crate::kill_loop::failure::{Checked, found};
use crate::kill_loop::verdict;

impl Loop {
    /// Deletes a stopped node's `quorum-state`, if the run has a start script.
    pub(super) fn run_start_script(&self, node: i32) -> Checked {
        let deletes = self.has_start_script && self.quorum_state(node)?.exists();
        if deletes { delete_quorum_state(self, node) } else { Ok(()) }
    }

    /// Stops the followers before the leader, so that all logs end in the same epoch. A successor
    /// could be alone with the records of its epoch. Kafka forgets the votes with `quorum-state`,
    /// and would elect a second leader in that epoch.
    pub(super) fn stop_leader_last(&mut self) -> Checked {
        let leader = self.cluster.wait_for_leader(0)?.leader;
        self.stop(&Vec::from_iter(self.ids().into_iter().filter(|node| *node != leader)))?;
        self.stop_all()
    }

    /// Lets Kafka commit on the stopped nodes' directories, and then Quorate again. Quorate cannot
    /// trust its copy of the election state at that start.
    pub(super) fn switch_to_kafka_and_back(&mut self, release: &Release, end: i64) -> Checked {
        self.replace_all(&NodeSpec::java(release).properties(SMALL_JVM))?;
        self.ids().into_iter().try_for_each(|node| self.run_start_script(node))?;
        self.cluster.start_controllers()?;
        let with_kafka = self.cluster.wait_for_voters()?.high_watermark;
        let errors = self.cluster.unexpected_java_errors()?;
        if with_kafka <= end || !errors.is_empty() {
            return found("kafka", format!("committed to {with_kafka} after {end}: {errors:?}"));
        }
        self.cluster.kill_all();
        for id in self.ids() {
            if self.cluster.node(id)?.log_dir().join("quorate-last-run.deleted").exists() {
                return found(
                    "kafka",
                    format!("node {id} still has the proof that Quorate ran last"),
                );
            }
        }
        self.replace_all(&NodeSpec::quorate())?;
        self.start_all(true)?;
        self.wait_for_progress()?;
        self.stop_all()?;
        self.start_all(false)?;
        let high_watermark = self.wait_until_settled()?;
        self.stop_all()?;
        let logs = self.read_disks()?;
        verdict::final_state(&self.history, &logs, high_watermark)?;
        self.figures.kafka = Some(release.version().to_owned());
        Ok(())
    }
}
