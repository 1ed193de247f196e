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

mod config;
mod connections;
mod error;
mod http;
mod server;
pub mod text;
pub mod uuid;
mod workload;

pub use config::listeners::split_host_port;
pub use config::report::Setting;
pub use config::security::{client_kerberos_environment, load_connector};
pub use config::{Config, keys};
pub use error::{Error, ErrorKind};
pub use quorate_controller::Loggers;
pub use quorate_controller::Statistics;
pub use quorate_network::Connector;
pub use server::Server;
pub use workload::Workload;
pub use workload::drive::RunningWorkload;
