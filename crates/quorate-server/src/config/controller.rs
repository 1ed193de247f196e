//! The keys of the controller service. They are checked only before a node runs, because `format`
//! and `info` also read the files of Java nodes.

use quorate_controller::ControllerConfig;

use super::properties::Properties;
use crate::{Config, Error};

const AUTHORIZER: &str = "authorizer.class.name";

/// Returns the controller's keys that have a value.
pub(super) fn settings(properties: &Properties) -> Vec<(&'static str, String)> {
    let keys = [AUTHORIZER].into_iter().chain(ControllerConfig::keys());
    keys.filter_map(|key| Some((key, properties.text(key)?.to_owned()))).collect()
}

impl Config {
    pub(crate) fn controller_config(&self, cluster_id: &str) -> Result<ControllerConfig, Error> {
        let file = self.file.display();
        let mut config = ControllerConfig::new(self.node, cluster_id, self.listeners.endpoints());
        config.static_voters = self.static_voters.iter().map(|(id, _)| *id).collect();
        for (key, value) in &self.controller_settings {
            if *key == AUTHORIZER {
                let value = value.escape_debug();
                let message = format!(
                    "{file}: {key}={value} is not supported: Quorate has no authorizer yet, so \
                     any client could delete topics or remove voters"
                );
                return Err(Error::config(message).next(
                    "keep Apache Kafka's controllers if you rely on ACLs; otherwise remove the line",
                ));
            }
            // This also rejects the keys that name Java policy classes.
            config.set(key, value).map_err(|error| Error::config(format!("{file}: {error}")))?;
        }
        Ok(config)
    }
}
