//! The keys of the controller service. They are checked only before a node runs, because `format`
//! and `info` also read the files of Java nodes.

use quorate_controller::ControllerConfig;
use quorate_core::Endpoints;

use super::directories;
use super::keys::{self, Support};
use crate::text::abbreviate;
use crate::{Config, Error};

impl Config {
    pub(crate) fn controller_config(&self, cluster_id: &str) -> Result<ControllerConfig, Error> {
        let mut config = ControllerConfig::new(self.node, cluster_id, self.listeners.endpoints());
        config.static_voters = self.static_voters.iter().map(|(id, _)| *id).collect();
        let protocols = self.listeners.protocols.iter();
        config.security_protocols = protocols.map(|(name, p)| (name.clone(), p.code())).collect();
        self.apply(&mut config).into_iter().next().map_or(Ok(config), Err)
    }

    pub(crate) fn has_authorizer(&self) -> bool {
        self.properties.get("authorizer.class.name").is_some_and(|class| !class.is_empty())
    }

    pub(super) fn controller_problems(&self) -> Vec<Error> {
        self.apply(&mut ControllerConfig::new(self.node, "", Endpoints::new()))
    }

    fn apply(&self, config: &mut ControllerConfig) -> Vec<Error> {
        let properties = &self.properties;
        let mut errors = Vec::new();
        for key in properties.values.keys() {
            let value = properties.get(key).unwrap_or("");
            config.report(key, if properties.looks_secret(key) { "" } else { value });
            let honoured = keys::TABLE.get(&**key).is_some_and(|k| k.support == Support::Honoured);
            // Quorate 0.1.0 may have used a variable as the name of a directory.
            if honoured
                && !keys::is_security(key)
                && !directories::KEYS.contains(&&**key)
                && let Err(error) = properties.check_resolved(key)
            {
                errors.push(error);
            } else if keys::support(key, &[]) != Support::Unsupported
                && let Err(error) = config.set(key, value)
            {
                let error = match properties.is_secret(key) {
                    true => properties.bad(key, "is invalid"),
                    false => properties.failure(abbreviate(&error.to_string())),
                };
                errors.push(error.next(format!("correct the value of {key}")));
            }
        }
        errors
    }
}
