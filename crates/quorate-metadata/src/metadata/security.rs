//! Queries on ACLs, client quotas, SCRAM credentials and delegation tokens.

use quorate_wire::metadata::{
    ClientQuotaRecord, DelegationTokenRecord, MetadataRecord, UserScramCredentialRecord,
};

use super::Metadata;
use crate::Acls;
use crate::key::Key;

impl Metadata {
    /// The ACLs.
    pub fn acls(&self) -> &Acls {
        self.summary.acls()
    }

    /// Looks up a quota of exactly this entity, given as types and names. `None` is the default
    /// entity of a type.
    pub fn quota(&self, entity: &[(&str, Option<&str>)], key: &str) -> Option<f64> {
        let parts = entity.iter().map(|&(kind, name)| (Box::from(kind), name.map(Box::from)));
        let mut entity: Box<[_]> = parts.collect();
        entity.sort();
        match self.record(&Key::Quota { entity, quota: key.into() })? {
            MetadataRecord::ClientQuota(record) => Some(record.value),
            _ => None,
        }
    }

    /// Lists the client quotas by entity and key.
    pub fn quotas(&self) -> impl Iterator<Item = ClientQuotaRecord> {
        self.records_past(|_| false).map_while(|record| match record {
            MetadataRecord::ClientQuota(record) => Some(record),
            _ => None,
        })
    }

    /// Looks up a SCRAM credential. It contains secrets.
    pub fn scram_credential(&self, mechanism: i8, user: &str) -> Option<UserScramCredentialRecord> {
        self.record(&Key::Scram { mechanism, user: user.into() }).and_then(credential)
    }

    /// Lists the SCRAM credentials by mechanism and user. They contain secrets.
    pub fn scram_credentials(&self) -> impl Iterator<Item = UserScramCredentialRecord> {
        let first = Key::Scram { mechanism: i8::MIN, user: "".into() };
        self.records_past(move |key| *key < first).map_while(credential)
    }

    /// Looks up a delegation token by id.
    pub fn delegation_token(&self, id: &str) -> Option<DelegationTokenRecord> {
        self.record(&Key::Token(id.into())).and_then(token)
    }

    /// Lists the delegation tokens by id.
    pub fn delegation_tokens(
        &self,
        after: Option<&str>,
    ) -> impl Iterator<Item = DelegationTokenRecord> {
        let bound = Key::Token(after.unwrap_or_default().into());
        self.records_past(move |key| if after.is_some() { *key <= bound } else { *key < bound })
            .map_while(token)
    }

    fn record(&self, key: &Key) -> Option<MetadataRecord> {
        Some(MetadataRecord::decode(self.encoded.get(key)?.clone()).ok()?.0)
    }

    fn records_past(&self, skip: impl Fn(&Key) -> bool) -> impl Iterator<Item = MetadataRecord> {
        let values = self.encoded.seek_past(skip);
        values.filter_map(|(_, value)| Some(MetadataRecord::decode(value.clone()).ok()?.0))
    }
}

fn credential(record: MetadataRecord) -> Option<UserScramCredentialRecord> {
    match record {
        MetadataRecord::UserScramCredential(record) => Some(record),
        _ => None,
    }
}

fn token(record: MetadataRecord) -> Option<DelegationTokenRecord> {
    match record {
        MetadataRecord::DelegationToken(record) => Some(record),
        _ => None,
    }
}
