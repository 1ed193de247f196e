//! SCRAM credentials and delegation tokens.

use std::time::Duration;

use quorate_core::message::code::*;
use quorate_wire::metadata::{DelegationTokenRecord, MetadataRecord};

use super::*;

const DAY: i64 = 86_400_000;

pub(super) fn scram(
    deletions: &[(&str, i8)],
    upsertions: &[(&str, i8, i32)],
) -> AlterUserScramCredentialsRequest {
    let deletions = deletions.iter().map(|&(name, mechanism)| ScramCredentialDeletion {
        name: name.into(),
        mechanism,
        ..Default::default()
    });
    let upsertions =
        upsertions.iter().map(|&(name, mechanism, iterations)| ScramCredentialUpsertion {
            name: name.into(),
            mechanism,
            iterations,
            salt: "salt".into(),
            salted_password: "salted".into(),
            ..Default::default()
        });
    let (deletions, upsertions) = (deletions.collect(), upsertions.collect());
    AlterUserScramCredentialsRequest { deletions, upsertions, ..Default::default() }
}

pub(super) fn token_for(owner: &str) -> CreateDelegationTokenRequest {
    let (principal_type, principal_name) = ("User".into(), "renewer".into());
    CreateDelegationTokenRequest {
        owner_principal_type: Some("User".into()),
        owner_principal_name: Some(owner.into()),
        renewers: vec![CreatableRenewers { principal_type, principal_name, ..Default::default() }],
        ..Default::default()
    }
}

fn renew(h: &mut Harness, name: &str, hmac: &Bytes, renew_period_ms: i64) -> (i16, i64) {
    let hmac = hmac.clone();
    let request = RenewDelegationTokenRequest { hmac, renew_period_ms, ..Default::default() };
    let response = user(name).call(h, &request);
    (response.error_code, response.expiry_timestamp_ms)
}

fn expire(h: &mut Harness, name: &str, hmac: &Bytes, expiry_time_period_ms: i64) -> (i16, i64) {
    let hmac = hmac.clone();
    let request =
        ExpireDelegationTokenRequest { hmac, expiry_time_period_ms, ..Default::default() };
    let response = user(name).call(h, &request);
    (response.error_code, response.expiry_timestamp_ms)
}

#[test]
fn scram_credentials_are_checked_and_stored_as_derived_keys() {
    let mut h = cluster();
    let codes = |h: &mut Harness, request: AlterUserScramCredentialsRequest| -> Vec<i16> {
        h.call(&request).results.iter().map(|result| result.error_code).collect()
    };
    let new = [("", 1, 4096), ("a", 1, 4096), ("b", 2, 16384), ("c", 3, 4096), ("d", 1, 4095)];
    assert_eq!(
        codes(&mut h, scram(&[("e", 1)], &new)),
        [
            UNACCEPTABLE_CREDENTIAL,
            0,
            0,
            UNSUPPORTED_SASL_MECHANISM,
            UNACCEPTABLE_CREDENTIAL,
            RESOURCE_NOT_FOUND
        ]
    );
    let state = h.state();
    let keys = state.scram_credentials().map(|record| {
        format!("{:x}:{:x}", record.stored_key.slice(..8), record.server_key.slice(..8))
    });
    // Computed with Python's hmac module.
    assert_eq!(
        keys.collect::<Vec<_>>(),
        ["a4324f74d5b895be:fee09732de6d5652", "f3d0ea46a8c05660:f9273a3772446947"]
    );
    assert_eq!(
        codes(&mut h, scram(&[("a", 1), ("b", 2)], &[("a", 2, 4096)])),
        [DUPLICATE_RESOURCE, 0]
    );
    assert_eq!(h.state().scram_credentials().count(), 1);
    let mut old = Harness::with(&[("metadata.version", 10)], |_| {});
    assert_eq!(codes(&mut old, scram(&[], &[("a", 1, 4096)])), [UNSUPPORTED_VERSION]);
}

#[test]
fn creating_a_token_needs_authentication_and_a_permission_for_other_owners() {
    let (mut h, own, other) = (secured(&[]), token_for(""), token_for("other"));
    assert_eq!(
        h.call_at(2, &CreateDelegationTokenRequest::default()).error_code,
        DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    );
    assert_eq!(
        Client { has_token: true, ..user("app") }.call(&mut h, &own).error_code,
        DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    );
    assert_eq!(user("app").call(&mut h, &other).error_code, DELEGATION_TOKEN_AUTHORIZATION_FAILED);
    assert_eq!(
        user("root").call(&mut h, &token_for(&"x".repeat(32_767))).error_code,
        INVALID_REQUEST
    );
    assert_eq!(user("app").call(&mut cluster(), &own).error_code, DELEGATION_TOKEN_AUTH_DISABLED);
    let mut old = Harness::with(&[("metadata.version", 13)], |c| *c = secured_config(&[]));
    assert_eq!(user("app").call(&mut old, &own).error_code, UNSUPPORTED_VERSION);
    assert_eq!(h.take_records(), []);

    acls::add(&mut h, ["7 User:other 3 User:app * 13 3"]);
    let id = user("app").call(&mut h, &other).token_id;
    let token = h.state().delegation_token(&id).unwrap();
    assert_eq!([token.owner, token.requester], ["User:other", "User:app"]);
}

#[test]
fn owners_and_renewers_change_a_tokens_expiry() {
    let mut h = secured(&[]);
    assert_eq!(renew(&mut h, "app", &Bytes::new(), 1), (DELEGATION_TOKEN_NOT_FOUND, 0));
    let token = user("app").call(&mut h, &token_for(""));
    assert_eq!((token.expiry_timestamp_ms, token.max_timestamp_ms), (DAY, 7 * DAY));
    let hmac = &token.hmac;
    h.advance(Duration::from_millis(10));
    assert_eq!(renew(&mut h, "renewer", hmac, i64::MAX), (0, DAY + 10));
    h.failover();
    assert_eq!(
        [renew(&mut h, "root", hmac, 1), expire(&mut h, "root", hmac, -1)],
        [(DELEGATION_TOKEN_OWNER_MISMATCH, 0); 2]
    );
    assert_eq!(expire(&mut h, "app", hmac, i64::MAX), (0, 7 * DAY));
    assert_eq!(renew(&mut h, "app", hmac, 5), (0, 15));
    h.advance(Duration::from_millis(10));
    assert_eq!(
        [renew(&mut h, "app", hmac, 1), expire(&mut h, "app", hmac, 1)],
        [(DELEGATION_TOKEN_EXPIRED, 0); 2]
    );
    assert_eq!(expire(&mut h, "app", hmac, -1), (0, 20));
    assert_eq!(renew(&mut h, "app", hmac, 1), (DELEGATION_TOKEN_NOT_FOUND, 0));
}

#[test]
fn inherited_tokens_are_found_by_their_hmac_and_removed_when_expired() {
    // RFC 4231, test case 2.
    const ID: &str = "what do ya want for nothing?";
    const HMAC: [u128; 4] = [
        0x164b7a7bfcf819e2e395fbe73b56e0a3,
        0x87bd64222e831fd610270cd7ea250554,
        0x9758bf75c05a994a6d034f65f8f0e6fd,
        0xcaeab1a34d4a6b4b636e070a38bce737,
    ];
    let tokens = (0..1500).map(|n| n.to_string()).chain([ID.into()]).map(|token_id| {
        MetadataRecord::DelegationToken(DelegationTokenRecord {
            owner: "User:app".into(),
            max_timestamp: DAY,
            token_id,
            ..Default::default()
        })
    });
    let mut h = secured(&[]);
    h.inherit(&tokens.collect::<Vec<_>>());
    assert_eq!(renew(&mut h, "app", &HMAC.map(u128::to_be_bytes).concat().into(), -1), (0, DAY));
    h.take_batches();
    h.advance(Duration::from_secs(3600));
    assert_eq!(h.take_batches().iter().map(Vec::len).collect::<Vec<_>>(), [1000, 500]);
    assert!(h.state().delegation_tokens(None).map(|token| token.token_id).eq([ID]));
}
