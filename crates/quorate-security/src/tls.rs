//! TLS from Kafka's `ssl.*` settings.
//!
//! [`ServerTls`] and [`ClientTls`] hold the rustls configuration for the next connection, and
//! replace it when a store's file changes. Sessions are never resumed, so every connection is
//! checked against the current trust store, revocation lists and time.

mod certificate;
mod explain;
mod host;
mod identity;
mod name;
mod notice;
mod options;
mod path;
mod reload;
mod revocation;
mod rules;
mod signature;
mod store;
mod trust;
mod verifier;

use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ClientHello, NoServerSessionStorage};
use rustls::{ClientConfig, ConfigBuilder, NamedGroup, ServerConfig, WantsVerifier};

use self::certificate::{Certificate, Purpose};
pub use self::explain::explain;
use self::identity::Identities;
pub use self::name::distinguished_name;
pub use self::notice::{Expiry, Notice, Severity};
use self::options::{ClientAuth, Options};
use self::reload::{Reloading, Stores};
pub use self::revocation::{RevocationReport, RevocationWatch};
pub use self::rules::PrincipalRules;
pub(crate) use self::store::private_key;
pub use self::verifier::REVOCATION_POLL_INTERVAL;
use self::verifier::{Checks, ClientVerifier, ServerVerifier};
use crate::{SecurityError, Settings};

/// The TLS side of a listener. Clones share one configuration.
#[derive(Clone)]
pub struct ServerTls {
    shared: Arc<Reloading<ServerConfig>>,
    rules: Arc<PrincipalRules>,
    auth: ClientAuth,
    /// A rustls server selects P-384 whenever it can, which costs a round trip. So only a client
    /// without another group gets it.
    with_p384: Arc<ConfigBuilder<ServerConfig, WantsVerifier>>,
}

impl ServerTls {
    /// For an SSL listener. Reads the stores, so it blocks.
    pub fn new(settings: &Settings) -> Result<Self, SecurityError> {
        let auth = ClientAuth::read(settings, false)?;
        Self::build(settings, auth)
    }

    /// For a SASL_SSL listener, where `ssl.client.auth` needs the listener's prefix (KIP-684).
    pub fn for_sasl(settings: &Settings) -> Result<Self, SecurityError> {
        let auth = ClientAuth::read(settings, true)?;
        Self::build(settings, auth)
    }

    fn build(settings: &Settings, auth: ClientAuth) -> Result<Self, SecurityError> {
        let rules = Arc::new(PrincipalRules::new(settings)?);
        let options = Options::read(settings, Purpose::Server)?;
        let builder = options.builder(ServerConfig::builder_with_provider, &[X25519, SECP256R1])?;
        let with_p384 =
            Arc::new(options.builder(ServerConfig::builder_with_provider, &[SECP384R1])?);
        let stores = Stores::open(settings, options, auth)?;
        let shared = Reloading::new(stores, move |identities, checks| {
            server_config(&builder, identities, ClientVerifier { checks, auth })
        });
        Ok(Self { shared, rules, auth, with_p384 })
    }

    /// The configuration for the next connection. Does not block, but its handshake does while a
    /// revocation list is being fetched.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.shared.current().config.clone()
    }

    /// The configuration for a client, whose handshake never blocks. The connection must not be
    /// used before [`ServerTls::poll_revocation`] has succeeded.
    pub fn deferring_config(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let is_usual = |group: &NamedGroup| [X25519.name(), SECP256R1.name()].contains(group);
        if hello.named_groups().is_none_or(|groups| groups.iter().any(is_usual)) {
            return self.shared.deferring();
        }
        let current = self.shared.current();
        let checks = Checks { defers: true, ..current.checks.clone() };
        let verifier = ClientVerifier { checks, auth: self.auth };
        Arc::new(server_config(&self.with_p384, current.identities.clone(), verifier))
    }

    /// Finishes the checks of a handshake with [`ServerTls::deferring_config`]. It wakes no task:
    /// while it is pending, call it again after [`REVOCATION_POLL_INTERVAL`].
    pub fn poll_revocation(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Poll<Result<(), rustls::Error>> {
        self.shared.current().checks.poll(chain, Purpose::Client)
    }

    /// Follows the status of a completed handshake's chain, if revocation is checked. It verifies
    /// the chain again. `peer` names the connection in the log.
    pub fn watch_revocation(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        peer: impl fmt::Display,
    ) -> Result<Option<Arc<RevocationWatch>>, rustls::Error> {
        self.shared.watch(chain, Purpose::Client, peer)
    }

    /// Returns `None` if revocation is not checked, or before the first reload. Does not block.
    pub fn revocation_report(&self) -> Option<RevocationReport> {
        self.shared.revocation_report()
    }

    /// The principal's name, without `User:`, for the chain of a completed handshake; `ANONYMOUS`
    /// without a chain. If no mapping rule applies, the connection must be closed.
    pub fn principal(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<String, SecurityError> {
        let Some([leaf, ..]) = chain else { return Ok("ANONYMOUS".to_owned()) };
        let leaf =
            Certificate::parse(leaf).map_err(|problem| problem.about("the peer's certificate"))?;
        self.rules.apply(&leaf.subject())
    }

    /// Fails if a client that verifies host names would reject this listener as `host`.
    pub fn check_host(&self, host: &str) -> Result<(), SecurityError> {
        self.shared.check_host(&host::server_name(host)?)
    }

    /// Reads the stores' files, and uses them for new connections if they changed and are valid.
    /// Blocks on the file system. Call it once at startup, and then about every second. Repeated
    /// notices are rate-limited.
    pub fn reload(&self) -> Vec<Notice> {
        self.shared.reload()
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.shared.current().expiries.clone()
    }
}

fn server_config(
    builder: &ConfigBuilder<ServerConfig, WantsVerifier>,
    identities: Arc<Identities>,
    verifier: ClientVerifier,
) -> ServerConfig {
    let builder = builder.clone().with_client_cert_verifier(Arc::new(verifier));
    let mut config = builder.with_cert_resolver(identities);
    config.ignore_client_order = true;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerTls").finish_non_exhaustive()
    }
}

/// The TLS side of outgoing connections. Clones share one configuration.
#[derive(Clone)]
pub struct ClientTls {
    shared: Arc<Reloading<ClientConfig>>,
}

impl ClientTls {
    /// Reads the stores, so it blocks. Without a trust store, the system's CAs are trusted. With a
    /// listener's settings, the peers are assumed to have the same `ssl.client.auth`.
    pub fn new(settings: &Settings) -> Result<Self, SecurityError> {
        Self::build(settings, Options::read(settings, Purpose::Client)?)
    }

    /// Returns the client for `https:` distribution points, which has the default trust store.
    ///
    /// Differs from Kafka: the server's own revocation is not checked. That could need the list
    /// that is being fetched, and a list has its CA's signature.
    #[cfg(feature = "http")]
    fn for_distribution_points() -> Result<Self, SecurityError> {
        static CLIENT: std::sync::OnceLock<ClientTls> = std::sync::OnceLock::new();
        if let Some(client) = CLIENT.get() {
            return Ok(client.clone());
        }
        let settings = Settings::default();
        let mut options = Options::read(&settings, Purpose::Client)?;
        options.skips_revocation = true;
        let client = Self::build(&settings, options)?;
        Ok(CLIENT.get_or_init(|| client).clone())
    }

    fn build(settings: &Settings, options: Options) -> Result<Self, SecurityError> {
        let verify_host = options.verify_host;
        let builder = options
            .builder(ClientConfig::builder_with_provider, &[X25519, SECP256R1, SECP384R1])?;
        let stores = Stores::open(settings, options, ClientAuth::of_peers(settings)?)?;
        let shared = Reloading::new(stores, move |identities, checks| {
            let verifier = Arc::new(ServerVerifier { checks, verify_host });
            let builder = builder.clone().dangerous().with_custom_certificate_verifier(verifier);
            let mut config = builder.with_client_cert_resolver(identities);
            config.resumption = Resumption::disabled();
            config
        });
        Ok(Self { shared })
    }

    /// See [`ServerTls::config`].
    pub fn config(&self) -> Arc<ClientConfig> {
        self.shared.current().config.clone()
    }

    /// See [`ServerTls::deferring_config`].
    pub fn deferring_config(&self) -> Arc<ClientConfig> {
        self.shared.deferring()
    }

    /// See [`ServerTls::poll_revocation`].
    pub fn poll_revocation(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Poll<Result<(), rustls::Error>> {
        self.shared.current().checks.poll(chain, Purpose::Server)
    }

    /// See [`ServerTls::watch_revocation`].
    pub fn watch_revocation(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        peer: impl fmt::Display,
    ) -> Result<Option<Arc<RevocationWatch>>, rustls::Error> {
        self.shared.watch(chain, Purpose::Server, peer)
    }

    /// See [`ServerTls::revocation_report`].
    pub fn revocation_report(&self) -> Option<RevocationReport> {
        self.shared.revocation_report()
    }

    /// The name to connect with, for a host name or an IP address.
    pub fn server_name(&self, host: &str) -> Result<ServerName<'static>, SecurityError> {
        host::server_name(host)
    }

    /// See [`ServerTls::reload`].
    pub fn reload(&self) -> Vec<Notice> {
        self.shared.reload()
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.shared.current().expiries.clone()
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}
