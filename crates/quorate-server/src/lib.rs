//! The parts of a Quorate controller process: its configuration and its test workload.

mod config;
mod error;
pub mod uuid;
mod workload;

pub use config::Config;
pub use config::listeners::split_host_port;
pub use error::{Error, ErrorKind};
pub use workload::Workload;
pub use workload::drive::{RunningWorkload, start as start_workload};
