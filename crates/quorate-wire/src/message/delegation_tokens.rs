//! Create-, Renew-, Expire- and DescribeDelegationToken, keys 38 to 41 (KIP-48; v3 KIP-373).

use bytes::Bytes;

use crate::codec::{UnknownTags, Wire};

/// Creates a delegation token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 38, versions = 1..=3, flexible = 2..)]
pub struct CreateDelegationTokenRequest {
    /// The owner's principal type; null for the requester.
    #[wire(since = 3, default = Some(String::new()))]
    pub owner_principal_type: Option<String>,
    /// The owner's principal name; null for the requester.
    #[wire(since = 3, default = Some(String::new()))]
    pub owner_principal_name: Option<String>,
    /// The additional principals that may renew the token.
    pub renewers: Vec<CreatableRenewers>,
    /// The maximum lifetime in milliseconds; -1 for the default.
    pub max_lifetime_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A principal that may renew a token.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableRenewers {
    /// The type of the principal, such as `User`.
    pub principal_type: String,
    /// The principal's name.
    pub principal_name: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 38, versions = 1..=3, flexible = 2..)]
pub struct CreateDelegationTokenResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The type of the principal, such as `User`.
    pub principal_type: String,
    /// The principal's name.
    pub principal_name: String,
    /// The requester's principal type.
    #[wire(since = 3)]
    pub token_requester_principal_type: String,
    /// The requester's principal name.
    #[wire(since = 3)]
    pub token_requester_principal_name: String,
    /// The issue time, in Unix milliseconds.
    pub issue_timestamp_ms: i64,
    /// The expiry time unless the token is renewed, in Unix milliseconds.
    pub expiry_timestamp_ms: i64,
    /// The end of the token's maximum lifetime, in Unix milliseconds.
    pub max_timestamp_ms: i64,
    /// The token's id.
    pub token_id: String,
    /// The token's HMAC.
    pub hmac: Bytes,
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Renews a delegation token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 39, versions = 1..=2, flexible = 2..)]
pub struct RenewDelegationTokenRequest {
    /// The token's HMAC.
    pub hmac: Bytes,
    /// The renewal period in milliseconds.
    pub renew_period_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The token's new expiry time.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 39, versions = 1..=2, flexible = 2..)]
pub struct RenewDelegationTokenResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The expiry time unless the token is renewed, in Unix milliseconds.
    pub expiry_timestamp_ms: i64,
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Changes the expiry time of a delegation token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 40, versions = 1..=2, flexible = 2..)]
pub struct ExpireDelegationTokenRequest {
    /// The token's HMAC.
    pub hmac: Bytes,
    /// The time until expiry in milliseconds; a negative value expires the token immediately.
    pub expiry_time_period_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The token's new expiry time.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 40, versions = 1..=2, flexible = 2..)]
pub struct ExpireDelegationTokenResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The expiry time unless the token is renewed, in Unix milliseconds.
    pub expiry_timestamp_ms: i64,
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Lists delegation tokens by owner.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 41, versions = 1..=3, flexible = 2..)]
pub struct DescribeDelegationTokenRequest {
    /// The owners whose tokens to list; null for all.
    #[wire(default = Some(Vec::new()))]
    pub owners: Option<Vec<DescribeDelegationTokenOwner>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An owner of tokens.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeDelegationTokenOwner {
    /// The type of the principal, such as `User`.
    pub principal_type: String,
    /// The principal's name.
    pub principal_name: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The tokens.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 41, versions = 1..=3, flexible = 2..)]
pub struct DescribeDelegationTokenResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The tokens.
    pub tokens: Vec<DescribedDelegationToken>,
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A token.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedDelegationToken {
    /// The type of the principal, such as `User`.
    pub principal_type: String,
    /// The principal's name.
    pub principal_name: String,
    /// The requester's principal type.
    #[wire(since = 3)]
    pub token_requester_principal_type: String,
    /// The requester's principal name.
    #[wire(since = 3)]
    pub token_requester_principal_name: String,
    /// The issue time, in Unix milliseconds.
    pub issue_timestamp: i64,
    /// The expiry time unless the token is renewed, in Unix milliseconds.
    pub expiry_timestamp: i64,
    /// The end of the token's maximum lifetime, in Unix milliseconds.
    pub max_timestamp: i64,
    /// The token's id.
    pub token_id: String,
    /// The token's HMAC.
    pub hmac: Bytes,
    /// The additional principals that may renew the token.
    pub renewers: Vec<DescribedDelegationTokenRenewer>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A principal that may renew a token.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedDelegationTokenRenewer {
    /// The type of the principal, such as `User`.
    pub principal_type: String,
    /// The principal's name.
    pub principal_name: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
