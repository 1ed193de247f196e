//! Every controller's committed image equals the model, and the other controllers' images at the
//! same offset. A controller that does not lead has no uncommitted state.

use std::collections::BTreeMap;

use quorate_core::Offset;
use quorate_metadata::Metadata;
use quorate_wire::Uuid;

use crate::checkers::ensure;
use crate::controller::model::{Model, Partition};
use crate::controller::probe::Sample;

pub(crate) const NAME: &str = "metadata-images";

#[derive(Default)]
pub(crate) struct Images {
    /// The first image at each offset, and the node that had it.
    first: BTreeMap<Offset, (Metadata, usize)>,
}

impl Images {
    /// Whether no node has had an image at this offset yet.
    pub(crate) fn is_new(&self, end: Offset) -> bool {
        !self.first.contains_key(&end)
    }

    pub(crate) fn check(&mut self, node: usize, it: &Sample, model: &Model) -> Result<(), String> {
        let (first, other) =
            self.first.entry(it.end).or_insert_with(|| (it.committed.clone(), node));
        let result = match &it.error {
            Some(error) => Err(error.clone()),
            None => compare(&it.committed, model),
        };
        result
            .and_then(|()| match it.committed.difference(first) {
                Some(difference) => Err(format!("n{} differs: {difference}", *other + 1)),
                None => Ok(()),
            })
            .map_err(|error| format!("the image of n{} at offset {}: {error}", node + 1, it.end))
    }
}

fn compare(image: &Metadata, model: &Model) -> Result<(), String> {
    equal(
        image
            .brokers()
            .map(|it| (it.id(), it.epoch(), it.is_fenced(), it.in_controlled_shutdown())),
        model.brokers.iter().map(|(id, it)| (*id, it.epoch, it.is_fenced, it.is_shutting_down)),
    )?;
    equal(
        image.topics(None).map(|topic| (topic.id(), topic.name())),
        model.topics.iter().map(|(id, topic)| (*id, &*topic.name)),
    )?;
    equal(
        image.partitions(None).map(|it| {
            let lists = [
                it.replicas(),
                it.isr(),
                it.elr(),
                it.last_known_elr(),
                it.adding_replicas(),
                it.removing_replicas(),
            ];
            let numbers = [it.leader(), it.leader_epoch(), it.partition_epoch()];
            ((it.id().topic, it.id().index), lists, numbers, it.leader_recovery_state() == 1)
        }),
        model.partitions.iter().map(|(key, it)| {
            let Partition { replicas, isr, elr, last_known_elr, adding, removing, .. } = &**it;
            let lists = [replicas, isr, elr, last_known_elr, adding, removing].map(Vec::as_slice);
            (*key, lists, [it.leader, it.leader_epoch, it.epoch], it.is_recovering)
        }),
    )?;
    equal(
        image.brokers().map(|it| it.directories()),
        model.brokers.values().map(|it| &*it.directories),
    )?;
    equal(
        image.partitions(None).flat_map(|it| it.directories()).filter(|id| *id != Uuid::ZERO),
        model.partitions.values().flat_map(|it| it.directories.iter().copied()),
    )?;
    let (found, expected) = (image.next_producer_id(), model.next_producer_id);
    ensure(found == expected, || format!("the next producer id is {found}, expected {expected}"))
}

fn equal<T: PartialEq + std::fmt::Debug>(
    mut image: impl Iterator<Item = T>,
    mut model: impl Iterator<Item = T>,
) -> Result<(), String> {
    loop {
        match (image.next(), model.next()) {
            (None, None) => return Ok(()),
            (found, expected) => {
                ensure(found == expected, || format!("found {found:?}, expected {expected:?}"))?;
            }
        }
    }
}
