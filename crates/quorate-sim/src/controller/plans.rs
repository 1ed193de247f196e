//! An operator who stores and controls plans of moves, and the model of the stored plan.

use std::collections::BTreeMap;

use quorate_wire::message::IncrementalAlterableConfig;

use super::admin::alter_config;
use super::model::{BROKER_RESOURCE, Model, PartitionKey, TOPIC_RESOURCE};
use super::rpc::{Body, Request};
use crate::random::Random;

/// A long plan continues in further configs with this prefix. [`PLAN`] is the first.
pub(super) const PLAN_PREFIX: &str = "quorate.moves.plan.";
pub(super) const PLAN: &str = "quorate.moves.plan.000";
pub(super) const STATE: &str = "quorate.moves.state";
pub(super) const RATE: &str = "follower.replication.throttled.rate";
pub(super) const THROTTLED: &str = "follower.replication.throttled.replicas";
pub(super) const RUNNING: &str = "running:9000000000000000";

/// The old and the new replicas of each partition.
pub(super) type Moves = BTreeMap<PartitionKey, [Vec<i32>; 2]>;

/// Whether a config belongs to a stored plan.
pub(super) fn is_config(name: &str) -> bool {
    name.starts_with(PLAN_PREFIX) || [RATE, STATE].contains(&name)
}

/// Reads a plan without the controller's code.
pub(super) fn parse(configs: &BTreeMap<String, String>) -> Moves {
    let chunks = configs.iter().filter(|(name, _)| name.starts_with(PLAN_PREFIX));
    let words = chunks.flat_map(|(_, text)| text.split(' '));
    let moves = words.filter_map(|word| word.strip_prefix("move=")).map(|text| {
        let fields: Vec<_> = text.split(':').collect();
        let number = |text: &str| text.parse::<i32>().expect("a number");
        let lists = [2, 3].map(|at| fields[at].split(',').map(number).collect());
        ((fields[0].parse().expect("a topic id"), number(fields[1])), lists)
    });
    moves.collect()
}

pub(super) fn set_state(state: &str, random: &mut Random) -> Request {
    alter_config((BROKER_RESOURCE, ""), STATE, Some(state), random)
}

/// Stores a plan, or interferes with the stored one.
pub(super) fn request(model: &Model, random: &mut Random) -> Request {
    if model.plan_configs.is_empty() || random.percent(5) {
        return store(model, random);
    }
    let throttled = model.topics.values().find(|topic| topic.throttled.is_some());
    match (random.below(10), throttled) {
        (0..3, Some(topic)) => alter_config((TOPIC_RESOURCE, &topic.name), THROTTLED, None, random),
        (3, _) => alter_config((BROKER_RESOURCE, ""), random.pick(&[PLAN, RATE]), None, random),
        (4 | 5, _) => set_state("cancelled", random),
        (6, _) => set_state("paused", random),
        _ => set_state(RUNNING, random),
    }
}

/// Random targets reach more states than a planner's would.
fn store(model: &Model, random: &mut Random) -> Request {
    let mut text = format!("version=1 id={:x} kind=random rates=4096: ", random.number());
    let join = |ids: &[i32]| Vec::from_iter(ids.iter().map(i32::to_string)).join(",");
    for ((topic, index), state) in model.partitions.iter().take(random.pick(&[2, 8, 30])) {
        let count = random
            .pick(&[state.replicas.len(), state.replicas.len(), 2, 3])
            .min(model.brokers.len());
        let to = Vec::from_iter(
            model.brokers.keys().copied().cycle().skip(random.index(60)).take(count),
        );
        text += &format!("move={topic}:{index}:{}:{}:0: ", join(&state.replicas), join(&to));
    }
    text += &format!("crc={}", crc32c::crc32c(text.as_bytes()));
    let mut request = alter_config((BROKER_RESOURCE, ""), PLAN, Some(&text), random);
    if let Body::AlterConfigs(body) = &mut request.body {
        body.resources[0].configs.extend([(RATE, "4096"), (STATE, RUNNING)].map(
            |(name, value)| IncrementalAlterableConfig {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            },
        ));
    }
    request
}
