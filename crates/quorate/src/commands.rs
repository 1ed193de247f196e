//! One module a subcommand.

pub(crate) mod backup;
pub(crate) mod broker;
pub(crate) mod config;
pub(crate) mod container;
pub(crate) mod dev;
pub(crate) mod doctor;
mod existence;
pub(crate) mod format;
pub(crate) mod generate;
pub(crate) mod info;
pub(crate) mod log;
pub(crate) mod metadata;
pub(crate) mod migrate;
pub(crate) mod moves;
pub(crate) mod quorum;
pub(crate) mod recover;
pub(crate) mod run;
pub(crate) mod snapshot;
