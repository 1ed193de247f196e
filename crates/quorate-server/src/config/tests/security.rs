use super::with;
use crate::config::keys::Support;

const SASL_SSL: &str = "listener.security.protocol.map=CONTROLLER:SASL_SSL\n\
    sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN";

/// The effect of `key`, and all warnings.
fn check(key: &str, value: &str) -> (Support, String) {
    let config = with(&format!("{SASL_SSL}\n{key}={value}")).unwrap();
    let setting = config.settings().into_iter().find(|setting| setting.key == key).unwrap();
    (setting.support, config.warnings.join("\n"))
}

#[test]
fn an_ignored_key_is_not_honoured_and_its_spelling_is_given() {
    let own = |key| format!("listener.name.controller.{key}");
    let mechanism = "sasl.mechanism.controller.protocol";
    for (wrong, right, value) in [
        ("listener.name.CONTROLLER.ssl.client.auth".to_owned(), own("ssl.client.auth"), "required"),
        ("ssl.client.auth".to_owned(), own("ssl.client.auth"), "required"),
        (own("plian.sasl.jaas.config"), own("plain.sasl.jaas.config"), "x"),
        (own("PLAIN.connections.max.reauth.ms"), own("plain.connections.max.reauth.ms"), "1"),
        (own("plain.ssl.keystore.type"), own("ssl.keystore.type"), "PEM"),
        (own(mechanism), mechanism.to_owned(), "PLAIN"),
    ] {
        let (support, warnings) = check(&wrong, value);
        assert_ne!(support, Support::Honoured, "{wrong}");
        assert!(warnings.contains(&format!(" {right}")), "{wrong}: {warnings}");
        assert_eq!(check(&right, value), (Support::Honoured, String::new()), "{right}");
    }
    for unused in [own("sasl.jaas.config"), own("gssapi.sasl.jaas.config")] {
        assert_eq!(check(&unused, "x").0, Support::Irrelevant, "{unused}");
    }
}

#[test]
fn a_mechanism_that_controllers_cannot_use_causes_a_warning() {
    let warnings = |mechanism| check("sasl.mechanism.controller.protocol", mechanism).1;
    assert!(warnings("SCRAM-SHA-512").contains("cannot form a quorum"));
    assert!(warnings("OAUTHBEARER").contains("is not in sasl.enabled.mechanisms"));
}
