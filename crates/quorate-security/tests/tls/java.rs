//! Names, mapping rules and certification paths, against results recorded from Java.

use quorate_security::tls::{PrincipalRules, distinguished_name};
use quorate_testkit::pki::Authority;
use serde_json::Value;

use super::*;

fn cases(file: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(data(file)).unwrap();
    assert!(text.lines().count() > 30);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn map(rules: &str, name: &str) -> Result<String, String> {
    PrincipalRules::new(&Settings::new([("ssl.principal.mapping.rules", rules)]))
        .and_then(|rules| rules.apply(name))
        .map_err(|error| error.to_string())
}

#[test]
fn names_are_spelled_as_in_java() {
    for case in cases("names.jsonl") {
        let hex = case["der"].as_str().unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let der: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        assert_eq!(distinguished_name(&der).as_deref(), case["name"].as_str(), "{hex}");
    }
}

#[test]
fn a_malformed_attribute_does_not_shorten_a_name() {
    let admin = b"\x31\x0e\x30\x0c\x06\x03\x55\x04\x03\x0c\x05admin";
    assert_eq!(distinguished_name(&[b"\x30\x10", &admin[..]].concat()).unwrap(), "CN=admin");
    assert_eq!(distinguished_name(&[b"\x30\x14", &admin[..], b"\x31\x02\x05\x00"].concat()), None);
}

#[test]
fn chains_are_accepted_and_refused_as_in_java() {
    let ca = Authority::new("ca").unwrap();
    let own = ca.issue("node").unwrap();
    let key = std::fs::read_to_string(data("paths.key")).unwrap();
    let side = |key: &str, chain: &str, trusted: &str| {
        let pairs = [
            ("ssl.keystore.key", key),
            ("ssl.keystore.certificate.chain", chain),
            ("ssl.truststore.certificates", trusted),
            ("ssl.endpoint.identification.algorithm", ""),
        ];
        mutual(with(Vec::new(), &pairs))
    };
    for case in cases("paths.jsonl") {
        let text = |field: &str| case[field].as_str().unwrap();
        let node = side(own.key_pem(), own.chain_pem(), text("trusted"));
        let peer = side(&key, text("chain"), ca.pem());
        for (role, client, listener) in [("client", &peer, &node), ("server", &node, &peer)] {
            let result = connect(&tool(client), &server(listener));
            assert_eq!(result.is_ok(), case[role], "{} as a {role}: {result:?}", text("name"));
            if result.is_err() {
                assert_fails(result, &["the peer's certificate", text("cause")]);
            }
        }
    }
}

#[test]
fn rules_map_as_in_kafka() {
    for case in cases("rules.jsonl") {
        let result = map(case["rules"].as_str().unwrap(), case["name"].as_str().unwrap());
        assert_eq!(result.as_deref().ok(), case["principal"].as_str(), "{case}: {result:?}");
    }
}

#[test]
fn patterns_that_would_match_differently_are_refused() {
    for pattern in ["(?!a).*", "(?<=a).*", r"(a)\1", "a*+", "(?>a)", "(?U)a", r"\h", "(?i)é"] {
        let result = map(&format!("RULE:{pattern}/x/,DEFAULT"), "a");
        assert_fails(result, &["ssl.principal.mapping.rules: the rule at", "support"]);
    }
}
