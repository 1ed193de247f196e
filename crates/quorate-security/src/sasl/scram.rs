//! SCRAM (RFC 5802, RFC 7677) as Kafka speaks it: without SASLprep or channel binding, and with
//! the extension `tokenauth=true` for delegation tokens.

mod credential;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
pub use credential::{
    CredentialSource, DelegationToken, NoCredentials, ScramCredential, ScramMechanism,
};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::client::Initiator;
use super::config::Config;
use super::jaas::Module;
use super::server::Acceptor;
use super::{ClientStep, Login, LoginError, Mechanism, Refusal, ServerStep, bounded, random};
use crate::{Secret, SecurityError};

/// The iterations that Kafka stores. The upper bound limits the work that a server can demand.
const ITERATIONS: RangeInclusive<u32> = 4096..=16384;
const MAX_MESSAGE_BYTES: usize = 8192;
const MALFORMED: &str = "malformed SCRAM message";

pub(super) fn acceptor(
    config: &Config,
    hash: ScramMechanism,
    source: Arc<dyn CredentialSource>,
) -> Acceptor {
    let token_key = config.text("delegation.token.secret.key").map(Secret::new);
    let server = Arc::new(Server { hash, source, token_key });
    Arc::new(move || {
        let server = server.clone();
        let mut challenged = None;
        Box::new(move |message| match challenged.take() {
            None => {
                let (challenge, state) = server.first(message)?;
                challenged = Some(state);
                Ok(ServerStep::Challenge(challenge.into_bytes()))
            }
            Some(state) => server.last(state, message),
        })
    })
}

struct Server {
    hash: ScramMechanism,
    source: Arc<dyn CredentialSource>,
    token_key: Option<Secret>,
}

/// A server's state between the client's two messages.
struct Challenged {
    user: String,
    login: Login,
    credential: ScramCredential,
    header: String,
    nonce: String,
    /// The messages so far, as the proof covers them.
    transcript: String,
}

impl Server {
    fn refuse(&self, cause: &str) -> Refusal {
        Refusal::invalid(Mechanism::Scram(self.hash), cause)
    }

    fn first(&self, message: &[u8]) -> Result<(String, Challenged), Refusal> {
        let first = ClientFirst::parse(message).ok_or_else(|| self.refuse(MALFORMED))?;
        let refuse = |cause| self.refuse(cause).of(&first.user);
        let not_found = |cause| match self.source.is_loaded() {
            true => refuse(cause),
            false => refuse("no metadata is loaded yet, so no SCRAM user or token is known"),
        };
        let (login, credential) = if first.by_token {
            self.token(&first.user).map_err(not_found)?
        } else {
            let credential = self.source.scram_credential(self.hash, &first.user);
            (Login::new(&first.user), credential.ok_or_else(|| not_found("unknown user"))?)
        };
        if first.identity.as_ref().is_some_and(|identity| *identity != first.user) {
            return Err(Refusal::other_identity().of(&first.user));
        }
        if credential.iterations < *ITERATIONS.start() {
            return Err(refuse("the stored credential has fewer than 4096 iterations"));
        }
        let nonce = format!("{}{}", first.nonce, nonce().map_err(refuse)?);
        let salt = STANDARD.encode(&credential.salt);
        let challenge = format!("r={nonce},s={salt},i={}", credential.iterations);
        let transcript = format!("{},{challenge}", first.bare);
        let header = first.header.to_owned();
        Ok((
            challenge,
            Challenged { user: first.user, login, credential, header, nonce, transcript },
        ))
    }

    fn token(&self, id: &str) -> Result<(Login, ScramCredential), &'static str> {
        let key = self.token_key.as_ref().ok_or("delegation.token.secret.key is not set")?;
        let token = self.source.delegation_token(id).ok_or("unknown delegation token")?;
        // Differs from Kafka, which accepts an expired token until its periodic removal.
        if token.expiry <= SystemTime::now() {
            return Err("the delegation token has expired");
        }
        let mac = ScramMechanism::Sha512.mac(key.expose().as_bytes(), id.as_bytes());
        let password = Secret::new(STANDARD.encode(mac));
        let (salt, rounds) = (random::<24>()?.to_vec(), *ITERATIONS.start());
        let salted = self.hash.salted_password(password.expose().as_bytes(), &salt, rounds);
        let login = Login {
            principal: token.owner,
            by_delegation_token: true,
            expires: Some(token.expiry),
        };
        Ok((login, ScramCredential::derive(self.hash, &Zeroizing::new(salted), salt, rounds)))
    }

    fn last(&self, state: Challenged, message: &[u8]) -> Result<ServerStep, Refusal> {
        let refuse = |cause| self.refuse(cause).of(&state.user);
        let parse = || {
            let (signed, proof) = text(message)?.rsplit_once(",p=")?;
            let mut fields = signed.split(',');
            let header = STANDARD.decode(fields.next()?.strip_prefix("c=")?).ok()?;
            Some((signed, header, fields.next()?.strip_prefix("r=")?, STANDARD.decode(proof).ok()?))
        };
        let (signed, header, nonce, proof) = parse().ok_or_else(|| refuse(MALFORMED))?;
        if header != state.header.as_bytes() || nonce != state.nonce {
            return Err(refuse("the last message has another nonce or header than the first"));
        }
        let transcript = format!("{},{signed}", state.transcript);
        let stored_key = state.credential.stored_key();
        let signature = self.hash.mac(stored_key, transcript.as_bytes());
        let client_key = Zeroizing::new(xor(&proof, &signature));
        let matches = bool::from(self.hash.hash(&client_key).ct_eq(stored_key));
        if proof.len() != signature.len() || !matches {
            return Err(refuse("wrong password"));
        }
        let signature = self.hash.mac(state.credential.server_key(), transcript.as_bytes());
        let response = format!("v={}", STANDARD.encode(signature)).into_bytes();
        Ok(ServerStep::Success { response, login: state.login })
    }
}

struct ClientFirst<'a> {
    header: &'a str,
    bare: &'a str,
    identity: Option<String>,
    user: String,
    nonce: &'a str,
    by_token: bool,
}

impl<'a> ClientFirst<'a> {
    fn parse(message: &'a [u8]) -> Option<Self> {
        let message = text(message)?;
        let (identity, bare) = split_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        if nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let mut by_token = false;
        for extension in fields {
            if let ("tokenauth", value) = extension.split_once('=')? {
                by_token = value.eq_ignore_ascii_case("true");
            }
        }
        let header = &message[..message.len() - bare.len()];
        Some(Self { header, bare, identity, user, nonce, by_token })
    }
}

/// Splits a first message into the authorization id of its GS2 header (RFC 5801) and the rest.
pub(super) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (identity, rest) => Some((Some(unescape(identity.strip_prefix("a=")?)?), rest)),
    }
}

fn unescape(name: &str) -> Option<String> {
    let valid =
        name.split('=').skip(1).all(|tail| tail.starts_with("2C") || tail.starts_with("3D"));
    (valid && !name.is_empty()).then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn text(message: &[u8]) -> Option<&str> {
    str::from_utf8(message).ok().filter(|text| text.len() <= MAX_MESSAGE_BYTES)
}

fn nonce() -> Result<String, &'static str> {
    Ok(URL_SAFE_NO_PAD.encode(random::<24>()?))
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

pub(super) fn initiator(config: &Config, hash: ScramMechanism) -> Result<Initiator, SecurityError> {
    let Some((entry, user, password)) = config.jaas.user(Module::Scram) else {
        return Err(config.missing(Module::Scram, "username=\"NAME\" password=\"PASSWORD\""));
    };
    let name = user.replace('=', "=3D").replace(',', "=2C");
    let client = Arc::new(Client { hash, name, password, by_token: entry.is_true("tokenauth") });
    Ok(Arc::new(move |_| {
        let client = client.clone();
        let mut state = ClientState::Start;
        Box::new(move |challenge| {
            let message;
            (message, state) = match &state {
                ClientState::Start => {
                    let nonce = nonce().map_err(LoginError::new)?;
                    (format!("n,,{}", client.bare(&nonce)), ClientState::Sent { nonce })
                }
                ClientState::Sent { nonce } => {
                    let (message, signature) = client.prove(nonce, challenge)?;
                    (message, ClientState::Proved { signature })
                }
                ClientState::Proved { signature } => return verify_server(signature, challenge),
            };
            Ok(ClientStep::Send(message.into_bytes()))
        })
    }))
}

struct Client {
    hash: ScramMechanism,
    name: String,
    password: Secret,
    by_token: bool,
}

enum ClientState {
    Start,
    Sent { nonce: String },
    Proved { signature: Vec<u8> },
}

impl Client {
    fn bare(&self, nonce: &str) -> String {
        let extension = if self.by_token { ",tokenauth=true" } else { "" };
        format!("n={},r={nonce}{extension}", self.name)
    }

    /// The client's last message, and the signature that the server must respond with.
    fn prove(&self, own_nonce: &str, challenge: &[u8]) -> Result<(String, Vec<u8>), LoginError> {
        let parse = || {
            let challenge = text(challenge)?;
            let mut fields = challenge.split(',');
            let nonce = fields.next()?.strip_prefix("r=")?;
            let salt = STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
            Some((challenge, nonce, salt, fields.next()?.strip_prefix("i=")?.parse().ok()?))
        };
        let (challenge, nonce, salt, rounds) = parse().ok_or_else(|| LoginError::new(MALFORMED))?;
        if !nonce.starts_with(own_nonce) {
            return Err(LoginError::new("the server's SCRAM nonce does not extend the client's"));
        }
        if !ITERATIONS.contains(&rounds) {
            return Err(LoginError::new(format!(
                "the server asks for {rounds} SCRAM iterations; 4096 to 16384 are allowed"
            )));
        }
        let password = self.password.expose().as_bytes();
        let salted = Zeroizing::new(self.hash.salted_password(password, &salt, rounds));
        let keys = ScramCredential::derive(self.hash, &salted, salt, rounds);
        let signed = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{signed}", self.bare(own_nonce));
        let signature = self.hash.mac(keys.stored_key(), transcript.as_bytes());
        let proof = STANDARD.encode(xor(&self.hash.client_key(&salted), &signature));
        Ok((format!("{signed},p={proof}"), self.hash.mac(keys.server_key(), transcript.as_bytes())))
    }
}

fn verify_server(expected: &[u8], message: &[u8]) -> Result<ClientStep, LoginError> {
    let field = text(message).and_then(|text| text.split(',').next()).unwrap_or_default();
    if let Some(error) = field.strip_prefix("e=") {
        return Err(LoginError::new(format!("the server refused the login: {:?}", bounded(error))));
    }
    match field.strip_prefix("v=").and_then(|signature| STANDARD.decode(signature).ok()) {
        Some(signature) if bool::from(signature.ct_eq(expected)) => Ok(ClientStep::Done),
        _ => Err(LoginError::new("the server did not prove that it has the SCRAM credential")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

    fn client() -> Client {
        let password = Secret::new("pencil");
        Client { hash: ScramMechanism::Sha256, name: "user".to_owned(), password, by_token: false }
    }

    #[test]
    fn the_client_follows_the_example_of_rfc_7677() {
        let nonce = format!("{NONCE}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let challenge = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (message, signature) = client().prove(NONCE, challenge.as_bytes()).expect("valid");
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(message, format!("c=biws,r={nonce},p={proof}"));
        let last = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert!(matches!(verify_server(&signature, last), Ok(ClientStep::Done)));
        for wrong in [&b""[..], b"v=", b"v=6rriTRBi", b"e=other-error"] {
            verify_server(&signature, wrong).expect_err("no signature");
        }
    }

    #[test]
    fn the_client_refuses_a_foreign_nonce_and_unusual_iterations() {
        for (nonce, rounds) in [("other", 4096), (NONCE, 4095), (NONCE, 2_000_000_000)] {
            let challenge = format!("r={nonce}x,s=c2FsdA==,i={rounds}");
            client().prove(NONCE, challenge.as_bytes()).expect_err(&challenge);
        }
    }
}
