//! A topic's `min.insync.replicas` with surrounding spaces. Kafka 4.4.0 stores it, but resigns at
//! each later ISR change of the topic. The reference tells operators to set the value again without
//! spaces, and the oracle does the same after it has compared the request.

use anyhow::{Result, bail, ensure};
use quorate_wire::message::ApiKey::{CreateTopics, IncrementalAlterConfigs};
use serde_json::json;

use super::View;
use super::call::Call;
use super::generate::{BROKERS, heartbeat, registration};
use super::pair::Pair;

const MIN_ISR: &str = "min.insync.replicas";

/// Sets each padded value again without its spaces, on both controllers.
pub(super) fn remove(pair: &mut Pair) -> Result<()> {
    let mut corrections = Vec::new();
    for config in pair.java.state.all("config 2 ") {
        let value = config["value"].text();
        if config["name"] == MIN_ISR && value != value.trim() {
            corrections.push(set_min_isr(config["resourceName"].text(), value.trim()));
        }
    }
    for correction in corrections {
        pair.java.require(&correction)?;
        pair.quorate.require(&correction)?;
    }
    Ok(())
}

/// Compares a creation and a change with a padded value, and then an ISR change. Seeded requests
/// rarely do that.
pub(super) fn check(pair: &mut Pair) -> Result<()> {
    pair.reset()?;
    for controller in [&mut pair.java, &mut pair.quorate] {
        for id in BROKERS {
            controller.require(&registration(id))?;
            controller.require(&heartbeat(id))?;
        }
    }
    let topic = json!({
        "name": "padded", "numPartitions": -1, "replicationFactor": -1,
        "assignments": [{"partitionIndex": 0, "brokerIds": BROKERS}],
        "configs": [{"name": MIN_ISR, "value": " 1 "}],
    });
    let body = json!({"topics": [topic], "timeoutMs": 60_000, "validateOnly": false});
    let mut fencing = heartbeat(BROKERS[0]);
    fencing.body["wantFence"] = true.into();
    for call in [Call::new(CreateTopics, body), set_min_isr("padded", " 2 "), fencing] {
        let call = call.trimmed()?;
        let verdict = pair.compare(&call)?;
        if let Some(failure) = verdict.failure {
            bail!("{call}: {}", failure.details);
        }
        ensure!(verdict.codes == [0], "{call} got the error codes {:?}", verdict.codes);
    }
    Ok(())
}

fn set_min_isr(topic: &str, value: &str) -> Call {
    let config = json!({"name": MIN_ISR, "configOperation": 0, "value": value});
    let resource = json!({"resourceType": 2, "resourceName": topic, "configs": [config]});
    Call::new(IncrementalAlterConfigs, json!({"resources": [resource], "validateOnly": false}))
}
