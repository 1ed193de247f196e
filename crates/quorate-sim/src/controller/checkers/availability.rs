//! A partition gets a leader without an operator once its last ISR and ELR are back with their data,
//! or one of them that has lost nothing. No other broker is needed.

use crate::controller::broker::{Broker, broker_index};
use crate::controller::history::{Condition, History};
use crate::controller::model::{Model, PartitionKey};

pub(crate) const NAME: &str = "partition-availability";

pub(crate) struct Availability<'a> {
    pub(crate) model: &'a Model,
    pub(crate) history: &'a History,
    pub(crate) brokers: &'a [Broker],
}

impl Availability<'_> {
    /// The partitions without a leader that are due for one, and their last ISR and ELR.
    pub(crate) fn due(&self) -> impl Iterator<Item = (PartitionKey, Vec<i32>)> {
        self.history.last_candidates().filter(|(key, last)| {
            let is_back =
                |id, worst| self.history.condition(*key, id) <= worst && self.is_running(*key, id);
            // Without the ELR feature, the last member stays in the ISR, and comes before an ELR.
            let isr = &self.model.partitions[key].isr;
            let is_first = |id| isr.is_empty() || isr.contains(&id);
            last.iter().all(|&id| is_back(id, Condition::Suspect))
                || last.iter().any(|&id| is_first(id) && is_back(id, Condition::Sound))
        })
    }

    /// Fails as soon as the metadata rules out the election of a partition that is due. The quiet
    /// phase checks that the other elections take place.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (key, last) in self.due() {
            let state = &self.model.partitions[&key];
            let mut electable = state.candidates().chain(state.last_known_elr.iter().copied());
            if self.model.topics[&key.0].allows_unclean_election
                || electable.any(|id| self.model.is_active(id) && !self.model.is_offline(state, id))
            {
                continue;
            }
            let problem = match state.last_known_elr.first() {
                Some(id) => format!("waits for broker {id}"),
                None => "has lost its candidates".to_owned(),
            };
            let back: Vec<_> = last.iter().filter(|id| self.is_running(key, **id)).collect();
            return Err(format!(
                "{key:?} {problem}, although {back:?} of its last ISR and ELR {last:?} are back: \
                 {state:?}"
            ));
        }
        Ok(())
    }

    /// Whether a replica works, and the committed metadata shows that.
    fn is_running(&self, key: PartitionKey, id: i32) -> bool {
        let (broker, state) = (&self.brokers[broker_index(id)], &self.model.partitions[&key]);
        broker.is_active(self.model)
            && state.replicas.contains(&id)
            && broker.replicas.get(&key).is_some_and(|replica| {
                !replica.is_offline && state.directory(id).is_none_or(|it| it == replica.directory)
            })
    }
}
