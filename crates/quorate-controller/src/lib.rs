//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Kafka's KRaft controller (KIP-631) as a [`Service`](quorate_driver::service::Service).
//!
//! Create a [`Controller`] from a [`ControllerConfig`], and run it on a node or in a
//! [`ServiceHost`](quorate_driver::service::ServiceHost). It has no I/O, threads or clock: the same
//! inputs and seed give the same records and responses.
//!
//! Every node replays committed records into a metadata image. The Raft leader becomes the active
//! controller. It handles a request against the latest state, which includes its own uncommitted
//! records, and holds the response until those records are committed. When it loses the
//! leadership, it rolls them back and fails open requests with NOT_CONTROLLER.
//!
//! To add an API, write its handler in the module of its domain, and name the handler in the API's
//! line of the table in `apis.rs`. `docs/reference/controller.md` lists the APIs, configuration
//! keys, limits and differences from Kafka.

mod acls;
mod activation;
mod active;
mod apis;
mod audit;
mod authorizer;
pub mod balance;
mod brokers;
mod census;
mod config;
mod configs;
mod controller;
mod controllers;
mod credentials;
mod describe_brokers;
mod envelope;
mod error;
mod features;
mod hash_order;
mod health;
mod kafka3;
pub mod monitor;
mod overview;
mod partitions;
mod placement;
mod producer_ids;
mod quorum;
mod quotas;
mod records;
mod request;
mod scram;
pub mod secrets;
mod tokens;
mod topics;
mod turn;
pub mod units;

pub use brokers::{EarlyFencing, Evidence};
pub use config::{ConfigError, ControllerConfig};
pub use configs::Loggers;
pub use configs::outdated::{OutdatedConfig, outdated_configs};
pub use controller::{Controller, Statistics};
pub use credentials::CredentialView;
pub use features::UnsupportedLevel;
pub use health::describe_metadata;
pub use kafka3::has_only_kafka_3;
pub use overview::{BrokerOverview, OfflinePartition, Overview};
pub use quorate_metadata::bootstrap::BootstrapError;
