//! Removes secrets from metadata records before they are printed.

use quorate_controller::secrets::is_secret;
use quorate_metadata::BROKER_RESOURCE;
use quorate_server::keys;
use quorate_server::text::HIDDEN;
use quorate_wire::metadata::MetadataRecord;

/// Replaces sensitive config values with `[hidden]`, and empties SCRAM salts and keys.
pub fn mask(record: &mut MetadataRecord) {
    match record {
        MetadataRecord::Config(config) => {
            let Some(value) = &config.value else { return };
            // As in Kafka, an unknown broker config is sensitive: it may be a plug-in's password.
            let is_broker = config.resource_type == BROKER_RESOURCE
                && (config.resource_name.is_empty() || config.resource_name.parse::<i32>().is_ok());
            if is_secret(&config.name, value) || (is_broker && !keys::is_known(&config.name)) {
                config.value = Some(HIDDEN.to_owned());
            }
        }
        MetadataRecord::UserScramCredential(user) => {
            (user.salt, user.stored_key, user.server_key) = Default::default();
        }
        _ => {}
    }
}
