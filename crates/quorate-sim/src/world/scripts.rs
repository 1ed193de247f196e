//! Simulated changes to a stopped node's directory, made by start scripts or by a run of Kafka.

use quorate_core::repair::Loss;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{Store, quorum_state};

use super::damage::{SYNCED_FILE, files, remove};
use super::{Draw, World};
use crate::counters::Extra;
use crate::machine::{self, MAX_DISKS, data_dir, directory_id, log_dir};
use crate::plan::StartScript;
use crate::workload::Workload;

impl<W: Workload> World<'_, W> {
    /// Runs the start script, if there is one.
    pub(super) fn run_start_script(&mut self, node: usize) {
        let Some(StartScript { formats, after_kafka, .. }) = self.start_script else { return };
        let mut random = self.draw(Draw::Fault, node, self.events);
        let machine = &self.machines[node];
        let disk = machine.disk.inner.clone();
        // A directory whose sync has failed cannot be changed.
        if machine.boot == 0 || !remove(&disk, &log_dir().join(quorum_state::FILE_NAME)) {
            return;
        }
        self.counters.hit_extra(Extra::StateDeleted);
        // Kafka does not start under the marker of a repair.
        let loss = self.facts.nodes[node].loss;
        if self.machines[node].is_rotten || loss.is_some_and(|loss| loss != Loss::Votes) {
            return;
        }
        // After Kafka, a voter without records waits again, and the others must be a majority.
        let waits_again = self.is_guarded(node) && self.facts.nodes[node].durable.end().0 == 0;
        let has_majority = !waits_again || self.can_lose(node);
        if self.quiet.is_none() && random.percent(after_kafka) && has_majority {
            self.pretend_kafka_ran(node, random.percent(30));
        }
        if formats {
            self.format_again(node);
        }
    }

    /// Makes the last process look like Kafka, which removes the `*.deleted` files and does not
    /// update `quorate-synced`. Before the first switch to Quorate there is no such file.
    fn pretend_kafka_ran(&mut self, node: usize, is_first_switch: bool) {
        let disk = self.machines[node].disk.inner.clone();
        for path in files(&disk, |name| name.ends_with(".deleted")) {
            remove(&disk, &path);
        }
        if is_first_switch {
            remove(&disk, &log_dir().join("quorate-committed"));
            self.facts.nodes[node].known.forget();
        }
        let synced = data_dir().join(SYNCED_FILE);
        let found = self.machines[node].found_synced.take();
        let has_truncated =
            |since| self.history.truncations.iter().any(|(at, of, _)| *of == node && *at >= since);
        let durable = &self.facts.nodes[node].durable;
        let has_skipped = durable.election_epoch().0 - durable.last_epoch().0 >= 1000;
        match found {
            // Only Quorate skips epochs, and it records that in `quorate-synced`.
            _ if has_skipped => {}
            _ if is_first_switch => _ = remove(&disk, &synced),
            // Nothing tells Kafka's truncation from a loss, so that leads to an ordinary repair.
            Some((since, content)) if !has_truncated(since) => disk.install(&synced, &content),
            _ => {}
        }
        self.machines[node].may_lose_votes = true;
        self.counters.hit_extra(Extra::KafkaRan);
        self.note(node, || "Kafka ran on its directory, and quorum-state is deleted".to_owned());
    }

    /// Formats twice, with a start in between that ends after recovery. The checkers then see
    /// the directory id that they know.
    fn format_again(&mut self, node: usize) {
        let disk = self.machines[node].disk.inner.clone();
        let Ok(Some(meta)) = meta_properties::read(&disk, &data_dir()) else { return };
        let directory = Some(directory_id(node, MAX_DISKS - 1));
        let other = MetaProperties { directory, ..meta.clone() };
        if meta_properties::write(&disk, &data_dir(), &other, 0).is_err() {
            return;
        }
        if let Err(error) = Store::open(disk.clone(), machine::options(self.plan, node)) {
            self.fail("recovery", format!("n{} does not start after a format: {error}", node + 1));
        }
        meta_properties::write(&disk, &data_dir(), &meta, 0).expect("the disk works");
        remove(&disk, &log_dir().join(quorum_state::FILE_NAME));
        self.counters.hit_extra(Extra::FormattedAgain);
    }

    /// Keeps `quorate-synced` of a sound directory that has just been opened.
    pub(super) fn remember_synced(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let content = machine.disk.inner.content(&data_dir().join(SYNCED_FILE));
        let is_wanted = self.start_script.is_some() && !machine.is_rotten;
        machine.found_synced = content.filter(|_| is_wanted).map(|content| (self.now, content));
    }
}
