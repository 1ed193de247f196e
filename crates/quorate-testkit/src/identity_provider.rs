//! An OAuth identity provider on loopback: a token endpoint and a key set.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::pki::Identity;

/// Issues ES256 tokens. A client `NAME` has the secret `NAME-secret`, and is the token's subject.
/// A request with an assertion gets the subject `asserted`; the assertion is not checked.
pub struct IdentityProvider {
    address: SocketAddr,
    scheme: &'static str,
    state: Arc<Mutex<State>>,
}

struct State {
    key: EcdsaKeyPair,
    key_id: u32,
    lifetime: Duration,
    available: bool,
    stopped: bool,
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
        let tls = identity.map(tls_config).transpose()?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (key, requests) = (new_key(), Vec::new());
        let state = State { key, key_id: 1, lifetime, available: true, stopped: false, requests };
        let provider = Self {
            address: listener.local_addr()?,
            scheme: if tls.is_some() { "https" } else { "http" },
            state: Arc::new(Mutex::new(state)),
        };
        let state = provider.state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten().take_while(|_| !lock(&state).stopped) {
                let (tls, state) = (tls.clone(), state.clone());
                // A failure is the client's to report.
                std::thread::spawn(move || match tls {
                    None => serve(socket, &state),
                    Some(tls) => {
                        serve(StreamOwned::new(ServerConnection::new(tls)?, socket), &state)
                    }
                });
            }
        });
        Ok(provider)
    }

    /// The URL of `/token` or `/jwks`.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.address)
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

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        lock(&self.state).stopped = true;
        let _ = TcpStream::connect(self.address);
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

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> Result<()> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: Vec<String> = head.collect();
    let header = |name: &str| {
        let mut fields = head.iter().filter_map(|line| line.split_once(": "));
        fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    };
    let path = head.first().and_then(|line| line.split(' ').nth(1)).context("no request line")?;
    let mut body = String::new();
    let length = header("content-length").unwrap_or("0").parse()?;
    reader.by_ref().take(length).read_to_string(&mut body)?;
    let basic = header("authorization").and_then(|value| value.strip_prefix("Basic "));
    let credentials = String::from_utf8(STANDARD.decode(basic.unwrap_or_default())?)?;
    let (status, body) = lock(state).respond(path, &credentials, body);
    let response = format!(
        "HTTP/1.1 {status} Status\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    reader.get_mut().write_all(response.as_bytes())?;
    Ok(reader.get_mut().flush()?)
}

fn tls_config(identity: &Identity) -> Result<Arc<ServerConfig>> {
    let chain = CertificateDer::pem_slice_iter(identity.chain_pem().as_bytes());
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem().as_bytes())?;
    #[allow(deprecated, reason = "it only lacks post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let chain = chain.collect::<Result<_, _>>()?;
    Ok(Arc::new(builder?.with_no_client_auth().with_single_cert(chain, key)?))
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &random).expect("randomness");
    EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref(), &random).expect("a new key is valid")
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
