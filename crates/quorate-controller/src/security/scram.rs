//! AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use quorate_wire::message::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, ScramCredentialUpsertion,
};
use quorate_wire::metadata::{
    MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord,
};
use sha2::{Digest, Sha256, Sha512};

use crate::turn::Turn;
use crate::turn::error::{ApiError, code};
use crate::turn::records::Records;

const SHA_256: i8 = 1;
const SHA_512: i8 = 2;

/// A change of one user's credential. Without `new`, it is a deletion.
struct Change<'a> {
    user: &'a str,
    mechanism: i8,
    new: Option<&'a ScramCredentialUpsertion>,
}

/// Handles AlterUserScramCredentials. Each user gets one result.
pub(crate) fn alter(
    turn: &mut Turn<'_, '_>,
    request: &AlterUserScramCredentialsRequest,
) -> Result<AlterUserScramCredentialsResponse, ApiError> {
    let deletions = request.deletions.iter().map(|old| (&old.name, old.mechanism, None));
    let upsertions = request.upsertions.iter().map(|new| (&new.name, new.mechanism, Some(new)));
    let mut outcomes = BTreeMap::new();
    for (user, mechanism, new) in deletions.chain(upsertions) {
        let outcome = match outcomes.get(user) {
            None => Change { user, mechanism, new }.checked(turn),
            Some(Ok(_)) => Err(ApiError::new(
                code::DUPLICATE_RESOURCE,
                "A user credential cannot be altered twice in the same request",
            )),
            Some(Err(_)) => continue,
        };
        outcomes.insert(user, outcome);
    }
    let mut records = Records::new(turn);
    outcomes.values().flatten().try_for_each(|change| records.push(change.record()))?;
    records.append(turn)?;

    let results = outcomes.into_iter().map(|(user, outcome)| {
        let (user, (error_code, error_message)) = (user.clone(), ApiError::fields(outcome));
        AlterUserScramCredentialsResult { user, error_code, error_message, ..Default::default() }
    });
    Ok(AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() })
}

impl Change<'_> {
    fn checked(self, turn: &Turn<'_, '_>) -> Result<Self, ApiError> {
        let unacceptable = |message| ApiError::new(code::UNACCEPTABLE_CREDENTIAL, message);
        Err(match self.new {
            _ if !turn.metadata_version().supports_scram() => ApiError::new(
                code::UNSUPPORTED_VERSION,
                "The current metadata.version does not support SCRAM",
            ),
            _ if self.user.is_empty() => unacceptable("Username must not be empty"),
            _ if ![SHA_256, SHA_512].contains(&self.mechanism) => {
                ApiError::new(code::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism")
            }
            None if turn.latest().scram_credential(self.mechanism, self.user).is_none() => {
                let message = "Attempt to delete a user credential that does not exist";
                ApiError::new(code::RESOURCE_NOT_FOUND, message)
            }
            Some(new) if new.iterations < 4096 => unacceptable("Too few iterations"),
            Some(new) if new.iterations > 16384 => unacceptable("Too many iterations"),
            // Java cannot compute an HMAC with an empty key.
            Some(new) if new.salted_password.is_empty() => {
                ApiError::bare(code::UNKNOWN_SERVER_ERROR)
            }
            _ => return Ok(self),
        })
    }

    fn record(&self) -> MetadataRecord {
        let (name, mechanism) = (self.user.to_owned(), self.mechanism);
        let Some(new) = self.new else {
            let record = RemoveUserScramCredentialRecord { name, mechanism, ..Default::default() };
            return MetadataRecord::RemoveUserScramCredential(record);
        };
        let (stored_key, server_key) = match mechanism {
            SHA_256 => keys::<Sha256, Hmac<Sha256>>(&new.salted_password),
            _ => keys::<Sha512, Hmac<Sha512>>(&new.salted_password),
        };
        MetadataRecord::UserScramCredential(UserScramCredentialRecord {
            name,
            mechanism,
            salt: new.salt.clone(),
            stored_key,
            server_key,
            iterations: new.iterations,
            ..Default::default()
        })
    }
}

/// Derives StoredKey and ServerKey (RFC 5802).
fn keys<D: Digest, M: Mac + KeyInit>(salted_password: &[u8]) -> (Bytes, Bytes) {
    let stored_key = D::digest(sign::<M>(salted_password, "Client Key"));
    (Bytes::copy_from_slice(&stored_key), sign::<M>(salted_password, "Server Key"))
}

/// Computes the HMAC of a text.
pub(crate) fn sign<M: Mac + KeyInit>(key: &[u8], text: &str) -> Bytes {
    let mac = M::new_from_slice(key).expect("HMAC accepts keys of any length");
    Bytes::copy_from_slice(&mac.chain_update(text).finalize().into_bytes())
}
