//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Kafka's KRaft controller (KIP-631) as a [`Service`](quorate_driver::service::Service).
//!
//! Create a [`Controller`] from a [`ControllerConfig`] and [`Hooks`], and run it on a node or in a
//! [`ServiceHost`](quorate_driver::service::ServiceHost). It has no I/O, threads or clock: the same
//! inputs and seed give the same records and responses.
//!
//! Every node replays committed records into a metadata image. The Raft leader becomes the active
//! controller. It handles a request against the latest state, which includes its own uncommitted
//! records, and holds the response until those records are committed. When it loses the
//! leadership, it rolls them back and fails open requests with NOT_CONTROLLER.
//!
//! To add an API, write its handler in the module of its domain, and name the handler in the API's
//! line of the table in `service/apis.rs`. `docs/reference/controller.md` lists the APIs, configuration
//! keys, limits and differences from Kafka.
//!
//! # Layers
//!
//! A file imports only from its own layer or a lower one. `tests/controller/layers.rs` checks that.
//!
//! | Layer, from the top | Job |
//! |---|---|
//! | `service` | Events, the table of APIs, the activation, and reports |
//! | `moves` | The execution of plans, and healing |
//! | `health` | The census, each broker's condition, and the findings |
//! | `brokers`, `partitions`, `topics`, `configs`, `features`, `controllers`, `security` | Kafka's domains |
//! | `turn`, `settings` | What every handler gets: its request, the log, the authorizer, the settings, and the definitions of configs |

mod brokers;
mod configs;
mod controllers;
mod features;
mod health;
mod moves;
mod partitions;
mod security;
mod service;
mod settings;
mod topics;
mod turn;

pub use brokers::{EarlyFencing, Evidence};
pub use configs::outdated::{OutdatedConfig, outdated_configs};
pub use features::UnsupportedLevel;
pub use health::describe_metadata;
pub use moves::{DiskReader, Inquiry, Worker};
pub use quorate_metadata::bootstrap::BootstrapError;
pub use security::credentials::CredentialView;
pub use service::controller::{Controller, Statistics};
pub use service::hooks::Hooks;
pub use service::overview::{BrokerOverview, OfflinePartition, Overview};
pub use settings::{ConfigError, ControllerConfig, secrets, units};
pub use turn::kafka3::has_only_kafka_3;
pub use turn::loggers::Loggers;
pub use turn::monitor;
pub use turn::rejections::RejectionSource;
