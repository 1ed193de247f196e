//! Connects `--bootstrap-controller` and stderr to the admin library.

use std::time::Duration;

use quorate_admin::{Admin, Endpoint, Progress};
use quorate_server::split_host_port;

use crate::failure::Failure;
use crate::terminal::note;

/// Creates a client that reports its progress on stderr.
pub(crate) fn admin(bootstrap: &[String], timeout_s: u64) -> Result<Admin, Failure> {
    let bootstrap: Result<Vec<_>, _> = bootstrap.iter().map(|entry| endpoint(entry)).collect();
    let admin = Admin::new(bootstrap?).with_timeout(Duration::from_secs(timeout_s));
    Ok(admin.with_progress(move |progress| match progress {
        Progress::Waiting(why) => note(&format!("waiting up to {timeout_s} s: {why}")),
        Progress::Voters(voters) => note(&format!("the voters are {voters}")),
        _ => {}
    }))
}

/// Parses one entry of `--bootstrap-controller`.
pub(crate) fn endpoint(entry: &str) -> Result<Endpoint, Failure> {
    match split_host_port(entry.trim()) {
        Some((host, port)) if !host.is_empty() && port > 0 => Ok(Endpoint::new(host, port)),
        _ => {
            Err(Failure::new(format!("--bootstrap-controller has {entry}, which is not HOST:PORT"))
                .next("for example c1.example.com:9093"))
        }
    }
}
