//! Automatic replica placement is random, so it is checked by its properties: rack spread on both
//! controllers, and balance on Quorate. Java's balance varies too much for a bound.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use quorate_wire::message::ApiKey::{CreatePartitions, CreateTopics};
use serde_json::json;

use super::View;
use super::call::Call;
use super::controller::Controller;
use super::generate::{heartbeat, registration};
use super::pair::Pair;

/// The rack of each broker. `-` is a broker without a rack.
const LAYOUTS: [&str; 5] = ["-----", "abc", "aabbcc", "aaabbb", "aaabbc"];
const FIRST_BROKER: i64 = 11;
const PARTITIONS: usize = 360;

pub(super) fn check(pair: &mut Pair) -> Result<String> {
    for layout in LAYOUTS {
        pair.reset()?;
        for controller in [&mut pair.java, &mut pair.quorate] {
            for (id, rack) in (FIRST_BROKER..).zip(layout.chars()) {
                let mut call = registration(id);
                call.body["rack"] = json!((rack != '-').then_some(rack));
                controller.require(&call)?;
                controller.require(&heartbeat(id))?;
            }
            for factor in 1..=3 {
                check_topic(controller, layout, factor).with_context(|| {
                    format!("{} placed {factor} replicas on the racks {layout}", controller.name)
                })?;
            }
        }
    }
    Ok(format!("placement is balanced on {} rack layouts", LAYOUTS.len()))
}

fn check_topic(controller: &mut Controller, layout: &str, factor: usize) -> Result<()> {
    let name = format!("placed{factor}");
    let create = json!({
        "name": name, "numPartitions": PARTITIONS / 2, "replicationFactor": factor,
        "assignments": [], "configs": [],
    });
    let grow = json!({"name": name, "count": PARTITIONS, "assignments": null});
    for (api, topic) in [(CreateTopics, create), (CreatePartitions, grow)] {
        let body = json!({"topics": [topic], "timeoutMs": 60_000, "validateOnly": false});
        controller.require(&Call::new(api, body))?;
    }
    let partitions = controller.state.all(&format!("partition @topic:{name} "));
    ensure!(partitions.len() == PARTITIONS, "{} partitions exist", partitions.len());
    let racks = layout.as_bytes();
    let (mut leaders, mut replicas) = (vec![0; racks.len()], vec![0; racks.len()]);
    for it in partitions {
        let brokers =
            it["replicas"].list().iter().map(|id| usize::try_from(id.int() - FIRST_BROKER));
        let brokers = brokers.collect::<Result<Vec<_>, _>>()?;
        ensure!(BTreeSet::from_iter(&brokers).len() == factor, "wrong replica count: {it}");
        ensure!(it["isr"] == it["replicas"] && it["leader"] == it["isr"][0], "wrong ISR: {it}");
        let spread = BTreeSet::from_iter(brokers.iter().map(|&broker| racks[broker])).len();
        ensure!(spread == factor.min(BTreeSet::from_iter(racks).len()), "too few racks: {it}");
        leaders[brokers[0]] += 1;
        brokers.iter().for_each(|&broker| replicas[broker] += 1);
    }
    if controller.name.contains("Java") {
        return Ok(());
    }
    // Each of the two requests can leave a remainder.
    let fair = PARTITIONS / racks.len();
    ensure!(leaders.iter().all(|&it| fair.abs_diff(it) <= 2), "unbalanced leaders: {leaders:?}");
    // Brokers in racks of the same size have a similar load.
    let size = |broker: usize| racks.iter().filter(|rack| **rack == racks[broker]).count();
    for (broker, count) in replicas.iter().enumerate() {
        let mut peers = (0..racks.len()).filter(|&peer| size(peer) == size(broker));
        ensure!(
            peers.all(|peer| replicas[peer] * 2 < count * 3),
            "unbalanced replicas: {replicas:?}"
        );
    }
    Ok(())
}
