//! The keys and certificate chains of a key store, checked and ready to sign.

use std::sync::Arc;

use pkcs5::der::asn1::AnyRef;
use pkcs5::der::{Decode, Encode, Tag, TagNumber};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivateSec1KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{SignatureScheme, SupportedCipherSuite};
use x509_parser::oid_registry as oid;
use x509_parser::public_key::PublicKey;

use super::certificate::{Certificate, Purpose};
use super::explain::{NEW_KEY, Problem};
use super::options::provider;
use super::store::{KeyEntry, encode};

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
    if let Some(kind) = unsupported_key(leaf) {
        let cause = format!(
            "{} has {kind}, but only RSA (2048 to 4096 bits), P-256, P-384 and Ed25519 are supported",
            leaf.described()
        );
        return Err(Problem::new(cause, NEW_KEY));
    }
    let key = with_public_point(&key, leaf).unwrap_or(key);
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

fn unsupported_key(leaf: &Certificate<'_>) -> Option<String> {
    let key = leaf.0.public_key();
    let algorithm = &key.algorithm.algorithm;
    let curve = key.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => {
            let bits = rsa.modulus.iter().skip_while(|&&byte| byte == 0).count() * 8;
            if !(2048..=4096).contains(&bits) || bits % 1024 != 0 {
                return Some(format!("an RSA key of {bits} bits"));
            }
            let exponent = rsa.try_exponent().ok().filter(|&exponent| exponent < 65_537)?;
            Some(format!("an RSA key with the exponent {exponent}"))
        }
        Ok(PublicKey::EC(_)) => match curve {
            Some(curve) if [oid::OID_EC_P256, oid::OID_NIST_EC_P384].contains(&curve) => None,
            Some(curve) if curve == oid::OID_NIST_EC_P521 => Some("a P-521 key".to_owned()),
            _ => Some("a key on another curve".to_owned()),
        },
        _ if *algorithm == oid::OID_SIG_ED25519 => None,
        _ if *algorithm == oid::OID_KEY_TYPE_DSA => Some("a DSA key".to_owned()),
        _ => Some(format!("a key of the type {algorithm}")),
    }
}

/// Java omits the optional public point from an EC key (RFC 5915), and ring requires it. This takes
/// it from the certificate; ring then checks it against the private key.
fn with_public_point(
    key: &PrivateKeyDer<'_>,
    leaf: &Certificate<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let Ok(PublicKey::EC(point)) = leaf.0.public_key().parsed() else { return None };
    let fields = |der| Vec::<AnyRef<'_>>::from_der(der).ok();
    let sec1 = match key {
        PrivateKeyDer::Pkcs8(key) => fields(key.secret_pkcs8_der())?.get(2)?.value(),
        other => other.secret_der(),
    };
    let scalar = fields(sec1)?.get(1)?.value();
    let padding = vec![0; (point.data().len() / 2).checked_sub(scalar.len())?];
    let scalar = encode(Tag::OctetString, &[&padding, scalar]).ok()?;
    let point = encode(Tag::BitString, &[&[0], point.data()]).ok()?;
    let tag = Tag::ContextSpecific { constructed: true, number: TagNumber(1) };
    let (version, point) = (1u8.to_der().ok()?, encode(tag, &[&point]).ok()?);
    let complete = encode(Tag::Sequence, &[&version, &scalar, &point]).ok()?;
    Some(PrivateSec1KeyDer::from(complete.to_vec()).into())
}
