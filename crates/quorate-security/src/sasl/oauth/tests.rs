//! OAUTHBEARER against an identity provider on loopback.

use std::time::Duration;

use quorate_testkit::IdentityProvider;
use serde_json::{Value, json};

use super::*;
use crate::sasl::tests::{log_in, server};
use crate::sasl::{ClientSasl, ServerSasl};
use crate::{JvmOptions, Settings};

const MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
const VALIDATOR: (&str, &str) = (
    ".sasl.server.callback.handler.class",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
);
const ANY_ISSUER: (&str, &str) = ("sasl.oauthbearer.allow.unverified.issuer", "true");
const LOGIN: (&str, &str) =
    (LOGIN_HANDLER, "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler");
const HOUR: Duration = Duration::from_secs(3600);

fn listener(url: &str, more: &[(&str, &str)]) -> ServerSasl {
    let pairs = [
        VALIDATOR,
        (validator::JWKS_URL, url),
        ("sasl.oauthbearer.expected.audience", "other,kafka"),
        ("sasl.oauthbearer.expected.issuer", IdentityProvider::ISSUER),
    ];
    server("OAUTHBEARER", &[&pairs, more].concat(), "").expect("valid")
}

fn client(pairs: &[(&str, &str)]) -> ClientSasl {
    let settings = Settings::new(pairs.iter().copied());
    ClientSasl::with_options(&settings, "OAUTHBEARER", &JvmOptions::default()).expect("valid")
}

/// The principal, or the cause of the refusal.
fn present(server: &ServerSasl, token: &str) -> Result<String, String> {
    let mut exchange = server.start("OAUTHBEARER").expect("enabled");
    match exchange.step(format!("n,,\x01auth=Bearer {token}\x01trace=1\x01\x01").as_bytes()) {
        ServerStep::Success { login, .. } => return Ok(login.principal),
        ServerStep::Challenge(error) => assert_eq!(error, INVALID_TOKEN.as_bytes()),
        failure => panic!("{failure:?}"),
    }
    let ServerStep::Failure(refusal) = exchange.step(&[1]) else { panic!("no failure") };
    assert!(!format!("{refusal:?}").contains(token));
    Err(refusal.cause().to_owned())
}

fn file_url(dir: &tempfile::TempDir, name: &str, text: &str) -> String {
    std::fs::write(dir.path().join(name), text).expect("written");
    format!("file:{}/{name}", dir.path().display())
}

#[test]
fn a_token_needs_the_providers_signature_and_the_expected_claims() {
    let dir = tempfile::tempdir().expect("a directory");
    let provider = IdentityProvider::start(None, HOUR).expect("started");
    let url = file_url(&dir, "jwks", &provider.jwks());
    let server = listener(&url, &[]);
    let (now, none) = (jwt::now(), Value::Null);
    for claims in [json!({"aud": ["x", "kafka"]}), json!({"exp": now - 5.0}), json!({"exp": 1e300})]
    {
        assert_eq!(present(&server, &provider.token("a", &none, &claims)).as_deref(), Ok("a"));
    }
    for (header, claims, expected) in [
        (json!({"alg": "none"}), json!({}), "algorithm \"none\""),
        (json!({"alg": "RS256"}), json!({}), "no key \"1\" for RS256"),
        (json!({"kid": "2"}), json!({}), "no key \"2\""),
        (json!({"crit": ["b64"]}), json!({}), "critical"),
        (json!({}), json!({"exp": now - 31.0}), "expired"),
        (json!({}), json!({"exp": null}), "no exp"),
        (json!({}), json!({"iat": null}), "no iat"),
        (json!({}), json!({"nbf": now + 600.0}), "not valid yet"),
        (json!({}), json!({"iss": "other"}), "issuer"),
        (json!({}), json!({"iss": null}), "issuer"),
        (json!({}), json!({"aud": "kafka2"}), "audience"),
        (json!({}), json!({"aud": null}), "audience"),
        (json!({}), json!({"sub": " "}), "no sub"),
    ] {
        let cause = present(&server, &provider.token("a", &header, &claims)).expect_err(expected);
        assert!(cause.contains(expected), "{cause}");
    }
    let stranger = IdentityProvider::start(None, HOUR).expect("started").token("a", &none, &none);
    assert_eq!(present(&server, &stranger), Err("invalid signature".to_owned()));

    let token = provider.token("a", &none, &json!({"azp": "b"}));
    let from_file = client(&[LOGIN, (token::TOKEN_URL, &file_url(&dir, "token", &token))]);
    let by_claim = listener(&url, &[(".sasl.oauthbearer.sub.claim.name", "azp")]);
    let login = log_in(&from_file, &by_claim).expect("valid");
    assert!(login.principal() == "b" && login.expires().is_some());
    let as_other = format!("n,a=root,\x01auth=Bearer {token}\x01\x01");
    let step = server.start("OAUTHBEARER").expect("enabled").step(as_other.as_bytes());
    assert!(matches!(step, ServerStep::Failure(_)));

    let no_audience = listener(&url, &[("sasl.oauthbearer.expected.audience", "")]);
    assert!(present(&no_audience, &token).is_err());
}

#[test]
fn a_p521_key_verifies_es512() {
    use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, KeyPair};

    let key = EcdsaKeyPair::generate(&ECDSA_P521_SHA512_FIXED_SIGNING).expect("generated");
    let (x, y) = key.public_key().as_ref()[1..].split_at(66);
    let set =
        json!({"keys": [{"kty": "EC", "crv": "P-521", "x": jwt::encode(x), "y": jwt::encode(y)}]});
    let dir = tempfile::tempdir().expect("a directory");
    let url = file_url(&dir, "jwks", &set.to_string());
    let server = server("OAUTHBEARER", &[VALIDATOR, ANY_ISSUER, (validator::JWKS_URL, &url)], "")
        .expect("ok");
    let claims = json!({"sub": "a", "iat": 1, "exp": 1e12});
    let input = jwt::signing_input(&json!({"alg": "ES512"}), &claims);
    for (signed, is_valid) in [(input.as_bytes(), true), (b"other", false)] {
        let signature = key.sign(&aws_lc_rs::rand::SystemRandom::new(), signed).expect("signed");
        let result = present(&server, &format!("{input}.{}", jwt::encode(signature)));
        assert_eq!(result.is_ok(), is_valid, "{result:?}");
    }
}

#[test]
fn rsa_keys_verify_rsa_signatures_only() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testdata/sasl/rsa-tokens.json");
    let data: Value = serde_json::from_slice(&std::fs::read(path).expect("read")).expect("JSON");
    let url = format!("file://{path}");
    let server = server("OAUTHBEARER", &[VALIDATOR, ANY_ISSUER, (validator::JWKS_URL, &url)], "")
        .expect("ok");
    for token in data["signed by openssl"].as_array().expect("a list") {
        assert_eq!(present(&server, token.as_str().expect("text")).as_deref(), Ok("alice"));
    }
    let forged = data["with the public key as HMAC secret"].as_str().expect("text");
    assert!(present(&server, forged).expect_err("forged").contains("HS256"));
}

#[test]
fn unsigned_tokens_work_only_where_no_validation_is_configured() {
    let jaas = format!("{MODULE} unsecuredValidatorRequiredScope=admin;");
    let jaas = (".sasl.jaas.config", jaas.as_str());
    let unsecured = server("OAUTHBEARER", &[jaas], "").expect("valid");
    assert!(unsecured.warnings()[0].contains("INSECURE"));
    let with_scopes = |scopes: &str| {
        let options =
            format!("unsecuredLoginStringClaim_sub=a unsecuredLoginListClaim_scope={scopes}");
        log_in(&client(&[("sasl.jaas.config", &format!("{MODULE} {options};"))]), &unsecured)
    };
    assert_eq!(with_scopes("'|read|admin'").expect("valid").principal(), "a");
    let refusal = with_scopes("'|read'").expect_err("no scope");
    assert_eq!(refusal.message(), r#"{"status":"insufficient_scope", "scope":"[admin]"}"#);

    for hint in [(validator::JWKS_URL, "file:/jwks"), (SERVER_HANDLER, VALIDATOR.1)] {
        let error = server("OAUTHBEARER", &[jaas, hint], "").expect_err("refused").to_string();
        assert!(error.contains("would accept unsigned tokens"), "{error}");
    }
}

#[test]
fn a_list_of_allowed_urls_is_enforced() {
    let options = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:/a,file:/b";
    let result =
        server("OAUTHBEARER", &[VALIDATOR, ANY_ISSUER, (validator::JWKS_URL, "file:/c")], options);
    assert!(result.expect_err("refused").to_string().contains("the URL is not allowed"));
}

#[cfg(feature = "http")]
mod over_http {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{self, EcdsaKeyPair, KeyPair};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use quorate_testkit::pki::Authority;
    use quorate_testkit::{TIMEOUT, wait_for};

    use super::*;

    fn client_of(provider: &IdentityProvider, options: &str, more: &[(&str, &str)]) -> ClientSasl {
        let (url, jaas) = (provider.url("/token"), format!("{MODULE} {options};"));
        client(&[&[LOGIN, (token::TOKEN_URL, &url), ("sasl.jaas.config", &jaas)], more].concat())
    }

    #[test]
    fn tokens_and_keys_are_fetched_once_from_a_trusted_provider() {
        let dir = tempfile::tempdir().expect("a directory");
        let trust = |authority: &Authority, name: &str| {
            let path = dir.path().join(name);
            std::fs::write(&path, authority.pem()).expect("written");
            format!("ssl.truststore.type=PEM ssl.truststore.location={path:?}")
        };
        let authority = Authority::new("ca").expect("created");
        let identity = authority.issue("provider").expect("issued");
        let provider = IdentityProvider::start(Some(&identity), HOUR).expect("started");
        let tls = trust(&authority, "ca.pem");
        let jaas = format!("{MODULE} {tls};");
        let server = listener(&provider.url("/jwks"), &[(".sasl.jaas.config", &jaas)]);
        let options = "clientId=node clientSecret=node-secret scope=raft";
        let node = client_of(&provider, &format!("{options} {tls}"), &[]);
        for _ in 0..3 {
            assert_eq!(log_in(&node, &server).expect("valid").principal(), "node");
        }
        assert_eq!(provider.requests("/token"), ["grant_type=client_credentials&scope=raft"]);
        assert_eq!(provider.requests("/jwks").len(), 1);

        let other = trust(&Authority::new("other").expect("created"), "other.pem");
        let distrusting = client_of(&provider, &format!("{options} {other}"), &[]);
        distrusting.start("").step(&[]).expect_err("unknown CA");
        assert_eq!(provider.requests("/token").len(), 1);

        let wrong = client_of(&provider, &format!("clientId=node clientSecret=hunter2 {tls}"), &[]);
        let error = wrong.start("").step(&[]).expect_err("wrong secret");
        assert!(!error.is_retriable() && error.to_string().contains("invalid_client"), "{error}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }

    #[test]
    fn an_unknown_key_causes_one_fetch_and_an_outage_keeps_the_old_keys() {
        let provider = IdentityProvider::start(None, HOUR).expect("started");
        let token = |header: Value| provider.token("a", &header, &Value::Null);
        let backoff = ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "3600000");
        let server = listener(&provider.url("/jwks"), &[backoff]);
        let old = token(Value::Null);
        present(&server, &old).expect("valid");
        provider.rotate_key();
        present(&server, &token(Value::Null)).expect("the new key is fetched");
        present(&server, &old).expect_err("withdrawn");
        present(&server, &token(json!({"kid": "x"}))).expect_err("unknown");
        assert_eq!(provider.requests("/jwks").len(), 2);

        let often = ("sasl.oauthbearer.jwks.endpoint.refresh.ms", "10");
        let server = listener(&provider.url("/jwks"), &[often]);
        present(&server, &token(Value::Null)).expect("valid");
        provider.set_available(false);
        let before = provider.requests("/jwks").len();
        wait_for("two failed refreshes", TIMEOUT, || {
            Ok((provider.requests("/jwks").len() >= before + 2).then_some(()))
        })
        .expect("retried");
        present(&server, &token(Value::Null)).expect("the keys are kept");
    }

    #[test]
    fn a_token_is_refreshed_without_logins_and_after_an_outage() {
        let provider = IdentityProvider::start(None, Duration::from_secs(2)).expect("started");
        provider.set_available(false);
        let node = client_of(&provider, "clientId=node clientSecret=node-secret", &[]);
        assert!(node.start("").step(&[]).expect_err("unavailable").is_retriable());
        provider.set_available(true);
        wait_for("a token", TIMEOUT, || Ok(node.start("").step(&[]).ok())).expect("recovered");
        let before = provider.requests("/token").len();
        wait_for("a refresh", TIMEOUT, || {
            Ok((provider.requests("/token").len() > before).then_some(()))
        })
        .expect("refreshed");
    }

    #[test]
    fn an_assertion_key_can_be_encrypted() {
        let provider = IdentityProvider::start(None, HOUR).expect("started");
        let key = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testdata/tls/key-aes.pem");
        let settings = [
            ("sasl.oauthbearer.assertion.claim.iss", "node"),
            ("sasl.oauthbearer.assertion.private.key.file", key),
            ("sasl.oauthbearer.assertion.private.key.passphrase", "key-secret"),
        ];
        client_of(&provider, "", &settings).start("").step(&[]).expect("a token");
    }

    #[test]
    fn an_assertion_is_signed_with_the_clients_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let (scheme, random) = (&signature::ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let der = EcdsaKeyPair::generate_pkcs8(scheme, &random).expect("generated");
        let pair = EcdsaKeyPair::from_pkcs8(scheme, der.as_ref()).expect("valid");
        let (key, text) = (dir.path().join("key.pem"), STANDARD.encode(der));
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n");
        std::fs::write(&key, pem).expect("written");
        let provider = IdentityProvider::start(None, HOUR).expect("started");
        for (class, field) in [("JwtBearer", "&assertion="), ("Default", "&client_assertion=")] {
            let class = format!("org.apache.kafka.common.security.oauthbearer.{class}JwtRetriever");
            let settings = [
                ("sasl.oauthbearer.jwt.retriever.class", class.as_str()),
                ("sasl.oauthbearer.assertion.algorithm", "ES256"),
                ("sasl.oauthbearer.assertion.claim.iss", "node"),
                ("sasl.oauthbearer.assertion.private.key.file", key.to_str().expect("text")),
            ];
            client_of(&provider, "", &settings).start("").step(&[]).expect("a token");
            let form = provider.requests("/token").pop().expect("a request");
            let assertion = jwt::Jwt::parse(form.split_once(field).expect(field).1).expect("a JWT");
            assert_eq!(assertion.name("iss"), Ok("node"));
            signature::UnparsedPublicKey::new(
                &signature::ECDSA_P256_SHA256_FIXED,
                pair.public_key(),
            )
            .verify(assertion.signed.as_bytes(), &assertion.signature)
            .expect("signed with the key");
        }
    }
}
