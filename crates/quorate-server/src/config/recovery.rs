//! Loads as much of a node's configuration as a recovery needs.

use std::path::Path;

use super::properties::{BOM, Properties, Value};
use super::{directories, roles};
use crate::{Config, Error};

const ROLES: &str = "process.roles";
const IDENTITY: [&str; 3] = [ROLES, "node.id", "broker.id"];
/// Values for the mandatory keys. A recovery makes no connection on behalf of a broker.
const PLACEHOLDERS: [(&str, &str); 3] = [
    ("controller.listener.names", "CONTROLLER"),
    ("controller.quorum.bootstrap.servers", "localhost:9093"),
    ("listeners", "PLAINTEXT://localhost:9092"),
];

impl Config {
    /// Like [`Config::load_with_overrides`], but for a node that is only a broker, just the id, the
    /// roles and the directories are real. Its other keys may need the environment of its service.
    pub fn load_for_recovery(file: &Path, overrides: &[(&str, &str)]) -> Result<Config, Error> {
        let step = "pass the path of the node's properties file";
        let mut properties = Properties::read_unresolved(file, overrides, step)?;
        properties.providers.resolve(properties.values.iter_mut().filter(|(key, _)| *key == ROLES));
        let (is_controller, _) = roles(&properties)?;
        if !is_controller {
            let needed = [IDENTITY, directories::KEYS].concat();
            properties
                .values
                .retain(|key, _| needed.iter().any(|it| key.trim_start_matches(BOM) == *it));
            properties.values.extend(PLACEHOLDERS.map(|(key, text)| {
                (key.to_owned(), Value { text: text.to_owned(), ..Value::default() })
            }));
        }
        properties.providers.resolve(properties.values.iter_mut().filter(|(key, _)| *key != ROLES));
        Config::new(&properties)
    }
}
