//! The keys and certificate chains of a key store, checked and ready to sign.

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureScheme, SupportedCipherSuite};

use super::certificate::{Certificate, Purpose};
use super::explain::Problem;
use super::options::provider;
use super::signature::Key;
use super::store::KeyEntry;

/// The usable entries of a key store; only those that suit the purpose, if any does.
#[derive(Debug, Default)]
pub(super) struct Identities(pub(super) Vec<Arc<CertifiedKey>>);

impl Identities {
    /// Unusable entries are skipped if there is a usable one.
    pub(super) fn new(entries: Vec<KeyEntry>, purpose: Purpose) -> Result<Self, Problem> {
        let next_step = "name a store that has a private key and its certificate";
        let mut problem = Problem::new("the key store has no private key", next_step);
        let mut keys = Vec::new();
        for entry in entries {
            match load(entry) {
                Ok(key) => keys.push(Arc::new(key)),
                Err(failure) => problem = failure,
            }
        }
        let suits = |key: &CertifiedKey| {
            Certificate::parse(&key.cert[0]).is_ok_and(|leaf| leaf.check_usage(purpose).is_ok())
        };
        if keys.iter().any(|key| suits(key)) {
            keys.retain(|key| suits(key));
        }
        if keys.is_empty() { Err(problem) } else { Ok(Self(keys)) }
    }

    /// The preferred entry's certificate and the rest of its chain.
    pub(super) fn chain(&self) -> Option<(&CertificateDer<'static>, &[CertificateDer<'static>])> {
        self.0.first()?.cert.split_first()
    }

    pub(super) fn leaf(&self) -> Option<Certificate<'_>> {
        Certificate::parse(self.chain()?.0).ok()
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(|key| &key.cert).map(AsRef::as_ref)
    }

    /// TLS 1.2 suites work with only one type of server key.
    pub(super) fn can_serve(&self, suites: &[SupportedCipherSuite]) -> bool {
        let usable = |key: &Arc<CertifiedKey>| {
            suites.iter().any(|suite| suite.usable_for_signature_algorithm(key.key.algorithm()))
        };
        self.0.iter().any(usable)
    }

    fn signing_with(
        &self,
        schemes: &[SignatureScheme],
    ) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.0.iter().filter(|key| key.key.choose_scheme(schemes).is_some())
    }
}

impl ResolvesServerCert for Identities {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.signing_with(hello.signature_schemes()).next().or(self.0.first()).cloned()
    }
}

impl ResolvesClientCert for Identities {
    /// Differs from Kafka: without a certificate from a CA that the server names, this sends one
    /// anyway, so that the server can say what is wrong with it.
    fn resolve(&self, hints: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let is_hinted = |der: &CertificateDer<'_>| {
            Certificate::parse(der).is_ok_and(|parsed| hints.contains(&parsed.0.issuer().as_raw()))
        };
        let hinted = self.signing_with(schemes).find(|key| key.cert.iter().any(is_hinted));
        hinted.or_else(|| self.signing_with(schemes).next()).cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}

fn load(KeyEntry { key, chain }: KeyEntry) -> Result<CertifiedKey, Problem> {
    let parsed = chain.iter().map(|der| Certificate::parse(der)).collect::<Result<Vec<_>, _>>()?;
    let leaf = parsed.first().ok_or_else(|| {
        Problem::new("the private key has no certificate", "add its certificate chain")
    })?;
    Key::check_for_handshakes(leaf.0.public_key()).map_err(|it| it.after(leaf.described()))?;
    let key = provider().key_provider.load_private_key(key).ok();
    let key = key.filter(|key| key.public_key().is_some_and(|key| *key == *leaf.public_key()));
    let key = key.ok_or_else(|| {
        Problem::new(
            format!("the private key does not belong to {}", leaf.described()),
            "replace the key and the certificate together, and put that certificate before its CAs",
        )
    })?;
    Ok(CertifiedKey::new(chain, key))
}
