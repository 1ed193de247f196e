//! Creating, listing and deleting ACLs.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use quorate_core::message::code::*;

use super::*;

/// Parses resource type, name, pattern type, principal, host, operation and permission type.
pub(super) fn acl(text: &str) -> AclCreation {
    let fields: Vec<_> = text.split(' ').collect();
    AclCreation {
        resource_type: fields[0].parse().unwrap(),
        resource_name: fields[1].into(),
        resource_pattern_type: fields[2].parse().unwrap(),
        principal: fields[3].into(),
        host: fields[4].into(),
        operation: fields[5].parse().unwrap(),
        permission_type: fields[6].parse().unwrap(),
        ..Default::default()
    }
}

pub(super) fn addition(acls: impl IntoIterator<Item: AsRef<str>>) -> CreateAclsRequest {
    let creations = acls.into_iter().map(|text| acl(text.as_ref())).collect();
    CreateAclsRequest { creations, ..Default::default() }
}

pub(super) fn add(h: &mut Harness, acls: impl IntoIterator<Item: AsRef<str>>) -> Vec<String> {
    let results = h.call(&addition(acls)).results;
    results.iter().map(|result| outcome(result.error_code, &result.error_message)).collect()
}

macro_rules! by_name {
    ($message:ident, $pattern_type:expr, $name:expr) => {
        $message {
            resource_type_filter: 1,
            resource_name_filter: $name.map(str::to_owned),
            pattern_type_filter: $pattern_type,
            principal_filter: None,
            host_filter: None,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        }
    };
}

pub(super) fn filter(pattern_type: i8, name: Option<&str>) -> DeleteAclsFilter {
    by_name!(DeleteAclsFilter, pattern_type, name)
}

fn list(h: &mut Harness, pattern_type: i8, name: Option<&str>) -> Vec<(i8, String, i8)> {
    let found = h.call(&by_name!(DescribeAclsRequest, pattern_type, name)).resources.into_iter();
    let mut found: Vec<_> =
        found.map(|r| (r.resource_type, r.resource_name, r.pattern_type)).collect();
    found.sort();
    found
}

pub(super) fn remove(h: &mut Harness, filters: Vec<DeleteAclsFilter>) -> Vec<(i16, usize)> {
    let results = h.call(&DeleteAclsRequest { filters, ..Default::default() }).filter_results;
    results.iter().map(|result| (result.error_code, result.matching_acls.len())).collect()
}

const VALID: &str = "2 t 3 User:a * 3 3";

#[test]
fn invalid_acls_write_nothing() {
    let mut h = secured(&[]);
    for (text, expected) in [
        ("4 other 3 User:a * 3 3", "42 The only valid name"),
        ("2  3 User:a * 3 3", "42 Invalid empty resource name"),
        ("8 t 3 User:a * 3 3", "42 Invalid resourceType UNKNOWN"),
        ("2 t 5 User:a * 3 3", "42 Invalid patternType UNKNOWN"),
        ("2 t 3 User:a * 16 3", "42 Invalid operation UNKNOWN"),
        ("2 t 3 User:a * 3 -1", "42 Invalid permissionType UNKNOWN"),
        ("2 t 2 User:a * 3 3", "-1"),
        ("2 t 3 a * 3 3", "42 Could not parse principal from `a`"),
        ("2 t 3 User:a  3 3", "42 Host pattern cannot"),
        ("2 t 3 User:a 1.2.3.4/33 3 3", "42 Invalid CIDR notation '1.2.3.4/33': Value [33] not"),
        ("2 t 3 User:a ::/129 3 3", "42 Invalid CIDR notation"),
    ] {
        assert_starts(&add(&mut h, [text])[0], expected);
    }
    assert_eq!(
        h.call(&envelope(&addition(["0 t 3 User:a * 3 3"]))).error_code,
        UNSUPPORTED_VERSION
    );
    assert_eq!(h.take_records(), []);

    let mut old = Harness::with(&[("metadata.version", 31)], |c| *c = secured_config(&[]));
    assert_starts(&add(&mut old, ["2 t 3 User:a 1.0.0.0/8 3 3"])[0], "35 CIDR-based");
    assert_eq!(add(&mut cluster(), [VALID]), ["54 No Authorizer is configured."]);
}

#[test]
fn an_acl_is_written_and_removed_once() {
    let mut h = secured(&[]);
    h.send(&addition([VALID, VALID]));
    assert_eq!(add(&mut h, [VALID]), ["0"]);
    let other_host = DeleteAclsFilter { host_filter: Some("::1".into()), ..filter(1, None) };
    let filters = vec![filter(1, None), filter(3, Some("t")), other_host, filter(9, None)];
    assert_eq!(remove(&mut h, filters), [(0, 1), (0, 1), (0, 0), (INVALID_REQUEST, 0)]);
    assert_eq!(take_types(&mut h), ["AccessControlEntry", "RemoveAccessControlEntry"]);
    assert_eq!(h.state().check_indexes(), Ok(()));
}

#[test]
fn the_index_finds_the_same_patterns_as_a_scan() {
    for seed in 0..20 {
        let mut random = SplitMix64::seed_from_u64(seed);
        let mut name = || -> String {
            let length = 1 + random.next_u32() % 4;
            (0..length).map(|_| ['*', 'a', 'é', 'è'][random.next_u32() as usize % 4]).collect()
        };
        let mut h = secured(&[]);
        add(&mut h, (0..80).map(|n| format!("{} {} {} U:a * 3 3", 2 + n / 40, name(), 3 + n % 2)));
        h.depose();
        let all = list(&mut h, 1, None);
        assert!(all.len() > 30);
        for name in (0..30).map(|_| name()) {
            let mut expected = all.clone();
            expected.retain(|(_, pattern, pattern_type)| match pattern_type {
                3 => *pattern == name || pattern == "*",
                _ => name.starts_with(pattern),
            });
            assert_eq!(list(&mut h, 2, Some(&name)), expected, "seed {seed}, {name}");
        }
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn oversized_requests_write_nothing() {
    let mut h = secured(&[]);
    let acls = |count| (0..count).map(|n| format!("2 t{n} 3 User:a * 3 3"));
    assert_starts(&add(&mut h, acls(10_001))[0], "44");
    assert_eq!(h.take_records(), []);
    add(&mut h, acls(10_000));
    add(&mut h, [format!("2 long 3 User:{} * 3 3", "a".repeat(30_000))]);
    assert_eq!(h.take_records().len(), 10_001);
    assert_eq!(remove(&mut h, vec![filter(1, None)]), [(INVALID_REQUEST, 0)]);
    assert_eq!(remove(&mut h, vec![filter(3, Some("long")); 2000])[0], (POLICY_VIOLATION, 0));
    assert_eq!(h.take_records(), []);
}

#[test]
fn filters_by_principal_do_not_each_read_all_acls() {
    let mut h = secured(&[]);
    add(&mut h, (0..4000).map(|n| format!("2 t{} 3 User:u{} * 3 3", n % 2, n / 2)));
    let by_principal =
        |n| DeleteAclsFilter { principal_filter: Some(format!("User:u{n}")), ..filter(1, None) };
    // A scan for each filter would exceed the limit of comparisons.
    let results = remove(&mut h, (1..3001).map(by_principal).collect());
    assert_eq!(results, [vec![(0, 2); 1999], vec![(0, 0); 1001]].concat());
    assert_eq!(h.state().acls().iter().count(), 2);
}
