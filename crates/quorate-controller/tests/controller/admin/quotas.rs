//! Client quotas, and the enforcement of the mutation quota.

use std::time::Duration;

use quorate_core::message::code::*;

use super::*;

type Entity<'a> = [(&'a str, Option<&'a str>)];

pub(super) fn quota(
    entity: &Entity<'_>,
    key: &str,
    value: Option<f64>,
) -> AlterClientQuotasRequest {
    let entity = entity.iter().map(|&(kind, name)| QuotaEntity {
        entity_type: kind.into(),
        entity_name: name.map(str::to_owned),
        ..Default::default()
    });
    let (remove, value) = (value.is_none(), value.unwrap_or_default());
    let ops = vec![QuotaOperation { key: key.into(), value, remove, ..Default::default() }];
    let entry = QuotaAlteration { entity: entity.collect(), ops, ..Default::default() };
    AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }
}

fn alter(h: &mut Harness, request: &AlterClientQuotasRequest) -> String {
    let [result] = h.call(request).entries.try_into().unwrap();
    outcome(result.error_code, &result.error_message)
}

#[test]
fn only_valid_changes_are_written() {
    let (mut h, rate) = (cluster(), "producer_byte_rate");
    let (app, ip) = (("user", Some("app")), ("ip", Some("::1")));
    let cases: &[(&Entity<'_>, &str, f64, &str)] = &[
        (&[], rate, 1.0, "42 Invalid empty"),
        (&[("x", None)], rate, 1.0, "42 Unhandled"),
        (&[("user", Some(""))], rate, 1.0, "42 Empty user"),
        (&[app, ip], rate, 1.0, "42 Invalid quota entity combination"),
        (&[("ip", Some("a b"))], rate, 1.0, "42 a b is not a valid IP"),
        (&[ip], rate, 1.0, "42 Invalid configuration key"),
        (&[ip], "connection_creation_rate", 3e9, "42 Proposed value"),
        (&[app], rate, 0.0, "42 Quota producer_byte_rate must be greater"),
        (&[app], rate, f64::NAN, "42 Quota producer_byte_rate must be a finite"),
        (&[app], rate, 1.5, "42 producer_byte_rate cannot be a fractional"),
    ];
    for &(entity, key, value, expected) in cases {
        assert_starts(&alter(&mut h, &quota(entity, key, Some(value))), expected);
    }
    let mut request = quota(&[app], rate, Some(1.0));
    request.validate_only = true;
    assert_eq!(alter(&mut h, &request), "0");
    request.entries[0].ops.extend_from_within(..);
    let duplicate = "42 Ignoring duplicate entity ClientQuotaEntity(entries={user=app})";
    assert_eq!(alter(&mut h, &request), duplicate);
    assert_eq!(h.take_records(), []);

    for (value, records) in [(Some(5.0), 1), (Some(5.0), 0), (None, 1), (None, 0)] {
        assert_eq!(alter(&mut h, &quota(&[app, ("client-id", None)], rate, value)), "0");
        assert_eq!(h.take_records().len(), records);
        assert_eq!(h.state().quotas().next().map(|quota| quota.value), value);
    }
}

#[test]
fn mutations_are_throttled_per_client() {
    let mut h = cluster();
    h.call(&quota(&[("user", None)], "controller_mutation_rate", Some(2.0)));
    h.call(&quota(&[("user", Some("big"))], "controller_mutation_rate", Some(100.0)));
    let attempt = |h: &mut Harness, name: &str| {
        let request = creation([topic(&format!("t{}", h.end_offset()), 30, 1)]);
        let response = user(name).call(h, &request);
        (response.topics[0].error_code, response.throttle_time_ms)
    };
    // A bucket holds 22 partitions, and takes 4 seconds to repay the other 8.
    let results = ["a", "a", "b", "big", "big"].map(|name| attempt(&mut h, name));
    assert_eq!(results, [(0, 0), (THROTTLING_QUOTA_EXCEEDED, 4000), (0, 0), (0, 0), (0, 0)]);
    h.advance(Duration::from_secs(4));
    assert_eq!(attempt(&mut h, "a"), (0, 0));

    let old = h.call_at(5, &creation([topic("x", 30, 1), topic("y", 2, 1)]));
    assert_eq!((old.topics[1].error_code, old.throttle_time_ms), (0, 5000));
}
