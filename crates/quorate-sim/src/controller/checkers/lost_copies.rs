//! A replica whose copy is known to be gone is not elected while another copy may return, unless
//! the topic or an operator allows an unclean election.

use crate::controller::broker::{Broker, broker_index};
use crate::controller::model::{Partition, PartitionKey};

pub(crate) const NAME: &str = "lost-copies";

/// Checks the election of a replica whose copy is gone.
pub(crate) fn check(
    key: PartitionKey,
    old: &Partition,
    new: &Partition,
    brokers: &[Broker],
) -> Result<(), String> {
    let has_messages = |id: &i32| {
        brokers[broker_index(*id)].replicas.get(&key).is_some_and(|it| !it.log.is_empty())
    };
    match new.replicas_without(&[new.leader]).into_iter().find(has_messages) {
        Some(other) => Err(format!(
            "broker {} is elected although its copy is gone and broker {other} has one: {key:?} \
             was {old:?}, is {new:?}",
            new.leader
        )),
        None => Ok(()),
    }
}
