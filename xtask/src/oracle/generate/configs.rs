//! Requests that change and describe configs.

use std::sync::LazyLock;

use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::Generator;
use crate::oracle::View;
use crate::oracle::state::State;

/// The resource type, name, value type and default of each config, as listed by Kafka's jars.
static CATALOG: LazyLock<Vec<Vec<&str>>> = LazyLock::new(|| {
    let file = crate::step::root().join("crates/quorate-controller/src/settings/catalog.tsv");
    let text = std::fs::read_to_string(file).expect("the checkout has the config catalog").leak();
    text.lines().map(|line| line.split('\t').collect()).collect()
});

/// Java applies broker configs to itself, so these name no listener, class, file or host.
const BROKER_CONFIGS: &[(&str, &str)] = &[
    ("min.insync.replicas", "1|2|3"),
    ("min.insync.replicas", "1|2|3"),
    ("unclean.leader.election.enable", "true|false"),
    ("log.retention.ms", "-1|3600000"),
    ("log.cleanup.policy", "compact|delete|compact,delete"),
    ("log.segment.bytes", "2000000"),
    ("message.max.bytes", "1000|2000000"),
    ("compression.type", "zstd|producer"),
    ("log.cleaner.threads", "1|2"),
    ("leader.replication.throttled.rate", "1000"),
    ("unknown.key", "x|"),
];

impl Generator {
    pub(super) fn config_request(&self, api: ApiKey, state: &State) -> Option<Value> {
        let resources = || self.some(|| self.resource(api, state));
        Some(match api {
            AlterConfigs | IncrementalAlterConfigs => {
                json!({"resources": resources(), "validateOnly": self.chance(10)})
            }
            DescribeConfigs => json!({
                "resources": resources(), "includeSynonyms": self.chance(50),
                "includeDocumentation": self.chance(10),
            }),
            _ => return None,
        })
    }

    fn resource(&self, api: ApiKey, state: &State) -> Value {
        let kind =
            self.mostly(self.pick(&[2, 2, 2, 2, 4, 4, 16, 32, 32]), json!([0, 3, 8, 8])).int();
        let name = match kind {
            2 => self.topic(state).into(),
            4 => self.mostly(self.word("||1|11"), json!(["99", "-1", "x"])),
            8 => self.word("1|1|2|x|").into(),
            _ => self.mostly(self.word("g0|g1"), json!(["", "a b"])),
        };
        if api == DescribeConfigs {
            let keys = self.chance(80).then(|| self.some(|| self.config(kind)["name"].take()));
            return json!({"resourceType": kind, "resourceName": name, "configurationKeys": keys});
        }
        let configs = self.some(|| {
            let mut config = self.config(kind);
            if api == IncrementalAlterConfigs {
                let is_list = ["policy", "replicas", "metrics", "match", "tags"]
                    .iter()
                    .any(|it| config["name"].text().ends_with(it));
                // Java resigns on an unknown operation, or a list operation without a value.
                let edits_list =
                    config["value"].is_string() && self.chance(if is_list { 40 } else { 4 });
                let operation = self.pick(if edits_list { &[2, 2, 3, 3] } else { &[0, 0, 0, 1] });
                let set = self.existing(state, &format!("config {kind} {} ", name.text()));
                if let Some(set) = set.filter(|_| operation == 1 && self.chance(60)) {
                    config["name"] = set["name"].clone();
                }
                config["configOperation"] = operation.into();
            }
            config
        });
        json!({"resourceType": kind, "resourceName": name, "configs": configs})
    }

    pub(super) fn config(&self, kind: i64) -> Value {
        let (name, values) = match kind {
            2 if self.chance(25) => self.pick(&BROKER_CONFIGS[..3]),
            2 if self.chance(10) => ("cleanup.policy", values("cleanup.policy", "LIST")),
            2 | 16 | 32 if self.chance(96) => {
                let kind = kind.to_string();
                let row = self.pick(&CATALOG.iter().filter(|it| it[0] == kind).collect::<Vec<_>>());
                match self.below(10) {
                    0 => (row[1], "| |x|1.5| 7 |+7|1e3|0x10|,|9223372036854775808"),
                    1..4 => (row[1], row[3]),
                    _ => (row[1], values(row[1], row[2])),
                }
            }
            4 => self.pick(BROKER_CONFIGS),
            _ => (self.word("unknown.key|"), "INFO|x"),
        };
        json!({"name": name, "value": self.chance(97).then(|| self.word(values))})
    }
}

fn values(name: &str, kind: &str) -> &'static str {
    match (name, kind) {
        ("cleanup.policy", _) => "compact|delete|compact,delete|delete, compact|delete,delete||x",
        ("compression.type", _) => "gzip|zstd|uncompressed|none|LZ4",
        ("message.timestamp.type", _) => "LogAppendTime|createtime",
        ("share.auto.offset.reset", _) => {
            "earliest|none|by_duration:PT1H|by_duration:-PT1H|by_duration"
        }
        ("share.isolation.level", _) => "read_committed|READ_COMMITTED",
        ("match", _) => {
            "client_id=a.*|client_id=(|x=y|client_id|client_id=a,client_software_name=b"
        }
        (_, "LIST") => "*|0:11|0:11,1:12|0:11,0:11|a,b|a,,b|*,0:11|",
        (_, "BOOLEAN") => "true|true|false|TRUE| false |1",
        (_, "DOUBLE") => "0|0.25|1|1.01|-0.1|1e-5|.5f",
        (_, "STRING") => "sticky|dlq.a|__a|a b|",
        _ => "-3|-2|-1|0|1|2|9|100|5000|15000|50000|60000|2000000|2147483647|2147483648",
    }
}
