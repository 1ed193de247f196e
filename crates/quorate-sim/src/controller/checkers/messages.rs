//! The leader of a partition holds every acknowledged message, and so does every replica that a
//! clean election could choose (KIP-966).

use std::collections::BTreeMap;

use crate::controller::broker::{Broker, broker_index};
use crate::controller::history::{Condition, History};
use crate::controller::model::{Model, NO_LEADER, Partition, PartitionKey};
use crate::controller::replica::Message;

pub(crate) const NAME: &str = "acknowledged-messages";

#[derive(Default)]
pub(crate) struct Messages {
    partitions: BTreeMap<PartitionKey, Acknowledged>,
}

#[derive(Default)]
struct Acknowledged {
    messages: Vec<Message>,
    /// The leader epoch of the last unclean election. Earlier leaders no longer count.
    first_epoch: i32,
}

impl Messages {
    pub(crate) fn on_acknowledged(&mut self, key: PartitionKey, new: &[Message]) {
        let Acknowledged { messages, first_epoch } = self.partitions.entry(key).or_default();
        messages.extend(new.iter().filter(|message| message.leader_epoch >= *first_epoch));
    }

    /// Gives up the earlier messages, because the operator accepts that or no copy is left. Returns
    /// them.
    pub(crate) fn on_unclean_election(
        &mut self,
        key: PartitionKey,
        state: &Partition,
    ) -> Vec<Message> {
        let next = Acknowledged { messages: Vec::new(), first_epoch: state.leader_epoch };
        self.partitions.insert(key, next).unwrap_or_default().messages
    }

    pub(crate) fn check(
        &self,
        key: PartitionKey,
        model: &Model,
        history: &History,
        brokers: &[Broker],
    ) -> Result<(), String> {
        let Some((state, acknowledged)) = model.partitions.get(&key).zip(self.partitions.get(&key))
        else {
            return Ok(());
        };
        // Without the ELR feature, the last member stays in the ISR even if its copy is gone.
        let is_placeholder = |id| {
            (state.leader, &state.isr[..]) == (NO_LEADER, &[id])
                && history.condition(key, id) == Condition::Gone
        };
        for id in state.candidates().filter(|id| !is_placeholder(*id)) {
            let replica = brokers[broker_index(id)].replicas.get(&key);
            let is_missing = |message: &&Message| !replica.is_some_and(|it| it.holds(message));
            if let Some(message) = acknowledged.messages.iter().find(is_missing) {
                return Err(format!(
                    "broker {id} can lead {key:?} but lacks the acknowledged {message:?}: {state:?}"
                ));
            }
        }
        Ok(())
    }
}
