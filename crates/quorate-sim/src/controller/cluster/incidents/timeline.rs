//! The readable timeline of a run: its faults, findings and actions.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_wire::metadata::MetadataRecord;

use super::Run;
use crate::clock::{MS, Micros, SECOND};
use crate::controller::cluster::Cluster;
use crate::controller::incidents::shape::Shape;
use crate::controller::model::{DEMOTED, Model, Partition};
use crate::controller::plans::PLAN;
use crate::counters::Extra;

pub(super) struct Timeline {
    text: String,
    /// The changes of partitions since the last tick, and the number of partitions with each.
    changes: BTreeMap<String, usize>,
    /// The numbers of unwritable partitions in the last line about them, and at the last tick.
    shown_unwritable: usize,
    last_unwritable: usize,
}

fn seconds(time: Micros) -> String {
    format!("{}.{:02}", time / SECOND, time % SECOND / (10 * MS))
}

impl Timeline {
    pub(super) fn new(shape: &Shape) -> Timeline {
        let text = format!("{shape:?}\n");
        Timeline { text, changes: BTreeMap::new(), shown_unwritable: 0, last_unwritable: 0 }
    }

    pub(super) fn add(&mut self, now: Micros, kind: &str, text: String) {
        let _ = writeln!(self.text, "{:>8} {kind:<9} {text}", seconds(now));
    }

    pub(super) fn fault(&mut self, now: Micros, text: String, until: Micros) {
        self.add(now, "fault", format!("{text}, until {}", seconds(until)));
    }

    /// Writes the changes of partitions that the last tick has collected.
    pub(super) fn flush(&mut self, now: Micros) {
        for (change, count) in std::mem::take(&mut self.changes) {
            self.add(now, "metadata", format!("{change} ({count})"));
        }
    }

    /// Writes a number of unwritable partitions once it has lasted for two ticks.
    pub(super) fn on_unwritable(&mut self, now: Micros, count: usize) {
        let is_steady = std::mem::replace(&mut self.last_unwritable, count) == count;
        if is_steady && count != self.shown_unwritable {
            self.shown_unwritable = count;
            self.add(now, "clients", format!("unwritable partitions: {count}"));
        }
    }

    pub(super) fn take(&mut self) -> String {
        std::mem::take(&mut self.text)
    }

    fn on_change(&mut self, old: &Partition, new: &Partition) {
        let mut count = |change: String| *self.changes.entry(change).or_default() += 1;
        if old.leader != new.leader {
            count(format!("leader {} -> {}", old.leader, new.leader));
        }
        for id in old.isr.iter().filter(|id| !new.isr.contains(id) && **id != old.leader) {
            count(format!("{id} leaves an ISR of {}", old.leader));
        }
        for id in new.isr.iter().filter(|id| !old.isr.contains(id)) {
            count(format!("{id} joins an ISR of {}", new.leader));
        }
        for id in new.adding.iter().filter(|id| !old.adding.contains(id)) {
            count(format!("a move to {id} starts"));
        }
    }
}

impl Cluster {
    /// Adds a committed record to the timeline, and counts the actions that it shows.
    pub(crate) fn note_record(
        &mut self,
        run: &mut Run,
        record: &MetadataRecord,
        before: &Model,
        after: &Model,
    ) {
        let now = self.now;
        match record {
            MetadataRecord::NoOp(_) => return,
            MetadataRecord::PartitionChange(change) => {
                let key = (change.topic_id, change.partition_id);
                let old = &before.partitions[&key];
                let new = &after.partitions[&key];
                run.timeline.on_change(old, new);
                self.judge_change(run, key, old, new);
            }
            MetadataRecord::BrokerRegistrationChange(change) if change.fenced != 0 => {
                let id = change.broker_id;
                let what = if change.fenced > 0 { self.judge_fencing(run, id) } else { "unfences" };
                run.timeline.add(now, "action", format!("{what} broker {id}"));
            }
            MetadataRecord::Config(config) if config.name == PLAN => {
                let text = config.value.as_deref().unwrap_or_default();
                let kind = text.split(' ').find_map(|word| word.strip_prefix("kind="));
                if kind == Some("heal") {
                    self.count(Extra::Healed);
                }
                let stores =
                    |kind| format!("stores a plan ({kind}) of {} moves", after.moves.len());
                run.timeline.add(now, "action", kind.map_or("ends the plan".to_owned(), stores));
            }
            MetadataRecord::Config(config) if config.name == DEMOTED && config.value.is_some() => {
                self.count(Extra::OperatorDemotes);
            }
            MetadataRecord::FeatureLevel(_)
                if after.has_elr != before.has_elr && !before.brokers.is_empty() =>
            {
                self.count(Extra::OperatorUpgrades);
                run.timeline.add(now, "action", "enables eligible leader replicas".to_owned());
            }
            _ => {}
        }
        run.truth.changed_at = now;
    }
}
