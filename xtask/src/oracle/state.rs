//! The metadata that a sequence has created, replayed from masked records. The generator uses it to
//! make valid requests. It shares no code with the controller under test.

use std::collections::BTreeMap;

use serde_json::Value;

use super::View;

/// Returns the name of the entity that a record changes, starting with its kind.
pub(super) fn entity(record: &Value) -> String {
    let (kind, fields): (&str, &[&str]) = match record["type"].text() {
        "Topic" | "RemoveTopic" => ("topic", &["topicId"]),
        "Partition" | "PartitionChange" => ("partition", &["topicId", "partitionId"]),
        "RegisterBroker" | "UnregisterBroker" | "BrokerRegistrationChange" => {
            ("broker", &["brokerId"])
        }
        "RegisterController" | "UnregisterController" => ("controller", &["controllerId"]),
        "Config" => ("config", &["resourceType", "resourceName", "name"]),
        "ClientQuota" => ("quota", &["entity", "key"]),
        "FeatureLevel" => ("feature", &["name"]),
        "AccessControlEntry" | "RemoveAccessControlEntry" => ("acl", &["id"]),
        "UserScramCredential" | "RemoveUserScramCredential" => ("scram", &["name", "mechanism"]),
        "DelegationToken" | "RemoveDelegationToken" => ("token", &["tokenId"]),
        "ClearElr" => ("elr", &["topicName"]),
        other => (other, &[]),
    };
    fields.iter().fold(kind.to_owned(), |name, field| match &record[field] {
        Value::String(text) => format!("{name} {text}"),
        other => format!("{name} {other}"),
    })
}

/// The current record of each entity.
#[derive(Default)]
pub(super) struct State(BTreeMap<String, Value>);

impl State {
    /// Returns null for an unknown entity.
    pub(super) fn get(&self, entity: &str) -> &Value {
        self.0.get(entity).unwrap_or(&Value::Null)
    }

    pub(super) fn broker(&self, id: i64) -> &Value {
        self.get(&format!("broker {id}"))
    }

    /// Returns the entities whose name starts with `prefix`.
    pub(super) fn all(&self, prefix: &str) -> Vec<&Value> {
        let from = self.0.range(prefix.to_owned()..);
        from.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, it)| it).collect()
    }

    /// Describes the first entity that differs between Java's metadata and Quorate's.
    pub(super) fn difference(&self, quorate: &State) -> Option<String> {
        const NOT_METADATA: [&str; 4] = ["type", "version", "hasReported", "hasStopped"];
        let fields = |state: &State, name: &str| {
            let mut fields = state.get(name).as_object().cloned()?;
            fields.retain(|key, value| !NOT_METADATA.contains(&key.as_str()) && !value.is_null());
            if name == "controller 1" {
                // Each side registers itself, with a random id and its features in its own order.
                fields.remove("incarnationId");
                fields.get_mut("features")?.as_array_mut()?.sort_by_key(Value::to_string);
            }
            Some(fields)
        };
        let mut names = self.0.keys().chain(quorate.0.keys()).filter(|name| *name != "NoOp");
        let name = names.find(|name| fields(self, name) != fields(quorate, name))?;
        Some(format!(
            "  {name}\n    Java:    {}\n    Quorate: {}",
            self.get(name),
            quorate.get(name)
        ))
    }

    /// Notes the effects of a heartbeat for which there is no record. Call it before applying those
    /// that have one.
    pub(super) fn on_heartbeat(&mut self, id: i64, response: &Value) {
        self.0.entry(format!("broker {id}")).and_modify(|it| {
            it["hasReported"] = true.into();
            it["hasStopped"] =
                (it["hasStopped"] == true || response["shouldShutDown"] == true).into();
        });
    }

    pub(super) fn apply(&mut self, record: &Value) {
        let (name, kind) = (entity(record), record["type"].text());
        let is_removal = kind.starts_with("Remove")
            || kind.starts_with("Unregister")
            || record["remove"] == true
            || record["featureLevel"] == 0
            || record.get("value").is_some_and(Value::is_null);
        if kind == "RemoveTopic" {
            let configs = format!("config 2 {} ", self.get(&name)["name"].text());
            self.0.retain(|name, it| {
                it["topicId"] != record["topicId"] && !name.starts_with(&configs)
            });
        } else if kind == "ClearElr" {
            let topic = record["topicName"].text();
            let prefix = format!("partition @topic:{topic} ");
            let prefix = if topic.is_empty() { "partition" } else { &prefix };
            for (_, partition) in self.0.iter_mut().filter(|(name, _)| name.starts_with(prefix)) {
                partition["eligibleLeaderReplicas"] = Value::Null;
                partition["lastKnownElr"] = Value::Null;
            }
        } else if is_removal {
            self.0.remove(&name);
        } else if !kind.ends_with("Change") {
            let (old, mut new) = (self.get(&name), record.clone());
            if old["hasStopped"] == true && old["incarnationId"] == new["incarnationId"] {
                new["hasStopped"] = true.into();
            }
            self.0.insert(name, new);
        } else if let Some(current) = self.0.get_mut(&name) {
            for (key, value) in record.as_object().into_iter().flatten() {
                current[key] = match key.as_str() {
                    "fenced" | "inControlledShutdown" => (value == 1).into(),
                    _ => value.clone(),
                };
            }
            current.get_mut("hasReported").map(Value::take);
            for (field, epoch) in [("partitionId", "partitionEpoch"), ("leader", "leaderEpoch")] {
                if record.get(field).is_some() {
                    current[epoch] = (current[epoch].int() + 1).into();
                }
            }
        }
    }
}
