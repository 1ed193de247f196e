//! Tests of the `quorate` command. They share one binary, which is faster to build than several.

mod addresses;
mod admin;
mod alarms;
mod audit;
mod authorization;
mod backup;
mod broker;
mod config;
mod connection_limits;
mod container;
mod disk_failure;
mod embedded;
mod environment;
mod exporters;
mod file_modes;
mod format;
mod generate;
mod host;
mod launcher;
mod log;
mod log_file;
mod metadata;
mod names;
mod old_releases;
#[path = "../../../quorate-offline/src/recovery/tests/records.rs"]
mod records;
mod recover;
mod repair;
mod run;
mod security;
mod server;
mod snapshot;
mod start_scripts;
mod support;
mod voter_list;
mod voters;
