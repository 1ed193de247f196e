//! The controller's own moves are few, throttled and safe, and leave no config behind.

use quorate_wire::metadata::MetadataRecord;

use super::records::{Change, Election, rule};
use crate::controller::model::{NO_LEADER, PartitionKey};
use crate::controller::plans::{PLAN, PLAN_PREFIX, RATE, STATE};

pub(crate) const NAME: &str = "planned-moves";

impl Change<'_> {
    pub(crate) fn check_moves(&self, record: &MetadataRecord) -> Result<(), String> {
        let result = match record {
            MetadataRecord::PartitionChange(it) => self.planned((it.topic_id, it.partition_id)),
            MetadataRecord::Config(it) if it.name.starts_with(PLAN_PREFIX) => {
                self.plan(&it.name, it.value.as_deref())
            }
            _ => Ok(()),
        };
        result.map_err(|violation| format!("{violation}: {record:?}"))
    }

    fn plan(&self, chunk: &str, text: Option<&str>) -> Result<(), &'static str> {
        let model = self.after;
        let Some(text) = text else {
            let has_list = model.topics.values().any(|topic| topic.throttled.is_some());
            return rule(
                !has_list && !model.plan_configs.contains_key(RATE),
                "a plan leaves a throttle behind",
            );
        };
        rule(
            self.before.plan_configs.get(chunk).is_none_or(|old| old == text),
            "a plan replaces another",
        )?;
        let heals = |(key, [from, to]): (&PartitionKey, &[Vec<i32>; 2])| {
            let is_lost =
                |id: &i32| model.partitions.get(key).is_none_or(|it| model.is_offline(it, *id));
            from.len() == to.len()
                && from
                    .iter()
                    .any(|id| !to.contains(id) && (model.brokers[id].is_fenced || is_lost(id)))
        };
        let is_healing =
            model.plan_configs.get(PLAN).is_some_and(|head| head.contains("kind=heal"));
        rule(
            !is_healing || model.moves.iter().all(heals),
            "healing moves a partition that has no dead replica",
        )
    }

    fn planned(&self, key: PartitionKey) -> Result<(), &'static str> {
        let (model, topic) = (self.before, &self.before.topics[&key.0]);
        let (old, new) = (&model.partitions[&key], &self.after.partitions[&key]);
        // The log does not say who has changed a partition that a client also reassigns.
        let is_shared = |key: &PartitionKey| {
            self.admin
                .reassignments
                .iter()
                .any(|it| *it.0 == *model.topics[&key.0].name && it.1 == key.1)
        };
        let Some([from, _]) =
            model.moves.get(&key).filter(|_| old.replicas != new.replicas && !is_shared(&key))
        else {
            return Ok(());
        };
        let state = model.plan_configs.get(STATE).map_or("", String::as_str);
        if new.is_reassigning() {
            rule(
                state.starts_with("running") && old.leader != NO_LEADER,
                "a move starts while it must wait",
            )?;
            for id in &new.adding {
                let mut entries = topic.throttled.iter().flat_map(|list| list.split(','));
                rule(
                    entries.any(|it| it == format!("{}:{id}", key.1))
                        && model.plan_configs.contains_key(RATE),
                    "a move starts without its throttle",
                )?;
                let own = model.moves.iter().filter_map(|(key, [_, to])| {
                    model
                        .partitions
                        .get(key)
                        .filter(|it| !is_shared(key) && it.replicas_without(&it.removing) == *to)
                });
                let copies = own.filter(|it| {
                    it.adding.contains(id) && !it.isr.contains(id) && it.leader != NO_LEADER
                });
                rule(copies.count() < 5, "a broker receives too many moves")?;
            }
        }
        let is_unclean = Election::between(self.after, old, new) == Some(Election::Unclean);
        rule(!is_unclean, "a move elects uncleanly")?;
        // The same record can take a failing broker out of the ISR, which is not due to the move.
        let failing =
            old.isr.iter().filter(|id| new.replicas.contains(id) && !new.isr.contains(id));
        let copies =
            old.isr.iter().filter(|id| new.replicas == *from || !old.adding.contains(id)).count();
        rule(
            new.isr.len() + failing.count() >= copies.min(new.replicas.len()),
            "a move lowers the number of in-sync copies",
        )
    }
}
