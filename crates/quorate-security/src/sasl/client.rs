//! The side that logs in.

use std::fmt;
use std::sync::Arc;

use super::config::{Config, Prefetch};
use super::{Mechanism, kerberos, oauth, plain, scram};
use crate::{Finding, JvmOptions, SecurityError, Settings};

/// One mechanism's state during one login.
pub(super) type Steps = Box<dyn FnMut(&[u8]) -> Result<ClientStep, LoginError> + Send>;
/// A configured mechanism, which starts logins to a host.
pub(super) type Initiator = Arc<dyn Fn(&str) -> Steps + Send + Sync>;

/// A mechanism and the credentials to log in with. Clones share cached tokens.
#[derive(Clone)]
pub struct ClientSasl {
    mechanism: Mechanism,
    initiator: Initiator,
    prefetch: Option<Prefetch>,
    findings: Arc<[Finding]>,
    /// The texts of `findings`.
    warnings: Arc<[String]>,
}

impl ClientSasl {
    /// For a server's connections to its peers. Uses the keys prefixed for `listener`, or the JAAS
    /// section `<listener>.KafkaServer` or `KafkaServer`. Reads files, but not the network.
    pub fn for_server(
        settings: &Settings,
        listener: &str,
        mechanism: &str,
    ) -> Result<Self, SecurityError> {
        let jvm = JvmOptions::current();
        Self::with_options(&settings.for_listener(listener), mechanism, &jvm)
    }

    /// For a tool. Uses unprefixed keys, or the JAAS section `KafkaClient`. Reads files, but not
    /// the network.
    pub fn for_tool(settings: &Settings, mechanism: &str) -> Result<Self, SecurityError> {
        Self::with_options(settings, mechanism, &JvmOptions::current())
    }

    pub(super) fn with_options(
        settings: &Settings,
        mechanism: &str,
        jvm: &JvmOptions,
    ) -> Result<Self, SecurityError> {
        let key = match settings.listener() {
            Some(_) => "sasl.mechanism.controller.protocol",
            None => "sasl.mechanism",
        };
        let mechanism = Mechanism::parse(mechanism, key)?;
        let config = Config::new(settings, mechanism, key, jvm)?;
        let initiator = match mechanism {
            Mechanism::Plain => plain::initiator(&config)?,
            Mechanism::Scram(hash) => scram::initiator(&config, hash)?,
            Mechanism::OAuthBearer => oauth::initiator(&config)?,
            Mechanism::Gssapi => kerberos::initiator(&config)?,
        };
        let prefetch = config.prefetch.take();
        let findings = config.into_findings();
        let warnings = Finding::texts(&findings).into();
        Ok(Self { mechanism, initiator, prefetch, findings: findings.into(), warnings })
    }

    /// Starts to fetch and refresh the OAuth token, if any, before the first login. Does not block.
    pub fn prefetch(&self) {
        if let Some(start) = &self.prefetch {
            start();
        }
    }

    /// Settings that are unsafe or have no effect. The caller should log them.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The [warnings](Self::warnings) with their impact.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// The name for the SaslHandshake request.
    pub fn mechanism(&self) -> &'static str {
        self.mechanism.name()
    }

    /// Starts a login to `host`, which Kerberos needs for the service's name. Does not block.
    pub fn start(&self, host: &str) -> ClientExchange {
        ClientExchange { mechanism: self.mechanism, steps: Some((self.initiator)(host)) }
    }
}

impl fmt::Debug for ClientSasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientSasl").field(&self.mechanism()).finish()
    }
}

/// One login, as the client sees it.
pub struct ClientExchange {
    mechanism: Mechanism,
    steps: Option<Steps>,
}

impl ClientExchange {
    /// Processes the server's last message, which is empty at first. Can block. The server is only
    /// to be trusted after [`ClientStep::Done`].
    pub fn step(&mut self, challenge: &[u8]) -> Result<ClientStep, LoginError> {
        let mut steps = self.steps.take().ok_or_else(|| LoginError::new("the exchange is over"))?;
        let step = steps(challenge)?;
        if matches!(step, ClientStep::Send(_)) {
            self.steps = Some(steps);
        }
        Ok(step)
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientExchange").field(&self.mechanism.name()).finish()
    }
}

/// The result of [`ClientExchange::step`].
pub enum ClientStep {
    /// Send these bytes, and pass those of the response to `step`.
    Send(Vec<u8>),
    /// The login is complete.
    Done,
}

impl fmt::Debug for ClientStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Send(bytes) => write!(f, "Send({} bytes)", bytes.len()),
            Self::Done => f.write_str("Done"),
        }
    }
}

/// A login that failed on the client's side. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginError {
    text: String,
    retriable: bool,
}

impl LoginError {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), retriable: false }
    }

    pub(super) fn retriable(text: impl Into<String>) -> Self {
        Self { text: text.into(), retriable: true }
    }

    /// Whether the identity provider or KDC was unavailable, rather than refusing the credentials.
    pub fn is_retriable(&self) -> bool {
        self.retriable
    }
}

impl fmt::Display for LoginError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for LoginError {}
