//! Empties a controller between sequences, which is much faster than starting another JVM.

use anyhow::{Result, ensure};
use quorate_testkit::{TIMEOUT, wait_for};
use quorate_wire::message::ApiKey::*;
use serde_json::{Value, json};

use super::View;
use super::call::{Call, Client};
use super::controller::Controller;
use super::generate::{BROKERS, controller_registration, feature_update, registration};

/// The first `metadata.version` at which controllers register.
const CONTROLLER_REGISTRATION: i64 = 15;

/// Removes everything that a sequence can create, and sets `metadata.version`.
pub(super) fn reset(controller: &mut Controller, level: i64) -> Result<()> {
    wait_for("an active controller", TIMEOUT, || Ok(controller.is_active()?.then_some(())))?;
    controller.catch_up()?;
    if !controller.state.get("controller 2").is_null() {
        controller.require(&controller_registration())?;
    }
    // Removing a broker's configs registers it again.
    for kind in ["topic", "broker", "feature", "config", "broker", "acl", "quota", "scram", "token"]
    {
        let first = |controller: &Controller| {
            controller
                .state
                .all(kind)
                .into_iter()
                .find(|it| it["name"] != "metadata.version")
                .cloned()
        };
        while let Some(record) = first(controller) {
            let broker = record["resourceName"].text().parse().ok();
            if let Some(id) = broker.filter(|id| kind == "config" && BROKERS.contains(id)) {
                controller.require(&registration(id))?;
            }
            controller.require(&removal(kind, &record))?;
            let is_removed = first(controller).as_ref() != Some(&record);
            ensure!(is_removed, "{} did not remove {record}", controller.name);
        }
    }
    if controller.state.get("feature metadata.version")["featureLevel"] != level {
        controller.require(&feature_update("metadata.version", level))?;
    }
    // Most levels cannot unregister a controller, so all sequences start with both registrations.
    if level >= CONTROLLER_REGISTRATION && controller.state.get("controller 2").is_null() {
        controller.require(&controller_registration())?;
        wait_for("the controller to register itself", TIMEOUT, || {
            controller.catch_up()?;
            Ok(controller.state.get("controller 1").is_object().then_some(()))
        })?;
    }
    controller.symbols.clear();
    Ok(())
}

fn removal(kind: &str, it: &Value) -> Call {
    let (api, body) = match kind {
        "topic" => {
            let topic = json!({"name": null, "topicId": it["topicId"]});
            (DeleteTopics, json!({"topics": [topic], "timeoutMs": 60_000}))
        }
        "broker" => (UnregisterBroker, json!({"brokerId": it["brokerId"]})),
        "feature" => return feature_update(it["name"].text(), 0),
        "config" => {
            let (kind, name) = (&it["resourceType"], &it["resourceName"]);
            let resource = json!({"resourceType": kind, "resourceName": name, "configs": []});
            (AlterConfigs, json!({"resources": [resource], "validateOnly": false}))
        }
        "acl" => {
            let any = json!({
                "resourceTypeFilter": 1, "resourceNameFilter": null, "patternTypeFilter": 1,
                "principalFilter": null, "hostFilter": null, "operation": 1, "permissionType": 1,
            });
            (DeleteAcls, json!({"filters": [any]}))
        }
        "quota" => {
            let operation = json!({"key": it["key"], "value": 0, "remove": true});
            let entry = json!({"entity": it["entity"], "ops": [operation]});
            (AlterClientQuotas, json!({"entries": [entry], "validateOnly": false}))
        }
        "scram" => {
            let deletion = json!({"name": it["name"], "mechanism": it["mechanism"]});
            (AlterUserScramCredentials, json!({"deletions": [deletion], "upsertions": []}))
        }
        _ => {
            let hmac = it["tokenId"].text().replace("token", "hmac");
            (ExpireDelegationToken, json!({"hmac": hmac, "expiryTimePeriodMs": -1}))
        }
    };
    let client = it["owner"].text().strip_prefix("User:").map(Client::new);
    Call { client, ..Call::new(api, body) }
}
