//! A Kafka controller: a Raft node that runs the controller service, configured from Kafka's
//! `controller.properties`.
//!
//! Load a [`Config`] and pass it to [`Server::start`]. The caller handles signals and logging.
//!
//! ```no_run
//! use quorate_server::{Config, Server};
//!
//! # async fn run() -> Result<(), quorate_server::Error> {
//! let config = Config::load("controller.properties".as_ref())?;
//! let server = Server::start(&config, quorate_storage::RealFs)?;
//! server.node().stopped().await;
//! # Ok(())
//! # }
//! ```

mod broker_monitor;
mod config;
mod connections;
mod disk_reader;
mod dry_run;
mod error;
mod exposure;
mod http;
pub mod process;
mod server;
pub mod text;
pub mod uuid;

pub use config::client::ClientConfig;
pub use config::client::load_connector;
pub use config::exporters::is_exporter_agent;
pub use config::listeners::split_host_port;
pub use config::report::Setting;
pub use config::{Config, keys};
pub use dry_run::DryRun;
pub use error::{Error, ErrorKind};
pub use http::count_dropped_log_lines;
pub use http::inspector::Inspector;
pub use http::status::{plan_as_json, pool_as_json};
pub use quorate_controller::Loggers;
pub use quorate_controller::Statistics;
pub use quorate_network::Connector;
pub use server::Server;
