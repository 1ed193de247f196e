//! Mutual TLS between the nodes.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_core::ListenerName;
use quorate_network::sasl::NoCredentials;
use quorate_network::{Connector, ListenerSecurity, SecurityProtocol, Settings};

use super::{LISTENER, Result};

/// A node's certificate and key, and the authorities that it trusts. Pass it to
/// [`Builder::tls`](super::Builder::tls) or [`Recovery::tls`](super::Recovery::tls).
#[derive(Clone)]
pub struct Tls {
    pub(super) connector: Connector,
    pub(super) listener: ListenerSecurity,
}

impl Tls {
    /// Reads three PEM files: the node's certificate followed by any intermediate ones, its
    /// unencrypted private key, and the certificates of the trusted authorities. It blocks while it
    /// reads them. The files are read again when they change, so a renewal needs no restart.
    ///
    /// The certificate must name the node's advertised host, and be valid for servers and clients.
    /// **Every holder of a certificate from these authorities may write and change the voters**, so
    /// use an authority of the cluster's own.
    ///
    /// # Errors
    /// A file cannot be read or used, or the key is not the certificate's. The message names the file.
    pub fn from_pem_files(
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
        authorities: impl Into<PathBuf>,
    ) -> Result<Tls> {
        let settings = Settings::from_pem_files(certificate.into(), key.into(), authorities.into());
        let name = ListenerName::new(LISTENER);
        let users = Arc::new(NoCredentials);
        let listener = ListenerSecurity::new(&settings, &name, SecurityProtocol::Ssl, users)?;
        Ok(Tls { connector: Connector::new(&settings)?, listener })
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}
