//! The verifiers that rustls calls during a handshake.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{Certificate, Purpose};
use super::host;
use super::options::{ClientAuth, provider};
use super::path::Path;
use super::revocation::Revocation;
use super::trust::Trust;

/// The pause between looks at a revocation list that is being fetched.
pub const REVOCATION_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The checks of a peer's chain.
#[derive(Debug, Clone, Default)]
pub(super) struct Checks {
    pub(super) trust: Arc<Trust>,
    pub(super) revocation: Option<Revocation>,
    /// Whether a handshake continues while a revocation list is being fetched. Its owner must then
    /// call [`Checks::poll`].
    pub(super) defers: bool,
}

impl Checks {
    pub(super) fn fetches(&self) -> bool {
        self.revocation.as_ref().is_some_and(Revocation::fetches)
    }

    fn verify<'a>(
        &'a self,
        leaf: &'a CertificateDer<'_>,
        intermediates: &'a [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Path<'a>, CertificateError> {
        let path = self.trust.verify(leaf, intermediates, purpose, now)?;
        if let Some(revocation) = &self.revocation {
            while revocation.check(&path, true)?.is_pending() && !self.defers {
                std::thread::sleep(REVOCATION_POLL_INTERVAL);
            }
        }
        Ok(path)
    }

    /// Finishes the checks that a handshake has deferred.
    pub(super) fn poll(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        purpose: Purpose,
    ) -> Poll<Result<(), Error>> {
        let revocation = self.revocation.as_ref().filter(|it| it.fetches());
        let (Some(revocation), Some([leaf, intermediates @ ..])) = (revocation, chain) else {
            return Poll::Ready(Ok(()));
        };
        let path = self.trust.verify(leaf, intermediates, purpose, UnixTime::now())?;
        revocation.check(&path, true).map_err(Error::from)
    }
}

/// The methods that both of rustls's verifier traits have.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let schemes = algorithms().mapping.iter().filter(|(it, _)| *it == signature.scheme);
            let mut candidates = schemes.flat_map(|(_, algorithms)| algorithms.iter());
            let leaf = parse(leaf)?;
            let key = &leaf.0.public_key().subject_public_key.data;
            match candidates
                .any(|it| it.verify_signature(key, message, signature.signature()).is_ok())
            {
                true => Ok(HandshakeSignatureValid::assertion()),
                false => Err(CertificateError::BadSignature.into()),
            }
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = parse(leaf)?.public_key().into();
            verify_tls13_signature_with_raw_key(message, &key, signature, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            use SignatureScheme::{ML_DSA_44, ML_DSA_65, ML_DSA_87};
            let mut schemes = algorithms().supported_schemes();
            schemes.retain(|scheme| !matches!(scheme, ML_DSA_44 | ML_DSA_65 | ML_DSA_87));
            schemes
        }
    };
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) checks: Checks,
    pub(super) verify_host: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let path = self.checks.verify(leaf, intermediates, Purpose::Server, now)?;
        if self.verify_host {
            host::verify(path.leaf(), name, path.issuers())?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) checks: Checks,
    pub(super) auth: ClientAuth,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.checks.trust.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.checks.verify(leaf, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

/// rustls's own functions parse the certificate with webpki, which rejects X.509 v1.
fn parse<'a>(leaf: &'a CertificateDer<'_>) -> Result<Certificate<'a>, CertificateError> {
    Certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)
}
