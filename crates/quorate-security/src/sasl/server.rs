//! The side that checks logins.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use super::config::{Config, Prefetch};
use super::{CredentialSource, Mechanism, bounded, kerberos, oauth, plain, scram};
use crate::{Finding, JvmOptions, SecurityError, Settings};

/// One mechanism's state during one login.
pub(super) type Steps = Box<dyn FnMut(&[u8]) -> Result<ServerStep, Refusal> + Send>;
/// A configured mechanism, which starts logins.
pub(super) type Acceptor = Arc<dyn Fn() -> Steps + Send + Sync>;

/// The mechanisms of one listener. Cloning is cheap.
#[derive(Clone)]
pub struct ServerSasl {
    mechanisms: Arc<[(Mechanism, Acceptor)]>,
    prefetch: Option<Prefetch>,
    findings: Arc<[Finding]>,
    /// The texts of `findings`.
    warnings: Arc<[String]>,
}

impl ServerSasl {
    /// Configures `listener` from a server's complete settings. Reads files, but not the network.
    pub fn new(
        settings: &Settings,
        listener: &str,
        credentials: Arc<dyn CredentialSource>,
    ) -> Result<Self, SecurityError> {
        Self::with_options(settings, listener, &credentials, &JvmOptions::current())
    }

    pub(super) fn with_options(
        settings: &Settings,
        listener: &str,
        credentials: &Arc<dyn CredentialSource>,
        jvm: &JvmOptions,
    ) -> Result<Self, SecurityError> {
        const KEY: &str = "sasl.enabled.mechanisms";
        let settings = settings.for_listener(listener);
        let names = settings.list(KEY).unwrap_or_else(|| vec!["GSSAPI"]);
        if names.is_empty() {
            let next_step = format!("name the mechanisms of the listener {listener}");
            return Err(settings.error(KEY, "no mechanism is enabled", next_step));
        }
        let mut mechanisms: Vec<(Mechanism, Acceptor)> = Vec::new();
        let (mut findings, mut prefetch) = (Vec::new(), None);
        for name in names {
            let mechanism = Mechanism::parse(name, settings.full_key(KEY))?;
            if mechanisms.iter().any(|(known, _)| *known == mechanism) {
                continue;
            }
            let config = Config::new(&settings, mechanism, settings.full_key(KEY), jvm)?;
            let acceptor = match mechanism {
                Mechanism::Plain => plain::acceptor(&config)?,
                Mechanism::Scram(hash) => scram::acceptor(&config, hash, credentials.clone()),
                Mechanism::OAuthBearer => oauth::acceptor(&config)?,
                Mechanism::Gssapi => kerberos::acceptor(&config)?,
            };
            mechanisms.push((mechanism, acceptor));
            prefetch = prefetch.or(config.prefetch.take());
            findings.extend(config.into_findings());
        }
        let warnings = Finding::texts(&findings).into();
        Ok(Self { mechanisms: mechanisms.into(), prefetch, findings: findings.into(), warnings })
    }

    /// Starts to fetch and refresh the OAuth key set, if any, before the first login. Does not block.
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

    /// The names of the enabled mechanisms.
    pub fn mechanisms(&self) -> Vec<&'static str> {
        self.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect()
    }

    /// Starts a login, unless `mechanism` is not enabled. Does not block.
    pub fn start(&self, mechanism: &str) -> Option<ServerExchange> {
        let (mechanism, acceptor) = self.mechanisms.iter().find(|(m, _)| m.name() == mechanism)?;
        Some(ServerExchange { mechanism: *mechanism, steps: Some(acceptor()) })
    }
}

impl fmt::Debug for ServerSasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerSasl").field(&self.mechanisms()).finish()
    }
}

/// One login, as the server sees it.
pub struct ServerExchange {
    mechanism: Mechanism,
    steps: Option<Steps>,
}

impl ServerExchange {
    /// Processes the client's next message. Can block. After success or failure, every step fails.
    pub fn step(&mut self, message: &[u8]) -> ServerStep {
        let Some(mut steps) = self.steps.take() else {
            return ServerStep::Failure(Refusal::invalid(self.mechanism, "the exchange is over"));
        };
        let step = steps(message).unwrap_or_else(ServerStep::Failure);
        if matches!(step, ServerStep::Challenge(_)) {
            self.steps = Some(steps);
        }
        step
    }
}

impl fmt::Debug for ServerExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ServerExchange").field(&self.mechanism.name()).finish()
    }
}

/// The result of [`ServerExchange::step`].
pub enum ServerStep {
    /// Send these bytes, and pass the client's next message to `step`.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Success {
        /// The last bytes to send.
        response: Vec<u8>,
        /// The client's identity.
        login: Login,
    },
    /// Send SASL_AUTHENTICATION_FAILED and close the connection.
    Failure(Refusal),
}

impl fmt::Debug for ServerStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Challenge(bytes) => write!(f, "Challenge({} bytes)", bytes.len()),
            Self::Success { login, .. } => f.debug_tuple("Success").field(login).finish(),
            Self::Failure(refusal) => f.debug_tuple("Failure").field(refusal).finish(),
        }
    }
}

/// An authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    pub(super) principal: String,
    pub(super) by_delegation_token: bool,
    pub(super) expires: Option<SystemTime>,
}

impl Login {
    pub(super) fn new(principal: impl Into<String>) -> Self {
        Self { principal: principal.into(), by_delegation_token: false, expires: None }
    }

    /// The principal's name, without `User:`.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Whether the client used a delegation token, whose owner is then the principal.
    pub fn by_delegation_token(&self) -> bool {
        self.by_delegation_token
    }

    /// When the credential expires. The session must not last longer (KIP-368).
    pub fn expires(&self) -> Option<SystemTime> {
        self.expires
    }
}

/// A failed login. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    message: String,
    user: Option<String>,
    cause: String,
}

impl Refusal {
    pub(super) fn new(message: impl Into<String>, cause: impl Into<String>) -> Self {
        Self { message: message.into(), user: None, cause: cause.into() }
    }

    /// A refusal that tells the client nothing about its cause.
    pub(super) fn invalid(mechanism: Mechanism, cause: impl Into<String>) -> Self {
        let message = format!(
            "Authentication failed during authentication due to invalid credentials with SASL \
             mechanism {}",
            mechanism.name()
        );
        Self::new(message, cause)
    }

    pub(super) fn other_identity() -> Self {
        Self::new(
            "Authentication failed: Client requested an authorization id that is different from \
             username",
            "the authorization id differs from the user name",
        )
    }

    pub(super) fn of(self, user: &str) -> Self {
        Self { user: Some(bounded(user)), ..self }
    }

    /// The error message for the client, as Kafka words it.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The name that the client claimed. It is unverified text: escape it in logs.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The reason, for the server's log only.
    pub fn cause(&self) -> &str {
        &self.cause
    }
}
