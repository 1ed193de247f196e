//! An OAuth identity provider on loopback: a token endpoint and a key set.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::HttpStub;
use crate::pki::Identity;

/// Issues ES256 tokens. A client `NAME` has the secret `NAME-secret`, and is the token's subject.
/// A request with an assertion gets the subject `asserted`; the assertion is not checked.
pub struct IdentityProvider {
    server: HttpStub,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

struct State {
    key: EcdsaKeyPair,
    key_id: u32,
    lifetime: Duration,
    available: bool,
    /// The path and body of each request.
    requests: Vec<(String, String)>,
}

impl IdentityProvider {
    /// The `iss` claim.
    pub const ISSUER: &str = "https://issuer.example";
    /// The `aud` claim.
    pub const AUDIENCE: &str = "kafka";

    /// Serves HTTPS with `identity`, or else HTTP. Tokens are valid for `lifetime`.
    pub fn start(identity: Option<&Identity>, lifetime: Duration) -> Result<Self> {
        let (key, requests) = (new_key(), Vec::new());
        let state = State { key, key_id: 1, lifetime, available: true, requests };
        let state = Arc::new(Mutex::new(state));
        let shared = state.clone();
        let server = HttpStub::start(identity, move |path, authorization, body| {
            let basic = STANDARD.decode(authorization.strip_prefix("Basic ").unwrap_or_default());
            let credentials = String::from_utf8(basic.unwrap_or_default()).unwrap_or_default();
            lock(&shared).respond(path, &credentials, body)
        })?;
        Ok(Self { server, scheme: if identity.is_some() { "https" } else { "http" }, state })
    }

    /// The URL of `/token` or `/jwks`.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.server.address())
    }

    /// The bodies of the requests for `path` so far.
    pub fn requests(&self, path: &str) -> Vec<String> {
        let state = lock(&self.state);
        state.requests.iter().filter(|(p, _)| p == path).map(|(_, body)| body.clone()).collect()
    }

    /// While unavailable, every response is HTTP 503.
    pub fn set_available(&self, available: bool) {
        lock(&self.state).available = available;
    }

    /// Replaces the signing key, and withdraws the old one.
    pub fn rotate_key(&self) {
        let mut state = lock(&self.state);
        state.key = new_key();
        state.key_id += 1;
    }

    /// The key set.
    pub fn jwks(&self) -> String {
        lock(&self.state).jwks()
    }

    /// A token for `subject`, with the fields of `header` and `claims` replaced. A null removes one.
    pub fn token(&self, subject: &str, header: &Value, claims: &Value) -> String {
        lock(&self.state).token(subject, header, claims)
    }
}

impl State {
    fn jwks(&self) -> String {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        let id = self.key_id.to_string();
        json!({"keys": [{"kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": x, "y": y}]})
            .to_string()
    }

    fn token(&self, subject: &str, header: &Value, claims: &Value) -> String {
        let part = |mut fields: Value, changes: &Value| {
            if let (Some(fields), Some(changes)) = (fields.as_object_mut(), changes.as_object()) {
                fields.extend(changes.clone());
                fields.retain(|_, value| !value.is_null());
            }
            URL_SAFE_NO_PAD.encode(fields.to_string())
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let header = part(json!({"alg": "ES256", "kid": self.key_id.to_string()}), header);
        let defaults = json!({
            "iss": IdentityProvider::ISSUER,
            "aud": IdentityProvider::AUDIENCE,
            "sub": subject,
            "iat": now,
            "exp": now + self.lifetime.as_secs(),
        });
        let signed = format!("{header}.{}", part(defaults, claims));
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("randomness");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn respond(&mut self, path: &str, credentials: &str, body: String) -> (u16, String) {
        let client = credentials.split_once(':').filter(|(id, s)| **s == format!("{id}-secret"));
        let subject =
            client.map(|(id, _)| id).or(body.contains("assertion=").then_some("asserted"));
        let is_grant = body.starts_with("grant_type=") || body.contains("&grant_type=");
        self.requests.push((path.to_owned(), body));
        match (path, subject) {
            _ if !self.available => (503, String::new()),
            ("/jwks", _) => (200, self.jwks()),
            ("/token", Some(subject)) if is_grant => {
                let token = self.token(subject, &Value::Null, &Value::Null);
                (200, json!({"access_token": token, "token_type": "Bearer"}).to_string())
            }
            ("/token", _) => {
                let error = json!({"error": "invalid_client", "error_description": credentials});
                (401, error.to_string())
            }
            _ => (404, String::new()),
        }
    }
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &random).expect("randomness");
    EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref()).expect("a new key is valid")
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
