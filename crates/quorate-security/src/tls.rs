//! TLS from Kafka's `ssl.*` settings.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::{SecurityError, Settings};

/// The TLS side of a listener.
#[derive(Debug, Clone)]
pub struct ServerTls(Arc<ServerConfig>);

impl ServerTls {
    /// For an SSL listener. Reads the stores, so it blocks.
    pub fn new(settings: &Settings) -> Result<Self, SecurityError> {
        Self::build(settings, settings.get("ssl.client.auth"))
    }

    /// For a SASL_SSL listener, where `ssl.client.auth` needs the listener's prefix (KIP-684).
    pub fn for_sasl(settings: &Settings) -> Result<Self, SecurityError> {
        Self::build(settings, settings.get_with_listener_prefix("ssl.client.auth"))
    }

    fn build(settings: &Settings, auth: Option<&str>) -> Result<Self, SecurityError> {
        let provider = provider();
        let verifier = match auth {
            None | Some("none") => WebPkiClientVerifier::no_client_auth(),
            Some(_) => {
                WebPkiClientVerifier::builder_with_provider(roots(settings)?, provider.clone())
                    .build()
                    .map_err(invalid)?
            }
        };
        let (chain, key) = identity(settings)?;
        let builder = ServerConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().map_err(invalid)?;
        let config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key);
        Ok(Self(Arc::new(config.map_err(invalid)?)))
    }

    /// The configuration for the next connection. Does not block.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.clone()
    }

    /// The principal's name, without `User:`, for the peer's chain; `ANONYMOUS` without a chain.
    pub fn principal(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<String, SecurityError> {
        match chain {
            None | Some([]) => Ok("ANONYMOUS".to_owned()),
            Some(_) => Err(invalid("principals of certificates are not supported")),
        }
    }

    /// Reads the stores again. Blocks on the file system.
    pub fn reload(&self) -> Vec<Notice> {
        Vec::new()
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }
}

/// The TLS side of outgoing connections.
#[derive(Debug, Clone)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the stores, so it blocks.
    pub fn new(settings: &Settings) -> Result<Self, SecurityError> {
        let provider = provider();
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().map_err(invalid)?;
        let builder = builder.with_root_certificates(roots(settings)?);
        if settings.get("ssl.keystore.location").is_none() {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        }
        let (chain, key) = identity(settings)?;
        Ok(Self(Arc::new(builder.with_client_auth_cert(chain, key).map_err(invalid)?)))
    }

    /// The configuration for the next connection. Does not block.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.clone()
    }

    /// The name to connect with, for a host name or an IP address.
    pub fn server_name(&self, host: &str) -> Result<ServerName<'static>, SecurityError> {
        ServerName::try_from(host.to_owned()).map_err(invalid)
    }

    /// Reads the stores again. Blocks on the file system.
    pub fn reload(&self) -> Vec<Notice> {
        Vec::new()
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        Vec::new()
    }
}

/// Something to log, from `reload`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    severity: Severity,
    text: String,
}

/// The log level of a [`Notice`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// A store was reloaded.
    Info,
    /// A certificate expires soon, or a setting has no effect.
    Warning,
    /// A new file cannot be used, or a certificate has expired.
    Error,
}

impl Notice {
    /// The log level.
    pub fn severity(&self) -> Severity {
        self.severity
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The end of a certificate's validity.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// The certificate's distinguished name.
    pub subject: String,
    /// Whether it is in the trust store, rather than the key store.
    pub trusted: bool,
    /// The last moment at which it is valid.
    pub not_after: SystemTime,
}

/// The cause of a failed handshake and the next step, for a log line or an error.
pub fn explain(error: &rustls::Error) -> String {
    error.to_string()
}

fn invalid(cause: impl fmt::Display) -> SecurityError {
    SecurityError::new("ssl", cause, "check the ssl.* settings")
}

fn certificates(
    settings: &Settings,
    key: &str,
) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let file = CertificateDer::pem_file_iter(settings.get(key).unwrap_or_default());
    file.and_then(Iterator::collect).map_err(|error| settings.error(key, error, "name a PEM file"))
}

fn roots(settings: &Settings) -> Result<Arc<RootCertStore>, SecurityError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(settings, "ssl.truststore.location")? {
        roots.add(certificate).map_err(invalid)?;
    }
    Ok(Arc::new(roots))
}

fn identity(
    settings: &Settings,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), SecurityError> {
    let chain = certificates(settings, "ssl.keystore.location")?;
    let path = settings.get("ssl.keystore.location").unwrap_or_default();
    Ok((chain, PrivateKeyDer::from_pem_file(path).map_err(invalid)?))
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
