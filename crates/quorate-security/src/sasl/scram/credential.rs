//! SCRAM's keys (RFC 5802, section 3), and where a server finds them.

use std::fmt;
use std::num::NonZeroU32;
use std::time::SystemTime;

use aws_lc_rs::{digest, hmac, pbkdf2};

/// The hash function of a SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl ScramMechanism {
    /// The mechanism's number in metadata records.
    pub fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The mechanism's SASL name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// RFC 5802's `SaltedPassword`. As in Kafka, the password is not normalised with SASLprep.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut key = vec![0; self.hmac().digest_algorithm().output_len()];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password, &mut key);
        key
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    pub(super) fn mac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac(), key), text).as_ref().to_vec()
    }

    pub(super) fn hash(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.hmac().digest_algorithm(), bytes).as_ref().to_vec()
    }

    pub(super) fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.mac(salted_password, b"Client Key")
    }
}

/// The values that a server stores in place of a user's password.
#[derive(Clone)]
pub struct ScramCredential {
    pub(super) salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
    pub(super) iterations: u32,
}

impl ScramCredential {
    /// The fields of a `UserScramCredentialRecord`.
    pub fn new(salt: Vec<u8>, stored_key: Vec<u8>, server_key: Vec<u8>, iterations: u32) -> Self {
        Self { salt, stored_key, server_key, iterations }
    }

    /// Derives the keys from the result of [`ScramMechanism::salted_password`].
    pub fn derive(
        mechanism: ScramMechanism,
        salted_password: &[u8],
        salt: Vec<u8>,
        iterations: u32,
    ) -> Self {
        let stored_key = mechanism.hash(&mechanism.client_key(salted_password));
        Self::new(salt, stored_key, mechanism.mac(salted_password, b"Server Key"), iterations)
    }

    /// The key that checks a client's proof.
    pub fn stored_key(&self) -> &[u8] {
        &self.stored_key
    }

    /// The key that signs the server's last message.
    pub fn server_key(&self) -> &[u8] {
        &self.server_key
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").finish_non_exhaustive()
    }
}

/// A delegation token (KIP-48). Its password follows from its id and `delegation.token.secret.key`.
#[derive(Debug, Clone)]
pub struct DelegationToken {
    pub(super) owner: String,
    pub(super) expiry: SystemTime,
}

impl DelegationToken {
    /// `owner_name` is the principal's name without `User:`.
    pub fn new(owner_name: String, expiry: SystemTime) -> Self {
        Self { owner: owner_name, expiry }
    }
}

/// The SCRAM users and delegation tokens of a server. It is asked at each login.
pub trait CredentialSource: Send + Sync {
    /// The credential of `user` for `mechanism`.
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;

    /// The token with this id, even if it has expired.
    fn delegation_token(&self, _token_id: &str) -> Option<DelegationToken> {
        None
    }

    /// Whether the users and tokens are known yet. This only changes the logged cause of a refusal.
    fn is_loaded(&self) -> bool {
        true
    }
}

/// A source without users or tokens.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoCredentials;

impl CredentialSource for NoCredentials {
    fn scram_credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
        None
    }
}
