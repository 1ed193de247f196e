//! Connects `--bootstrap-controller` and stderr to the admin library.

use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Progress};
use quorate_server::{client_kerberos_environment, load_connector, split_host_port};

use crate::failure::Failure;
use crate::terminal::note;

// How a command authenticates. A doc comment would replace each command's description.
#[derive(Debug, clap::Args)]
pub(crate) struct Security {
    /// Kafka client properties with security.protocol and the TLS and SASL settings.
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Security {
    /// Loads the file and its stores, and prints their warnings on stderr.
    pub(crate) fn connector(&self) -> Result<Connector, Failure> {
        let Some(file) = &self.command_config else { return Ok(Connector::plaintext()) };
        let connector = load_connector(file)
            .inspect_err(|_| crate::kerberos::restart_with(client_kerberos_environment(file)))?;
        connector.warnings().iter().for_each(|warning| note(&format!("warning: {warning}")));
        Ok(connector)
    }
}

// The connection flags of a command that has subcommands.
#[derive(Debug, clap::Args)]
pub(crate) struct Controllers {
    /// The addresses of one or more controllers (required).
    // kafka-metadata-quorum takes it before the subcommand, and clap cannot require a global flag.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    #[command(flatten)]
    security: Security,
}

impl Controllers {
    pub(crate) fn bootstrap(&self) -> Result<Bootstrap<'_>, Failure> {
        if self.bootstrap_controller.is_empty() {
            return Err(Failure::new("--bootstrap-controller is required")
                .next("for example: --bootstrap-controller c1.example.com:9093"));
        }
        Ok(Bootstrap { controllers: &self.bootstrap_controller, security: &self.security })
    }
}

/// The controllers that a command contacts first, and how it authenticates.
#[derive(Clone, Copy)]
pub(crate) struct Bootstrap<'a> {
    pub(crate) controllers: &'a [String],
    pub(crate) security: &'a Security,
}

/// Creates a client that reports its progress on stderr.
pub(crate) fn admin(bootstrap: Bootstrap<'_>, timeout_s: u64) -> Result<Admin, Failure> {
    let endpoints: Result<Vec<_>, _> =
        bootstrap.controllers.iter().map(|entry| endpoint(entry)).collect();
    let admin = Admin::new(endpoints?)
        .with_connector(bootstrap.security.connector()?)
        .with_timeout(Duration::from_secs(timeout_s));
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
