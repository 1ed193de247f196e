//! Finds the differences between two outcomes, and looks each up among the deliberate ones.

use std::collections::BTreeSet;

use quorate_wire::message::ApiKey;
use serde_json::{Value, json};

use super::View;
use super::call::Call;
use super::deliberate::{self, Case, RESULT_ORDER};
use super::state::{State, entity};

/// The fields by which clients match results with the entries of their request.
const IDENTITY: [&str; 12] = [
    "name",
    "topic",
    "topicId",
    "resourceType",
    "resourceName",
    "partitionIndex",
    "partitionId",
    "user",
    "entity",
    "feature",
    "apiKey",
    "brokerId",
];

/// The masked effects of one request on one controller.
#[derive(Clone, PartialEq)]
pub(super) struct Outcome {
    pub response: Value,
    /// The distinct error codes in the response.
    pub codes: Vec<i64>,
    pub records: Vec<Value>,
    pub is_active: bool,
}

#[derive(Default)]
pub(super) struct Verdict {
    /// Java's error codes and records, for the statistics.
    pub codes: Vec<i64>,
    pub records: Vec<String>,
    pub deliberate: BTreeSet<&'static str>,
    pub failure: Option<Failure>,
    /// The controllers no longer have the same metadata.
    pub has_diverged: bool,
}

pub(super) struct Failure {
    /// Equal for failures that probably have the same cause.
    pub kind: String,
    pub details: String,
}

/// A field with different values.
pub(super) struct Difference<'a> {
    /// The member names that lead to the field: `response` or `records` and the entity come first.
    pub path: Vec<&'a str>,
    pub java: &'a Value,
    pub quorate: &'a Value,
    /// The objects that hold the field in Java and in Quorate.
    pub parents: [&'a Value; 2],
}

/// `state` is the metadata before the request.
pub(super) fn judge(call: &Call, state: &State, java: &Outcome, quorate: &Outcome) -> Verdict {
    let records = java.records.iter().map(|it| format!("{} v{}", it["type"].text(), it["version"]));
    let mut verdict = Verdict {
        codes: java.codes.clone(),
        records: records.collect(),
        has_diverged: !java.is_active,
        ..Verdict::default()
    };
    if java == quorate {
        return verdict;
    }
    let trees = [java, quorate].map(|outcome| normalize(call.api, outcome));
    let mut differences = Vec::new();
    diff(&mut Vec::new(), trees.each_ref(), trees.each_ref(), &mut differences);
    if differences.is_empty() {
        verdict.deliberate.insert(RESULT_ORDER);
    }
    differences.retain(|at| {
        let rule = deliberate::find(&Case { call, state, java, quorate, at });
        verdict.has_diverged |= at.path[0] != "response" && rule.is_none_or(|it| it.diverges);
        verdict.deliberate.extend(rule.map(|rule| rule.text));
        rule.is_none()
    });
    verdict.failure = differences.first().map(|first| {
        let lines: Vec<_> = differences.iter().take(3).map(|it| describe(it, state)).collect();
        Failure { kind: format!("{} {}", call.api.name(), kind(first)), details: lines.join("\n") }
    });
    verdict
}

/// Sorts the results, and groups the records by entity. Those of one entity keep their order.
fn normalize(api: ApiKey, outcome: &Outcome) -> Value {
    let mut tree = json!({"isActive": outcome.is_active, "response": null, "records": {}});
    tree["response"] = outcome.response.clone();
    if api != ApiKey::CreateAcls {
        sort("", &mut tree["response"]);
    }
    for record in &outcome.records {
        let group = &mut tree["records"][entity(record)];
        *group = group.list().iter().chain([record]).cloned().collect();
    }
    tree
}

fn sort(key: &str, value: &mut Value) {
    match value {
        Value::Object(members) => members.iter_mut().for_each(|(key, it)| sort(key, it)),
        Value::Array(elements) if elements.first().is_some_and(Value::is_object) => {
            elements.iter_mut().for_each(|it| sort("", it));
            match key {
                // The position has a meaning.
                "filterResults" | "synonyms" => {}
                "configs" => elements.sort_by_cached_key(|it| it["name"].text().to_owned()),
                _ => elements.sort_by_cached_key(|it| {
                    (IDENTITY.map(|field| it.get(field).map(Value::to_string)), it.to_string())
                }),
            }
        }
        _ => {}
    }
}

fn diff<'a>(
    path: &mut Vec<&'a str>,
    values: [&'a Value; 2],
    parents: [&'a Value; 2],
    found: &mut Vec<Difference<'a>>,
) {
    match values {
        [java, quorate] if java == quorate => {}
        [Value::Object(java), Value::Object(quorate)] => {
            for key in java.keys().chain(quorate.keys().filter(|it| !java.contains_key(*it))) {
                path.push(key);
                diff(path, values.map(|it| &it[key]), values, found);
                path.pop();
            }
        }
        [Value::Array(java), Value::Array(quorate)]
            if java.len() == quorate.len() && java[0].is_object() =>
        {
            java.iter().zip(quorate).for_each(|pair| diff(path, pair.into(), parents, found));
        }
        [java, quorate] => found.push(Difference { path: path.clone(), java, quorate, parents }),
    }
}

fn kind(at: &Difference<'_>) -> String {
    let path: Vec<_> = at.path.iter().filter_map(|name| name.split(' ').next()).collect();
    let [java, quorate] = [at.java, at.quorate].map(|value| match value {
        Value::String(text) if path.ends_with(&["errorMessage"]) => {
            text.chars().filter(|it| !it.is_ascii_digit()).take(14).collect()
        }
        _ if value.is_null() || path.ends_with(&["errorCode"]) => value.to_string(),
        _ => "...".to_owned(),
    });
    format!("{} ({java} / {quorate})", path.join("."))
}

fn describe(at: &Difference<'_>, state: &State) -> String {
    let show = |own: &Value, other: &Value| match own.list().len() {
        ..10 => own.to_string(),
        _ => {
            let extra = own.list().iter().filter(|it| !other.list().contains(it));
            format!("among others {}", Value::from_iter(extra.take(5).cloned()))
        }
    };
    let (path, name) = (at.path.join("."), at.parents[0]["name"].text());
    let (java, quorate) = (show(at.java, at.quorate), show(at.quorate, at.java));
    let text = format!("  {path} {name}\n    Java:    {java:.800}\n    Quorate: {quorate:.800}");
    match at.path.get(1).map(|name| state.get(name)).filter(|it| it.is_object()) {
        Some(before) => format!("{text}\n    before:  {before}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fails(api: ApiKey, change: impl FnOnce(&mut Outcome)) -> bool {
        let record = |value| json!({"type": "Config", "version": 0, "name": "a", "value": value});
        let java = Outcome {
            response: json!({"results": [{"errorCode": 0, "isr": [1, 2]}, {"errorCode": 42}]}),
            codes: vec![0, 42],
            records: vec![record("1"), record("2")],
            is_active: true,
        };
        let mut quorate = java.clone();
        change(&mut quorate);
        judge(&Call::new(api, json!({})), &State::default(), &java, &quorate).failure.is_some()
    }

    #[test]
    fn only_java_may_place_replicas_on_a_broker_that_registered_during_its_shutdown() {
        let passes = |stopping: &[bool], java: &str, quorate: &str| {
            let mut state = State::default();
            for (id, is_stopping) in stopping.iter().enumerate() {
                state.apply(&json!({
                    "type": "RegisterBroker", "brokerId": id,
                    "fenced": false, "inControlledShutdown": is_stopping,
                }));
            }
            let [java, quorate] = [java, quorate].map(|message| {
                let code = if message.is_empty() { 0 } else { 38 };
                let response = json!({"results": [{"errorCode": code, "errorMessage": message}]});
                Outcome { response, codes: vec![code], records: Vec::new(), is_active: true }
            });
            let call = Call::new(ApiKey::CreatePartitions, json!({}));
            judge(&call, &state, &java, &quorate).failure.is_none()
        };
        let no_leader = "All brokers are currently fenced or in controlled shutdown.";
        assert!(passes(&[true, false], no_leader, ""));
        assert!(passes(&[true, false], "", "factor of 2 with only 1 broker(s)"));
        assert!(!passes(&[true, false], "", "factor of 1 with only 1 broker(s)"));
        assert!(!passes(&[true, false], "", "only 2 broker(s)"));
        assert!(!passes(&[true, false], "", no_leader));
        assert!(!passes(&[false, false], no_leader, ""));
        assert!(!passes(&[true], no_leader, ""));
    }

    #[test]
    fn only_the_order_of_named_results_may_differ() {
        let reverse = |it: &mut Outcome| it.response["results"].as_array_mut().unwrap().reverse();
        assert!(!fails(ApiKey::CreateTopics, reverse));
        assert!(fails(ApiKey::CreateAcls, reverse));
        for &api in super::super::call::APIS {
            assert!(fails(api, |it| it.response["results"][1]["errorCode"] = 0.into()));
            assert!(fails(api, |it| it.response["results"][1]["errorMessage"] = "".into()));
            assert!(fails(api, |it| it.response["results"][0]["isr"] = json!([2, 1])));
            assert!(fails(api, |it| it.records[0]["version"] = 1.into()));
            assert!(fails(api, |it| it.records.reverse()));
            assert!(fails(api, |it| it.records.clear()));
            assert!(fails(api, |it| it.is_active = false));
        }
    }
}
