//! Keeps the key table, the controller and the configuration reference in step.

use quorate_controller::ControllerConfig;

use super::*;
use crate::keys::Support;

fn render() -> String {
    let mut page = String::new();
    let mut in_list = false;
    for line in keys::SOURCE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some((class, title)) = line.strip_prefix('[').and_then(|l| l.split_once("] ")) {
            page += &format!("\n### {title} ({class})\n\n");
            in_list = false;
        } else if let Some(paragraph) = line.strip_prefix("> ") {
            page += &format!("{paragraph}\n\n");
        } else {
            let name = line.split(' ').next().unwrap();
            let keys::Key { support, default, description } = keys::TABLE[name];
            let default = if default.is_empty() { "none".into() } else { format!("`{default}`") };
            let (header, row) = match (support, description) {
                (Support::Irrelevant, _) => ("", format!("- `{name}`\n")),
                (_, "") => {
                    ("| Key | Default |\n|---|---|\n", format!("| `{name}` | {default} |\n"))
                }
                _ => (
                    "| Key | Default | Description |\n|---|---|---|\n",
                    format!("| `{name}` | {default} | {description} |\n"),
                ),
            };
            page.extend([if in_list { "" } else { header }, &row]);
            in_list = true;
        }
    }
    page
}

#[test]
fn the_reference_is_current() {
    const MARKER: &str = "keys.txt. -->\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (introduction, generated) = page.split_once(MARKER).unwrap();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, [introduction, MARKER, &render()].concat()).unwrap();
    } else {
        assert!(generated == render(), "run UPDATE=1 cargo test -p quorate-server reference");
    }
}

#[test]
fn every_key_of_the_controller_is_honoured_or_refused() {
    let ignored: Vec<_> = ControllerConfig::keys()
        .filter(|key| !matches!(keys::support(key, &[]), Support::Honoured | Support::Unsupported))
        .collect();
    assert!(ignored.is_empty(), "move to an [honoured] section of keys.txt: {ignored:?}");
}

/// A key that is listed as honoured but never read would accept any value.
#[test]
fn honoured_numbers_and_flags_are_validated_and_accept_their_default() {
    for (name, key) in keys::TABLE.iter().filter(|(_, key)| key.support == Support::Honoured) {
        if keys::is_security(name) {
            // Only a listener with that protocol and mechanism reads the key.
            assert!(!key.description.is_empty(), "describe {name} in keys.txt");
        } else if key.default.parse::<f64>().is_ok() || key.default.parse::<bool>().is_ok() {
            runs(&format!("{name}={}", key.default)).unwrap();
            for value in ["", "x"] {
                assert!(runs(&format!("{name}={value}")).expect_err(name).contains(name));
            }
        }
    }
}

#[test]
fn java_plugins_are_refused_by_name() {
    for (name, key) in keys::TABLE.iter().filter(|(_, key)| key.support == Support::Unsupported) {
        for line in [format!("{name}=a.B"), format!("listener.name.controller.{name}=a.B")] {
            assert!(runs(&line).unwrap_err().contains(&format!("{line} is not supported")));
        }
        runs(&format!("{name}={}\nlistener.name.external.{name}=a.B", key.default)).unwrap();
    }
}

#[test]
fn strimzis_classes_for_brokers_are_accepted() {
    let quotas = "client.quota.callback.class=io.strimzi.kafka.quotas.StaticQuotaCallback";
    let builder =
        "principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder";
    let config =
        with(&format!("{quotas}\nclient.quota.callback.static.fetch=1\n{builder}")).unwrap();
    config.check_can_run().unwrap();
    assert_eq!(config.warnings, [""; 0]);
    assert!(config.settings().iter().all(|setting| setting.support != Support::Unsupported));
    let sasl = "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT";
    runs(&format!("{sasl}\n{quotas}")).unwrap();
    assert!(runs(&format!("{sasl}\n{builder}")).unwrap_err().contains("is not supported"));
    let keycloak = "io.strimzi.kafka.oauth.server.authorizer.KeycloakAuthorizer";
    assert!(runs(&format!("authorizer.class.name={keycloak}")).unwrap_err().contains(keycloak));
}

#[test]
fn plugins_that_affect_neither_security_nor_data_cause_a_warning() {
    for key in ["metric.reporters", "kafka.metrics.reporters", "security.providers"] {
        let config = with(&format!("{key}=a.B")).unwrap();
        config.check_can_run().unwrap();
        assert!(config.warnings[0].contains(&format!("{key} is ignored")));
        assert!(with(&format!("{key}=")).unwrap().warnings.is_empty());
    }
}

#[test]
fn no_honoured_key_runs_with_an_unresolved_variable() {
    for (name, _) in keys::TABLE.iter().filter(|(_, key)| key.support == Support::Honoured) {
        // `log.dirs` takes precedence over `log.dir`.
        if *name != "log.dir" {
            let secure = "listener.security.protocol.map=CONTROLLER:SASL_SSL";
            let message = runs(&format!("{secure}\n{name}=${{v:a}}")).expect_err(name);
            assert!(message.contains(name) && message.contains("config.providers"), "{message}");
        }
    }
}

#[test]
fn a_custom_provider_is_refused_only_where_its_value_is_needed() {
    let uses = |key| {
        with(&format!("config.providers=v\nconfig.providers.v.class=a.Vault\n{key}=${{v:a}}"))
    };
    let config = uses("ssl.key.password").unwrap();
    config.check_can_run().unwrap();
    assert!(config.warnings[0].contains("a config provider is ignored"));
    // `format` and `info` only load the file.
    let message =
        uses("delegation.token.secret.key").unwrap().check_can_run().unwrap_err().to_string();
    assert!(message.contains("config.providers.v.class=a.Vault is not supported"), "{message}");
}
