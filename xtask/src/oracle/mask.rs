//! The ids, offsets and times that differ between any two controllers. An id is replaced by a
//! symbol for the thing that it identifies, so a wrong id is still a difference.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use quorate_wire::Uuid;
use serde_json::Value;

use super::View;

const HOUR_MS: i64 = 3_600_000;

/// Returns a fixed UUID. Those below 100 are reserved.
pub(super) fn uuid(number: i64) -> String {
    Uuid(i128::from(number).to_be_bytes()).to_string()
}

/// One controller's values of the symbols.
#[derive(Default)]
pub(super) struct Symbols {
    values: BTreeMap<String, Value>,
    /// The symbols of random ids.
    names: BTreeMap<String, String>,
    /// Addresses and paths, which are replaced inside of strings.
    pub fragments: Vec<(String, &'static str)>,
    tokens: usize,
    directories: i64,
}

impl Symbols {
    pub(super) fn define(&mut self, symbol: &str, value: Value) {
        if let Some(id) = value.as_str() {
            self.names.insert(id.to_owned(), symbol.to_owned());
        }
        self.values.insert(symbol.to_owned(), value);
    }

    /// Forgets the ids of the last sequence.
    pub(super) fn clear(&mut self) {
        self.values.retain(|symbol, _| !symbol.contains(':'));
        self.names.retain(|_, symbol| !symbol.contains(':'));
        self.tokens = 0;
        // Java can keep a deleted partition in its index of directories, so none is used again.
        for (broker, index) in (11..=16).flat_map(|broker| [0, 1, 2].map(|it| (broker, it))) {
            self.directories += 1;
            self.define(&format!("@dir:{broker}.{index}"), uuid(1000 + self.directories).into());
        }
    }

    /// Defines symbols for the ids that a record or response introduces.
    pub(super) fn learn(&mut self, kind: &str, it: &Value) {
        let (symbol, field) = match kind {
            "Topic" => (format!("@topic:{}", it["name"].text()), "topicId"),
            "RegisterBroker" => (format!("@epoch:{}", it["brokerId"]), "brokerEpoch"),
            "AccessControlEntry" => {
                let fields = it.as_object().into_iter().flatten().filter(|(key, _)| *key != "id");
                (format!("@acl:{}", Value::from_iter(fields.map(|(_, it)| it.clone()))), "id")
            }
            "CreateDelegationToken" if it["errorCode"] == 0 => {
                self.tokens += 1;
                self.define(&format!("@hmac:{}", self.tokens), it["hmac"].clone());
                (format!("@token:{}", self.tokens), "tokenId")
            }
            _ => return,
        };
        self.define(&symbol, it[field].clone());
    }

    /// Replaces the symbols in a request. An undefined symbol becomes an unknown id.
    pub(super) fn resolve(&self, value: &mut Value) {
        match value {
            Value::Array(elements) => elements.iter_mut().for_each(|it| self.resolve(it)),
            Value::Object(members) => members.values_mut().for_each(|it| self.resolve(it)),
            Value::String(symbol) if symbol.starts_with('@') => {
                *value = match (self.values.get(symbol), symbol.split(':').next()) {
                    (Some(value), _) => value.clone(),
                    (_, Some("@topic" | "@directory")) => uuid(999).into(),
                    (_, Some("@dir")) => {
                        uuid(900 + i64::from(symbol.bytes().last().unwrap_or(0))).into()
                    }
                    (_, Some("@hmac")) => "AAAA".into(),
                    _ => 0.into(),
                };
            }
            _ => {}
        }
    }

    /// Masks a response or record. `key` is the name of the member that holds `value`.
    pub(super) fn mask(&self, key: &str, value: &mut Value) {
        match value {
            Value::Array(elements) => elements.iter_mut().for_each(|it| self.mask(key, it)),
            Value::Object(members) => {
                let has_raft_epoch = !members.contains_key("isr");
                for (key, member) in members {
                    let is_raft_epoch = has_raft_epoch && key == "leaderEpoch";
                    self.mask(if is_raft_epoch { "raftEpoch" } else { key }, member);
                }
            }
            Value::String(text) => {
                if let Some(symbol) = self.names.get(text) {
                    text.clone_from(symbol);
                } else if key == "topicId" && !text.starts_with("AAAAAAAA") {
                    // A request that only validates returns an id, but writes no record.
                    "@unused".clone_into(text);
                } else if matches!(key, "value" | "errorMessage") {
                    for (fragment, symbol) in &self.fragments {
                        *text = text.replace(fragment, symbol);
                    }
                }
            }
            Value::Number(_) if value.int() > 0 => {
                if let Some(symbol) = self.mask_number(key, value.int()) {
                    *value = symbol.into();
                }
            }
            _ => {}
        }
    }

    fn mask_number(&self, key: &str, number: i64) -> Option<String> {
        let symbol = |prefix: &str| {
            let mut all = self.values.iter();
            Some(all.find(|(name, it)| name.starts_with(prefix) && **it == number)?.0.clone())
        };
        match key {
            "brokerEpoch" => symbol("@epoch"),
            "raftEpoch" => symbol("@raftEpoch"),
            "port" => symbol("@port"),
            "highWatermark" | "logEndOffset" | "finalizedFeaturesEpoch" => Some("@offset".into()),
            _ if key.contains("Timestamp") => {
                let now = i64::try_from(UNIX_EPOCH.elapsed().ok()?.as_millis()).ok()?;
                Some(format!("@now{:+}h", (number - now + HOUR_MS / 2).div_euclid(HOUR_MS)))
            }
            _ => None,
        }
    }
}
