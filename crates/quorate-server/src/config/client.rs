//! The file of `--command-config`: Kafka's client properties, or a node's own configuration.

use std::collections::HashSet;
use std::path::Path;

use quorate_core::Endpoint;
use quorate_network::{Connector, sasl};

use super::properties::Properties;
use super::{keys, listeners, quorum, security};
use crate::Error;

/// The settings with which a command connects to the controllers.
///
/// Only the keys for that connection have to be valid. The rest of a node's file can depend on
/// variables and overrides that only its service has.
#[derive(Debug)]
pub struct ClientConfig(Properties);

impl ClientConfig {
    /// Reads the file, and applies its config providers.
    pub fn read(file: &Path) -> Result<ClientConfig, Error> {
        const NEXT: &str =
            "pass a client's or a node's properties file with --command-config or --broker-config";
        Properties::read_as(file, &[], NEXT).map(ClientConfig)
    }

    /// Kafka's `add-controller` takes a node's file with client properties added. Those then apply.
    fn connects_as_node(&self) -> bool {
        let has = |key| self.0.get(key).is_some();
        !has("security.protocol") && (has("process.roles") || has("controller.listener.names"))
    }

    /// Loads the stores and the SASL settings.
    pub fn connector(&self) -> Result<Connector, Error> {
        let properties = &self.0;
        let check_resolved = |is_used: &dyn Fn(&str) -> bool| {
            let mut used = properties.values.keys().filter(|key| is_used(key));
            used.try_for_each(|key| properties.check_resolved(key))
        };
        let settings = properties.reloading_settings();
        let connector = if self.connects_as_node() {
            let (name, protocol) = listeners::first_controller_listener(properties)?;
            check_resolved(&|key| security::applies_to(key, &name, protocol))?;
            Connector::for_listener(&settings, &name, protocol)
        } else {
            check_resolved(&|key| {
                keys::is_security(key) || ["security.protocol", "sasl.mechanism"].contains(&key)
            })?;
            Connector::new(&settings)
        };
        connector.map_err(|error| properties.security_error(&error))
    }

    /// Returns the bootstrap servers and static voters of a node's file, without duplicates, or else
    /// a client's `bootstrap.controllers`.
    pub fn controllers(&self) -> Result<Vec<Endpoint>, Error> {
        let (mut all, mut seen) = (quorum::bootstrap_servers(&self.0)?, HashSet::new());
        all.extend(quorum::static_voters(&self.0)?.into_iter().map(|(_, endpoint)| endpoint));
        all.retain(|endpoint| seen.insert(endpoint.to_string()));
        if all.is_empty() { quorum::addresses(&self.0, "bootstrap.controllers") } else { Ok(all) }
    }

    /// Returns a client's `bootstrap.servers`.
    pub fn brokers(&self) -> Result<Vec<Endpoint>, Error> {
        quorum::addresses(&self.0, "bootstrap.servers")
    }

    /// Returns the environment variables that this process lacks for the file's Kerberos settings. See
    /// [`Config::kerberos_environment`](crate::Config::kerberos_environment).
    pub fn kerberos_environment(&self) -> Vec<(&'static str, String)> {
        let settings = self.0.settings();
        if !self.connects_as_node() {
            return sasl::kerberos_environment_for_tool(&settings);
        }
        match listeners::first_controller_listener(&self.0) {
            Ok((name, protocol)) if protocol.has_sasl() => {
                sasl::kerberos_environment_for_server(&settings, [name.as_str()])
            }
            _ => Vec::new(),
        }
    }
}

/// Reads a file as `--command-config` does, and loads the stores that it names. Config providers
/// apply.
///
/// The file has Kafka's client properties, or is the configuration of a controller or broker. For a
/// node's file without `security.protocol`, the result connects to the controllers as that node.
pub fn load_connector(file: &Path) -> Result<Connector, Error> {
    ClientConfig::read(file)?.connector()
}
