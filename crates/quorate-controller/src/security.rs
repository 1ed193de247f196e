//! The APIs for ACLs, SCRAM users, delegation tokens and client quotas.

pub(crate) mod acls;
pub(crate) mod credentials;
pub(crate) mod quotas;
pub(crate) mod scram;
pub(crate) mod tokens;
