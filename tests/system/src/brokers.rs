//! Real Kafka brokers and their clients.

pub(crate) mod clients;
pub(crate) mod ledger;
pub(crate) mod observe;
pub(crate) mod requests;
pub(crate) mod topics;
mod transactions;
