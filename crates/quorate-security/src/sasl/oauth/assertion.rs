//! The signed statement with which a client proves its identity to a token endpoint (RFC 7523).

use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

use super::Retrieve;
use super::endpoint::WatchedFile;
use super::jwt::{self, Object};
use crate::sasl::config::Config;
use crate::sasl::{LoginError, random};
use crate::tls::private_key;
use crate::{Secret, SecurityError, Settings};

fn key(name: &str) -> String {
    format!("sasl.oauthbearer.assertion.{name}")
}

pub(super) fn is_configured(config: &Config) -> bool {
    ["file", "claim.iss"].into_iter().any(|name| config.text(&key(name)).is_some())
}

/// Reads assertions from a file, or else signs them.
pub(super) fn source(config: &Config) -> Result<Retrieve, SecurityError> {
    let key_file = key("private.key.file");
    if let Some(file) = WatchedFile::named(config, &key("file"))? {
        if config.text(&key_file).is_some() {
            config.warn(&key_file, "has no effect, because an assertion file is set");
        }
        return Ok(Arc::new(move || file.read()));
    }
    let algorithm = config.text(&key("algorithm")).unwrap_or("RS256").to_ascii_uppercase();
    if !["RS256", "ES256"].contains(&algorithm.as_str()) {
        let cause = format!("unsupported algorithm {algorithm:?}");
        return Err(config.settings.error(&key("algorithm"), cause, "use RS256 or ES256"));
    }
    let claim =
        |name: &str| Some((name.to_owned(), config.text(&key(&format!("claim.{name}")))?.into()));
    let signer = Signer {
        algorithm,
        key: WatchedFile::named(config, &key_file)?.ok_or_else(|| {
            config.settings.error(&key_file, "not set", format!("set it, or {}", key("file")))
        })?,
        settings: config.settings.clone(),
        template: WatchedFile::named(config, &key("template.file"))?,
        claims: ["aud", "iss", "sub"].into_iter().filter_map(claim).collect(),
        lifetime: config.number(&key("claim.exp.seconds"), 300, 0..=86_400)?,
        backdate: config.number(&key("claim.nbf.seconds"), 60, 0..=3600)?,
        has_id: config.flag(&key("claim.jti.include"))?.unwrap_or(false),
    };
    let next_step = "check the sasl.oauthbearer.assertion.* settings";
    signer.create().map_err(|error| config.settings.error(&key_file, error, next_step))?;
    Ok(Arc::new(move || signer.create()))
}

struct Signer {
    algorithm: String,
    key: WatchedFile,
    settings: Settings,
    template: Option<WatchedFile>,
    claims: Object,
    lifetime: u64,
    backdate: u64,
    has_id: bool,
}

impl Signer {
    fn create(&self) -> Result<Secret, LoginError> {
        let (mut header, mut claims) = (Object::new(), self.claims.clone());
        if let Some(file) = &self.template {
            let template: Object = serde_json::from_str(file.read()?.expose())
                .map_err(|_| LoginError::new("the assertion template is not a JSON object"))?;
            let part = |name| template.get(name).and_then(Value::as_object).cloned();
            header.extend(part("header").unwrap_or_default());
            claims.extend(part("payload").unwrap_or_default());
        }
        let (mut header, mut claims) = (Value::Object(header), Value::Object(claims));
        let now = jwt::since_1970().as_secs();
        header["alg"] = json!(self.algorithm);
        header["typ"] = json!("JWT");
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + self.lifetime);
        claims["nbf"] = json!(now.saturating_sub(self.backdate));
        if self.has_id {
            claims["jti"] = json!(jwt::encode(random::<16>().map_err(LoginError::new)?));
        }
        let input = jwt::signing_input(&header, &claims);
        let (file, password) = (key("private.key.file"), key("private.key.passphrase"));
        let key =
            private_key(&self.settings, &file, &password, self.key.read()?.expose().as_bytes())
                .map_err(|error| LoginError::new(error.to_string()))?;
        let signature = sign(&self.algorithm, &key, input.as_bytes()).ok_or_else(|| {
            LoginError::new(format!("the private key is not a PKCS #8 key for {}", self.algorithm))
        })?;
        Ok(Secret::new(format!("{input}.{}", jwt::encode(signature))))
    }
}

fn sign(algorithm: &str, key: &PrivateKeyDer<'_>, message: &[u8]) -> Option<Vec<u8>> {
    let random = SystemRandom::new();
    if algorithm == "ES256" {
        let scheme = &signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::from_pkcs8(scheme, key.secret_der()).ok()?;
        return Some(key.sign(&random, message).ok()?.as_ref().to_vec());
    }
    let key = RsaKeyPair::from_pkcs8(key.secret_der()).ok()?;
    let mut signature = vec![0; key.public_modulus_len()];
    key.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut signature).ok()?;
    Some(signature)
}
