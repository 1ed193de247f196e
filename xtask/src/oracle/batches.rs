//! Compares the batch boundaries of large broker changes. A broker applies whole batches, so each
//! boundary that Java does not have shows it a state that Java never does.

use anyhow::{Result, bail, ensure};
use quorate_wire::message::ApiKey::{CreateTopics, UnregisterBroker};
use serde_json::json;

use super::call::Call;
use super::generate::{heartbeat, registration};
use super::pair::Pair;

const BROKERS: [i64; 4] = [11, 12, 13, 14];
/// One more than a step of Quorate, and the most that Java writes in one batch with a broker's record.
/// At exactly 10,000 records, it tries to append an empty second batch, and resigns.
const SIZES: [usize; 2] = [1001, 9998];

pub(super) fn check(pair: &mut Pair) -> Result<String> {
    let wanting = |id, field| {
        let mut call = heartbeat(id);
        call.body[field] = json!(true);
        call
    };
    for size in SIZES {
        prepare(pair, size)?;
        for (name, call) in [
            ("a fencing", wanting(11, "wantFence")),
            ("an unregistration", Call::new(UnregisterBroker, json!({"brokerId": 12}))),
            ("a controlled shutdown", wanting(13, "wantShutDown")),
            ("the fencing of the last replica", wanting(14, "wantFence")),
            ("an unfencing", heartbeat(14)),
        ] {
            let is_shutdown = call.body["wantShutDown"] == true;
            if let Some(failure) = pair.compare(&call.trimmed()?)?.failure {
                bail!("{name} with {size} partitions: {}", failure.details);
            }
            let (java, quorate) = (&pair.java.batch_sizes, &pair.quorate.batch_sizes);
            // The record that starts a shutdown can come alone. It changes no partition.
            let is_equal = java == quorate || (is_shutdown && *quorate == [1, size]);
            ensure!(
                *java == [size + 1] && is_equal,
                "{name} with {size} partitions: Java wrote batches of {java:?} records, Quorate of \
                 {quorate:?}"
            );
        }
    }
    Ok(format!("broker changes have Java's batches with {SIZES:?} partitions"))
}

fn prepare(pair: &mut Pair, size: usize) -> Result<()> {
    pair.reset()?;
    let assignments = Vec::from_iter((0..size).map(|index| {
        let mut replicas = BROKERS;
        replicas.rotate_left(index % BROKERS.len());
        json!({"partitionIndex": index, "brokerIds": replicas})
    }));
    let topic = json!({
        "name": "large", "numPartitions": -1, "replicationFactor": -1, "assignments": assignments,
        "configs": [],
    });
    let body = json!({"topics": [topic], "timeoutMs": 60_000, "validateOnly": false});
    for controller in [&mut pair.java, &mut pair.quorate] {
        for id in BROKERS {
            controller.require(&registration(id))?;
            controller.require(&heartbeat(id))?;
        }
        controller.require(&Call::new(CreateTopics, body.clone()))?;
    }
    Ok(())
}
