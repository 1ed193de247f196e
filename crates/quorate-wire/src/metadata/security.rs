//! ACLs (KIP-801), SCRAM credentials (KIP-900) and delegation tokens (KIP-48): types 10, 11, 18, 19, 22 and 26.

use bytes::Bytes;

use crate::codec::{UnknownTags, Uuid, Wire};

/// Creates an ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 18, versions = 0..=0, flexible = 0..)]
pub struct AccessControlEntryRecord {
    /// The unique id.
    pub id: Uuid,
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    pub pattern_type: i8,
    /// The principal that the ACL applies to.
    pub principal: String,
    /// A host name or address.
    pub host: String,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Deletes an ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 19, versions = 0..=0, flexible = 0..)]
pub struct RemoveAccessControlEntryRecord {
    /// The unique id.
    pub id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Sets a SCRAM credential.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 11, versions = 0..=0, flexible = 0..)]
pub struct UserScramCredentialRecord {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
    /// The salt.
    pub salt: Bytes,
    /// SCRAM's StoredKey.
    pub stored_key: Bytes,
    /// SCRAM's ServerKey.
    pub server_key: Bytes,
    /// The iteration count.
    pub iterations: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Deletes a SCRAM credential.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 22, versions = 0..=0, flexible = 0..)]
pub struct RemoveUserScramCredentialRecord {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Creates or renews a delegation token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 10, versions = 0..=0, flexible = 0..)]
pub struct DelegationTokenRecord {
    /// The owner's principal.
    pub owner: String,
    /// The requester's principal.
    pub requester: String,
    /// The additional principals that may renew the token.
    pub renewers: Vec<String>,
    /// The issue time, in Unix milliseconds.
    pub issue_timestamp: i64,
    /// The end of the token's maximum lifetime, in Unix milliseconds.
    pub max_timestamp: i64,
    /// The expiry time unless the token is renewed, in Unix milliseconds.
    pub expiration_timestamp: i64,
    /// The token's id.
    pub token_id: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Deletes a delegation token.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 26, versions = 0..=0, flexible = 0..)]
pub struct RemoveDelegationTokenRecord {
    /// The token's id.
    pub token_id: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
