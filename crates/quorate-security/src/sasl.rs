//! SASL from Kafka's `sasl.*` settings: PLAIN, SCRAM, OAUTHBEARER and GSSAPI.
//!
//! [`ServerSasl`] checks the logins on one listener, and [`ClientSasl`] logs in. Each starts an
//! exchange per login, whose `step` turns the peer's message into the next one. A step can block,
//! on password hashing, an identity provider or a KDC. Framing is left to the caller.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_security::Settings;
//! use quorate_security::sasl::{ClientSasl, ClientStep, NoCredentials, ServerSasl, ServerStep};
//!
//! let settings = Settings::new([
//!     ("sasl.enabled.mechanisms", "PLAIN"),
//!     (
//!         "listener.name.controller.plain.sasl.jaas.config",
//!         r#"org.apache.kafka.common.security.plain.PlainLoginModule required
//!            username="node" password="secret" user_node="secret";"#,
//!     ),
//! ]);
//! let server = ServerSasl::new(&settings, "CONTROLLER", Arc::new(NoCredentials))?;
//! let client = ClientSasl::for_server(&settings, "CONTROLLER", "PLAIN")?;
//!
//! let ClientStep::Send(message) = client.start("localhost").step(&[])? else { panic!() };
//! let step = server.start("PLAIN").expect("enabled").step(&message);
//! assert!(matches!(step, ServerStep::Success { login, .. } if login.principal() == "node"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod client;
mod config;
mod jaas;
mod kerberos;
mod oauth;
mod plain;
mod scram;
mod server;
#[cfg(test)]
mod tests;

pub use client::{ClientExchange, ClientSasl, ClientStep, LoginError};
pub use kerberos::{kerberos_environment_for_server, kerberos_environment_for_tool};
pub use scram::{
    CredentialSource, DelegationToken, NoCredentials, ScramCredential, ScramMechanism,
};
pub use server::{Login, Refusal, ServerExchange, ServerSasl, ServerStep};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
    Gssapi,
}

impl Mechanism {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// `key` is the setting that gave `name`.
    fn parse(name: &str, key: &str) -> Result<Self, crate::SecurityError> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            let cause = format!("unknown SASL mechanism {name:?}");
            crate::SecurityError::new(key, cause, format!("use one of {names}"))
        })
    }

    fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(scram) => scram.name(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }
}

const NO_RANDOMNESS: &str = "the system's random number generator failed";

fn random<const N: usize>() -> Result<[u8; N], &'static str> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| NO_RANDOMNESS)?;
    Ok(bytes)
}

/// The start of a peer's text, short enough for a log line.
fn bounded(text: &str) -> String {
    text.chars().take(256).collect()
}

/// Reads a small text file. An endless or huge file is an error.
fn read_text(path: &std::path::Path) -> std::io::Result<crate::Secret> {
    use std::io::Read;
    const LIMIT: u64 = 4 << 20;
    let mut text = String::new();
    let length = std::fs::File::open(path)?.take(LIMIT + 1).read_to_string(&mut text)?;
    let text = crate::Secret::new(text);
    if length as u64 > LIMIT {
        return Err(std::io::Error::other("the file is larger than 4 MiB"));
    }
    Ok(text)
}

/// Runs the JAAS parsers and the parser of Kerberos rules on `text`, for the fuzz target.
pub fn fuzz_parsers(text: &str) {
    jaas::fuzz(text);
    kerberos::fuzz(text);
}
