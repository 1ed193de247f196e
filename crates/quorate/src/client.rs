//! Connects `--bootstrap-controller`, `--command-config` and stderr to the admin library.
//!
//! Their environment variables are read only when a command connects. As clap's defaults, they
//! would conflict with the flags that name a file or a directory instead.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Progress};
use quorate_server::{ClientConfig, split_host_port};

use crate::failure::Failure;
use crate::terminal::note;

const CONTROLLERS_VARIABLE: &str = "QUORATE_BOOTSTRAP_CONTROLLER";
const CONFIG_VARIABLE: &str = "QUORATE_COMMAND_CONFIG";

// How a command authenticates. A doc comment would replace each command's description.
#[derive(Debug, clap::Args)]
pub(crate) struct Security {
    /// Kafka client properties with security.protocol and the TLS and SASL settings, or a node's
    /// own properties file, to connect as that node.
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Security {
    /// Returns the connector for a command that works on files, and so ignores the environment.
    pub(crate) fn connector(&self) -> Result<Connector, Failure> {
        let Some(file) = &self.command_config else { return Ok(Connector::plaintext()) };
        Ok(load(file)?.1)
    }
}

/// Loads a file and its stores, and prints their warnings on stderr.
pub(crate) fn load(file: &Path) -> Result<(ClientConfig, Connector), Failure> {
    let config = ClientConfig::read(file)?;
    let connector = config
        .connector()
        .inspect_err(|_| crate::kerberos::restart_with(config.kerberos_environment()))?;
    connector.warnings().iter().for_each(|warning| note(&format!("warning: {warning}")));
    Ok((config, connector))
}

// The connection flags of a command that has subcommands.
#[derive(Debug, clap::Args)]
pub(crate) struct Controllers {
    /// The addresses of one or more controllers [default: from a node's file in --command-config,
    /// or $QUORATE_BOOTSTRAP_CONTROLLER]
    // kafka-metadata-quorum takes it before the subcommand.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    #[command(flatten)]
    security: Security,
}

impl Controllers {
    pub(crate) fn bootstrap(&self) -> Result<Bootstrap<'_>, Failure> {
        Ok(Bootstrap { controllers: &self.bootstrap_controller, security: &self.security })
    }
}

/// The controllers that a command contacts first, and how it authenticates.
#[derive(Clone, Copy)]
pub(crate) struct Bootstrap<'a> {
    pub(crate) controllers: &'a [String],
    pub(crate) security: &'a Security,
}

impl Bootstrap<'_> {
    /// Applies the defaults, and returns at least one address.
    ///
    /// A node's file on the command line takes precedence over the addresses in the environment,
    /// which may be those of another cluster.
    pub(crate) fn resolve(self) -> Result<(Vec<Endpoint>, Connector), Failure> {
        let given = self.controllers.iter().map(|entry| endpoint(entry));
        let mut endpoints = given.collect::<Result<Vec<_>, _>>()?;
        let origin = |it: Failure| it.next(format!("{CONFIG_VARIABLE} names this file"));
        let loaded = match (&self.security.command_config, variable(CONFIG_VARIABLE)) {
            (Some(file), _) => Some(load(file)?),
            (None, Some(file)) => Some(load(file.as_ref()).map_err(origin)?),
            (None, None) => None,
        };
        let (config, connector) = loaded.unzip();
        let from_file = || config.as_ref().map_or(Ok(Vec::new()), ClientConfig::controllers);
        if endpoints.is_empty() && self.security.command_config.is_some() {
            endpoints = from_file()?;
        }
        if endpoints.is_empty() {
            endpoints = match variable(CONTROLLERS_VARIABLE) {
                Some(list) => (list.to_string_lossy().split(','))
                    .map(|entry| parse_endpoint(CONTROLLERS_VARIABLE, entry))
                    .collect::<Result<_, _>>()?,
                None => from_file()?,
            };
        }
        if endpoints.is_empty() {
            return Err(Failure::new("--bootstrap-controller is required")
                .next("for example: --bootstrap-controller c1.example.com:9093")
                .next(format!(
                    "or set {CONTROLLERS_VARIABLE}, or pass a node's file with --command-config"
                )));
        }
        Ok((endpoints, connector.unwrap_or_else(Connector::plaintext)))
    }

    /// Returns whether no flag or variable says anything about a connection.
    pub(crate) fn is_unset(self) -> bool {
        self.controllers.is_empty()
            && self.security.command_config.is_none()
            && variable(CONTROLLERS_VARIABLE).or(variable(CONFIG_VARIABLE)).is_none()
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Creates a client that reports its progress on stderr.
pub(crate) fn admin(bootstrap: Bootstrap<'_>, timeout_s: u64) -> Result<Admin, Failure> {
    let (endpoints, connector) = bootstrap.resolve()?;
    let admin = Admin::new(endpoints)
        .with_connector(connector)
        .with_timeout(Duration::from_secs(timeout_s));
    Ok(admin.with_progress(move |progress| match progress {
        Progress::Waiting(why) => note(&format!("waiting up to {timeout_s} s: {why}")),
        Progress::Voters(voters) => note(&format!("the voters are {voters}")),
        _ => {}
    }))
}

/// Parses one entry of `--bootstrap-controller`.
pub(crate) fn endpoint(entry: &str) -> Result<Endpoint, Failure> {
    parse_endpoint("--bootstrap-controller", entry)
}

pub(crate) fn parse_endpoint(origin: &str, entry: &str) -> Result<Endpoint, Failure> {
    match split_host_port(entry.trim()) {
        Some((host, port)) if !host.is_empty() && port > 0 => Ok(Endpoint::new(host, port)),
        _ => Err(Failure::new(format!("{origin} has {entry}, which is not HOST:PORT"))
            .next("for example c1.example.com:9093")),
    }
}
