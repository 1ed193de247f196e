//! DescribeUserScramCredentials and AlterUserScramCredentials, keys 50 and 51 (KIP-554).

use bytes::Bytes;

use crate::codec::{UnknownTags, Wire};

/// Lists users' SCRAM credentials.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 50, versions = 0..=0, flexible = 0..)]
pub struct DescribeUserScramCredentialsRequest {
    /// The users; null for all.
    #[wire(default = Some(Vec::new()))]
    pub users: Option<Vec<DescribedScramUser>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A user to describe.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedScramUser {
    /// The name.
    pub name: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The SCRAM credentials of users.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 50, versions = 0..=0, flexible = 0..)]
pub struct DescribeUserScramCredentialsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The result for each requested item.
    pub results: Vec<DescribeUserScramCredentialsResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The SCRAM credentials of one user.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeUserScramCredentialsResult {
    /// The user's name.
    pub user: String,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The user's credentials.
    pub credential_infos: Vec<ScramCredentialInfo>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A SCRAM credential, without its secrets.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ScramCredentialInfo {
    /// The SASL mechanism.
    pub mechanism: i8,
    /// The iteration count.
    pub iterations: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Sets and deletes SCRAM credentials.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 51, versions = 0..=0, flexible = 0..)]
pub struct AlterUserScramCredentialsRequest {
    /// The credentials to delete.
    pub deletions: Vec<ScramCredentialDeletion>,
    /// The credentials to be set.
    pub upsertions: Vec<ScramCredentialUpsertion>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A SCRAM credential to be deleted.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ScramCredentialDeletion {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A SCRAM credential to be set.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ScramCredentialUpsertion {
    /// The user's name.
    pub name: String,
    /// 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    pub mechanism: i8,
    /// The iteration count.
    pub iterations: i32,
    /// The salt.
    pub salt: Bytes,
    /// The hash of password and salt.
    pub salted_password: Bytes,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each user.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 51, versions = 0..=0, flexible = 0..)]
pub struct AlterUserScramCredentialsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each requested item.
    pub results: Vec<AlterUserScramCredentialsResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one user.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterUserScramCredentialsResult {
    /// The user's name.
    pub user: String,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
