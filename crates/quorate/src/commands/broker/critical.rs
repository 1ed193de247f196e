//! Counts the critical partitions again, with the minimum ISR that only the brokers' files have.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin::Admin;
use quorate_maintenance::electing::name;
use quorate_maintenance::min_isr::{Files, MinIsrs};
use quorate_maintenance::outlook::Outlook;
use quorate_maintenance::stopping::needed_brokers;
use quorate_offline::replay::quorum::Mirror;
use quorate_wire::message::{DescribeBrokersResponse, PartitionCount};

use crate::client::Brokers;
use crate::failure::Failure;
use crate::progress::printer;

const MAX_EXAMPLES: usize = 3;

/// Corrects the leader's counts, if it has guessed a minimum and the brokers are given. Returns a
/// warning if they cannot be read.
pub(super) fn recount(
    admin: &Admin,
    brokers: &Brokers,
    timeout: Duration,
    view: &mut DescribeBrokersResponse,
) -> Option<String> {
    let has_guessed = view.health.as_ref().is_some_and(|health| health.unknown_min_isr > 0);
    if !has_guessed || !brokers.are_given() {
        return None;
    }
    let metadata = match Mirror::default().read(admin, timeout, &printer()) {
        Ok(metadata) => metadata,
        Err(error) => {
            let failure = Failure::from(error);
            let reason = failure.message.lines().next().unwrap_or_default();
            return Some(format!(
                "the critical partitions rely on a guessed minimum ISR: {reason}"
            ));
        }
    };
    let reading = brokers.read_min_isr(&metadata);
    let minimums = MinIsrs::new(&metadata, Files::of_view(reading.value, Some(view)));
    let outlook = Outlook::of_view(&metadata, Some(view));
    let mut counts = BTreeMap::<i32, PartitionCount>::new();
    for partition in metadata.partitions(None) {
        for id in needed_brokers(&metadata, &outlook, &minimums, partition) {
            let own = counts.entry(id).or_default();
            own.count = own.count.saturating_add(1);
            if own.examples.len() < MAX_EXAMPLES {
                let (topic, index) = name(&metadata, partition.id());
                own.examples.push(format!("{topic}-{index}"));
            }
        }
    }
    for broker in &mut view.brokers {
        broker.critical = Some(counts.remove(&broker.broker_id).unwrap_or_default());
    }
    reading.warning
}
