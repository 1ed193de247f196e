//! The SCRAM credentials and delegation tokens, in a form that can be handed to other threads.

use std::fmt;

use bytes::Bytes;
use quorate_wire::metadata::{DelegationTokenRecord, MetadataRecord, UserScramCredentialRecord};

use crate::key::Key;
use crate::tree::Map;

/// The records that a login is checked against. Cloning takes constant time.
#[derive(Clone, Default)]
pub struct Credentials(pub(crate) Map<Key, Bytes>);

impl Credentials {
    /// Looks up a SCRAM credential. It contains secrets.
    pub fn scram(&self, mechanism: i8, user: &str) -> Option<UserScramCredentialRecord> {
        match self.record(&Key::Scram { mechanism, user: user.into() })? {
            MetadataRecord::UserScramCredential(record) => Some(record),
            _ => None,
        }
    }

    /// Looks up a delegation token by id.
    pub fn delegation_token(&self, id: &str) -> Option<DelegationTokenRecord> {
        match self.record(&Key::Token(id.into()))? {
            MetadataRecord::DelegationToken(record) => Some(record),
            _ => None,
        }
    }

    fn record(&self, key: &Key) -> Option<MetadataRecord> {
        Some(MetadataRecord::decode(self.0.get(key)?.clone()).ok()?.0)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("len", &self.0.len()).finish_non_exhaustive()
    }
}
