//! Requests for ACLs, quotas, SCRAM credentials and delegation tokens.

use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::Generator;
use crate::oracle::View;
use crate::oracle::state::State;

impl Generator {
    pub(super) fn security_request(&self, api: ApiKey, state: &State) -> Option<Value> {
        let user = || self.mostly(self.word("alice|bob|admin"), json!(["", "a=b,é"]));
        let mechanism = || self.mostly(self.pick(&[1, 2]), json!([0, 3]));
        // Whole hours, because times are compared to the hour.
        let period =
            || self.mostly(self.pick(&[-1, 0, 2, 48, 500]) * 3_600_000i64, json!([i64::MAX]));
        let hmac = || {
            let token = self.existing(state, "token").map_or("@token:1", |it| it["tokenId"].text());
            self.mostly(token.replace("token", "hmac"), json!(["", "@hmac:1"]))
        };
        let principal = || json!({"principalType": self.mostly("User", json!(["Group"])), "principalName": user()});
        Some(match api {
            CreateAcls => json!({"creations": self.some(|| self.odd_acl())}),
            DeleteAcls => json!({"filters": self.some(|| self.acl_filter(state))}),
            DescribeAcls => self.acl_filter(state),
            AlterClientQuotas => {
                json!({"entries": self.some(|| self.quota()), "validateOnly": self.chance(10)})
            }
            AlterUserScramCredentials => {
                let deletions = self.some(|| json!({"name": user(), "mechanism": mechanism()}));
                let upsertions = self.some(|| {
                    json!({
                        "name": user(), "mechanism": mechanism(), "salt": self.word("c2FsdA==|"),
                        "iterations": self.pick(&[4096, 4096, 8192, 16384, 4095, 16385, -1]),
                        "saltedPassword": self.word("AAAA|b3JhY2xl"),
                    })
                });
                json!({
                    "deletions": if self.chance(40) { deletions } else { json!([]) },
                    "upsertions": if self.chance(70) { upsertions } else { json!([]) },
                })
            }
            DescribeUserScramCredentials => json!({"users": self.some(|| json!({"name": user()}))}),
            CreateDelegationToken => json!({
                "ownerPrincipalType": "User", "ownerPrincipalName": self.chance(60).then(user),
                "renewers": self.some(principal), "maxLifetimeMs": period(),
            }),
            RenewDelegationToken => json!({"hmac": hmac(), "renewPeriodMs": period()}),
            ExpireDelegationToken => json!({"hmac": hmac(), "expiryTimePeriodMs": period()}),
            DescribeDelegationToken => json!({"owners": self.some(principal)}),
            SaslHandshake => json!({"mechanism": self.word("PLAIN|")}),
            SaslAuthenticate => json!({"authBytes": self.word("AAAA|")}),
            _ => return None,
        })
    }

    pub(super) fn first_acls(&self) -> Value {
        json!({"creations": Value::from_iter((0..16).map(|_| self.acl()))})
    }

    fn acl(&self) -> Value {
        let (kind, names) = self.pick(&[
            (2, "*|t0|t1|t|a"),
            (2, "*|t"),
            (4, "kafka-cluster"),
            (4, "kafka-cluster"),
            (3, "*|g0|g"),
            (7, "*|User:bob"),
        ]);
        let name = self.word(names);
        let is_prefix = self.chance(if ["t", "a", "g"].contains(&name) { 90 } else { 10 });
        json!({
            "resourceType": kind, "resourceName": name,
            "resourcePatternType": if is_prefix { 4 } else { 3 },
            "principal": self.word("User:alice|User:alice|User:bob|User:*"),
            "host": self.word("*|*|*|*|*|127.0.0.1|127.0.0.2|127.0.0.0/31|0:0:0:0:0:0:0:1|::1/128"),
            "operation": if self.chance(20) { 2 } else { 3 + self.below(13) },
            "permissionType": if self.chance(85) { 3 } else { 2 },
        })
    }

    fn odd_acl(&self) -> Value {
        let mut acl = self.acl();
        for (field, odd) in [
            ("resourceType", json!([0, 1, 4, 5, 6, 99])),
            ("resourceName", json!(["", "other"])),
            ("resourcePatternType", json!([0, 1, 2, 99])),
            ("principal", json!(["", "alice", "Group:a", ":"])),
            ("host", json!(["", "127.0.0.0/33", "127.0.0.1/8", "127.0.0.1/", "::1/129", "::1"])),
            ("operation", json!([0, 1, 99])),
            ("permissionType", json!([0, 1, 99])),
        ] {
            acl[field] = self.mostly(acl[field].take(), odd);
        }
        acl
    }

    fn acl_filter(&self, state: &State) -> Value {
        let acl = self.existing(state, "acl").cloned().unwrap_or_else(|| self.acl());
        let text = |field: &str| {
            self.mostly(json!(self.chance(60).then_some(&acl[field])), json!(["", "t0"]))
        };
        let code =
            |field: &str| self.mostly(self.pick(&[1, acl[field].int()]), json!([0, 2, 3, 99]));
        json!({
            "resourceTypeFilter": code("resourceType"), "resourceNameFilter": text("resourceName"),
            "patternTypeFilter": self.mostly(1 + self.below(4), json!([0, 99])),
            "principalFilter": text("principal"), "hostFilter": text("host"),
            "operation": code("operation"), "permissionType": code("permissionType"),
        })
    }

    fn quota(&self) -> Value {
        let kinds = match self.chance(85) {
            true => self.word("user|client-id|ip|user client-id|client-id user"),
            false => self.word("|other|user user|ip user|client-id ip|user other"),
        };
        let entity = kinds.split_whitespace().map(|kind| {
            let name = self.word(if kind == "ip" { "127.0.0.2|::1" } else { "alice|alice|a b|" });
            json!({"entityType": kind, "entityName": self.chance(75).then_some(name)})
        });
        let operations = self.some(|| {
            let key = match (kinds == "ip") == self.chance(92) {
                true => "connection_creation_rate",
                false => self.word("producer_byte_rate|consumer_byte_rate|request_percentage|controller_mutation_rate"),
            };
            // Valid rates are too high to throttle, which would depend on timing.
            let value = self.pick(&[1e6, 1e6, 2e7, 2e7, 1_000_000.5, 3e9, 1e19, 0.0, -1.0]);
            let key = self.mostly(key, json!(["", "other"]));
            json!({"key": key, "value": value, "remove": self.chance(25)})
        });
        json!({"entity": Value::from_iter(entity), "ops": operations})
    }
}
