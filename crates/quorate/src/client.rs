//! Connects the flags that select a cluster, and stderr, to the admin library.
//!
//! Their environment variables are read only when a command connects. As clap's defaults, they
//! would conflict with the flags that name a file or a directory instead.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Progress, block_on, log_dirs};
use quorate_server::{ClientConfig, split_host_port};

use crate::failure::Failure;
use crate::terminal::note;

const CONTROLLERS_VARIABLE: &str = "QUORATE_BOOTSTRAP_CONTROLLER";
pub(crate) const CONFIG_VARIABLE: &str = "QUORATE_COMMAND_CONFIG";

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
fn load(file: &Path) -> Result<(ClientConfig, Connector), Failure> {
    let config = ClientConfig::read(file)?;
    let connector = config
        .connector()
        .inspect_err(|_| crate::kerberos::restart_with(config.kerberos_environment()))?;
    connector.warnings().iter().for_each(|warning| note(&format!("warning: {warning}")));
    Ok((config, connector))
}

// The flags that lead to the brokers.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Brokers {
    /// The addresses of one or more brokers. They can replace --bootstrap-controller while there is
    /// a leader. Commands that move partitions also read the sizes and disks through them.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// Kafka client properties with the TLS and SASL settings for the brokers [default: those of
    /// --command-config if --bootstrap-server is the only address, and otherwise none]
    #[arg(long, global = true, value_name = "FILE")]
    broker_config: Option<PathBuf>,
    /// The connector with which a broker has named the controllers.
    #[arg(skip)]
    working: Option<Connector>,
}

impl Brokers {
    pub(crate) fn are_given(&self) -> bool {
        !self.bootstrap_server.is_empty() || self.broker_config.is_some()
    }

    pub(crate) fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        self.bootstrap_server.iter().map(|it| parse_endpoint("--bootstrap-server", it)).collect()
    }

    pub(crate) fn connector(&self) -> Result<Connector, Failure> {
        match (&self.working, &self.broker_config) {
            (None, Some(file)) => Ok(load(file)?.1),
            (working, _) => Ok(working.clone().unwrap_or_else(Connector::plaintext)),
        }
    }

    fn find_controllers(&mut self, default: &Connector) -> Result<Vec<Endpoint>, Failure> {
        let connector =
            if self.broker_config.is_some() { self.connector()? } else { default.clone() };
        let found = block_on(log_dirs::controllers(&connector, &self.endpoints()?));
        self.working = Some(connector);
        let controllers = found.map_err(|error| {
            Failure::new(format!(
                "cannot find the controllers through a broker: {}",
                error.message()
            ))
            .next(
                "check --bootstrap-server, and the settings in --broker-config or --command-config",
            )
            .next("if the brokers are down or the quorum has no leader, use --bootstrap-controller")
        })?;
        // The broker has just reached the leader, so no waiting would help this command.
        block_on(log_dirs::reach_any(default, &controllers)).map_err(|error| {
            let addresses = Vec::from_iter(controllers.iter().map(Endpoint::to_string));
            Failure::new(format!(
                "a broker has named the controllers at {}, but none can be reached from here: {}",
                addresses.join(", ").escape_debug(),
                error.message()
            ))
            .next("run the command where the controllers can be reached, such as on a broker's host or in its container")
            .next("if their ports are published at other addresses, pass those with --bootstrap-controller")
        })?;
        Ok(controllers)
    }
}

// The flags that select a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Controllers {
    /// The addresses of the controllers. List all of them if one may be down [default: from the
    /// file of --command-config, or $QUORATE_BOOTSTRAP_CONTROLLER]
    // kafka-metadata-quorum takes it before the subcommand.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    #[command(flatten)]
    security: Security,
    #[command(flatten)]
    brokers: Brokers,
}

impl Controllers {
    pub(crate) fn bootstrap(&self) -> Bootstrap<'_> {
        let Controllers { bootstrap_controller: controllers, security, brokers } = self;
        Bootstrap { controllers, security, brokers }
    }
}

/// The nodes that a command contacts first, and how it authenticates.
#[derive(Clone, Copy)]
pub(crate) struct Bootstrap<'a> {
    pub(crate) controllers: &'a [String],
    pub(crate) security: &'a Security,
    pub(crate) brokers: &'a Brokers,
}

/// The result of [`Bootstrap::resolve`].
pub(crate) struct Target {
    /// At least one address.
    pub(crate) controllers: Vec<Endpoint>,
    pub(crate) connector: Connector,
    pub(crate) brokers: Brokers,
    /// The controllers are from a variable or a file, and `--bootstrap-server` may mean others.
    pub(crate) are_defaults: bool,
    /// The brokers in the file of `--command-config`, if the controllers are from the variable.
    pub(crate) brokers_in_file: Vec<Endpoint>,
}

/// The source of the controllers, if a command has `--bootstrap-server` and also a default for them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Prefer {
    Brokers,
    /// Like `Brokers`, for commands that also ask the brokers if the controllers are given.
    CommandLine,
    /// For commands that use both, and that check that they are one cluster.
    Defaults,
}

impl Bootstrap<'_> {
    /// Applies the defaults. The command line takes precedence over the addresses in the
    /// environment, which may be those of another cluster.
    pub(crate) fn resolve(self, prefer: Prefer) -> Result<Target, Failure> {
        let given = self.controllers.iter().map(|entry| endpoint(entry));
        let mut controllers = given.collect::<Result<Vec<_>, _>>()?;
        let origin = |it: Failure| it.next(format!("{CONFIG_VARIABLE} names this file"));
        let loaded = match (&self.security.command_config, variable(CONFIG_VARIABLE)) {
            (Some(file), _) => Some(load(file)?),
            (None, Some(file)) => Some(load(file.as_ref()).map_err(origin)?),
            (None, None) => None,
        };
        let (config, connector) = loaded.unzip();
        let (connector, mut brokers) =
            (connector.unwrap_or_else(Connector::plaintext), self.brokers.clone());
        let from_file = || config.as_ref().map_or(Ok(Vec::new()), ClientConfig::controllers);
        let mut brokers_in_file = Vec::new();
        let has_brokers = !brokers.bootstrap_server.is_empty();
        if !has_brokers || prefer == Prefer::Defaults {
            if controllers.is_empty() && self.security.command_config.is_some() {
                controllers = from_file()?;
            }
            if controllers.is_empty() {
                if let Some(config) = &config
                    && self.security.command_config.is_some()
                    && variable(CONTROLLERS_VARIABLE).is_some()
                {
                    // The file may be meant only for its credentials, so a bad address is no error.
                    brokers_in_file = config.brokers().unwrap_or_default();
                }
                controllers = match variable(CONTROLLERS_VARIABLE) {
                    Some(list) => (list.to_string_lossy().split(','))
                        .map(|entry| parse_endpoint(CONTROLLERS_VARIABLE, entry))
                        .collect::<Result<_, _>>()?,
                    None => from_file()?,
                };
                if let Some(first) = controllers.first().filter(|_| has_brokers) {
                    note(&format!(
                        "using the controllers at {first}, from {CONTROLLERS_VARIABLE} or {CONFIG_VARIABLE}"
                    ));
                }
            }
        }
        let are_defaults = self.controllers.is_empty() && !controllers.is_empty();
        if let Some(config) = config.filter(|_| controllers.is_empty() && !has_brokers) {
            brokers.bootstrap_server.extend(config.brokers()?.iter().map(Endpoint::to_string));
        }
        if controllers.is_empty() && !brokers.bootstrap_server.is_empty() {
            controllers = brokers.find_controllers(&connector)?;
        } else if prefer == Prefer::Brokers && brokers.are_given() && !controllers.is_empty() {
            note(
                "warning: the controllers are known, so --bootstrap-server and --broker-config are ignored",
            );
        }
        if controllers.is_empty() {
            return Err(Failure::new("--bootstrap-controller is required")
                .next("for example: --bootstrap-controller c1.example.com:9093")
                .next(format!(
                    "or set {CONTROLLERS_VARIABLE}, pass a node's file with --command-config, or \
                     name a broker with --bootstrap-server"
                )));
        }
        Ok(Target { controllers, connector, brokers, are_defaults, brokers_in_file })
    }

    /// Returns whether no flag or variable says anything about a connection.
    pub(crate) fn is_unset(self) -> bool {
        self.controllers.is_empty()
            && !self.brokers.are_given()
            && self.security.command_config.is_none()
            && variable(CONTROLLERS_VARIABLE).or(variable(CONFIG_VARIABLE)).is_none()
    }
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

impl Target {
    /// Creates a client that reports its progress on stderr.
    pub(crate) fn admin(&self, timeout_s: u64) -> Admin {
        let admin = Admin::new(self.controllers.clone())
            .with_connector(self.connector.clone())
            .with_timeout(Duration::from_secs(timeout_s));
        admin.with_progress(move |progress| match progress {
            Progress::Waiting(why) => note(&format!("waiting up to {timeout_s} s: {why}")),
            Progress::Voters(voters) => note(&format!("the voters are {voters}")),
            _ => {}
        })
    }
}

/// Creates the client of a command that needs only the controllers.
pub(crate) fn admin(bootstrap: Bootstrap<'_>, timeout_s: u64) -> Result<Admin, Failure> {
    Ok(bootstrap.resolve(Prefer::Brokers)?.admin(timeout_s))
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
