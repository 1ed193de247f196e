//! A trust store, and the verification of a chain against it.
//!
//! webpki verifies ordinary chains, and `path.rs` adds the checks that it omits. Java also accepts
//! three kinds of certificate that Kafka's tutorials produce and that webpki rejects: one that is
//! itself in the trust store, and one that a trusted CA signed directly but that is X.509 v1 or
//! marked as a CA.

use std::cell::Cell;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath,
};
use x509_parser::asn1_rs::{Any, FromDer, Oid};
use x509_parser::objects::{oid_registry, oid2sn};

use super::certificate::{Certificate, Purpose};
use super::explain::{NEW_KEY, Problem, REISSUE};
use super::options::provider;
use super::path;

/// The list of CA names in a handshake has a 16-bit length, and Java accepts only 32 KiB.
const MAX_HINT_BYTES: usize = 24 << 10;

#[derive(Debug, Default)]
pub(super) struct Trust {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The subjects, from which a client picks its certificate. Empty means any.
    pub(super) hints: Vec<DistinguishedName>,
    anchors: Vec<TrustAnchor<'static>>,
}

/// A verified chain.
pub(super) struct Verified<'a> {
    pub(super) leaf: Certificate<'a>,
    /// Whether a CA on the path has name constraints.
    pub(super) constrained: bool,
}

impl Trust {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Problem> {
        if certificates.is_empty() {
            let next_step = "add the CA with `keytool -importcert`, or append its PEM certificate";
            return Err(Problem::new("the trust store has no trusted certificate", next_step));
        }
        let (mut hints, mut anchors) = (Vec::new(), Vec::new());
        for der in &certificates {
            let certificate = Certificate::parse(der)?;
            hints.push(DistinguishedName::from(certificate.0.subject().as_raw().to_vec()));
            if certificate.may_sign_certificates() {
                let anchor = webpki::anchor_from_trusted_cert(der).map_err(|error| {
                    let cause = format!("{} is malformed ({error})", certificate.described());
                    Problem::new(cause, "remove it from the trust store")
                })?;
                anchors.push(anchor.to_owned());
            }
        }
        if hints.iter().map(|hint| hint.as_ref().len() + 2).sum::<usize>() > MAX_HINT_BYTES {
            hints.clear();
        }
        Ok(Self { certificates, hints, anchors })
    }

    /// The operating system's CAs, which stand in for Java's `cacerts`.
    pub(super) fn system() -> Self {
        let certificates = rustls_native_certs::load_native_certs().certs;
        let issuers = certificates
            .iter()
            .filter(|der| Certificate::parse(der).is_ok_and(|ca| ca.may_sign_certificates()));
        let anchors = issuers.filter_map(|der| webpki::anchor_from_trusted_cert(der).ok());
        Self { anchors: anchors.map(|anchor| anchor.to_owned()).collect(), ..Self::default() }
    }

    pub(super) fn verify<'a>(
        &self,
        der: &'a CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Verified<'a>, CertificateError> {
        let leaf = Certificate::parse(der).map_err(|_| CertificateError::BadEncoding)?;
        // Differs from Kafka: a certificate that is itself in the trust store expires too.
        leaf.check_validity(now)?;
        leaf.check_usage(purpose)?;
        if self.certificates.iter().any(|trusted| trusted.as_ref() == der.as_ref()) {
            return Ok(Verified { leaf, constrained: false });
        }
        let algorithms = provider().signature_verification_algorithms.all;
        // After a rejection, webpki continues with the other paths, such as a cross-signed one.
        let (rejection, constrained) = (Cell::new(None), Cell::new(false));
        let check = |candidate: &VerifiedPath<'_>| match check_path(candidate, &leaf) {
            Ok(has_constraints) => {
                constrained.set(has_constraints);
                Ok(())
            }
            Err(error) => {
                rejection.set(Some(error));
                Err(webpki::Error::UnknownIssuer)
            }
        };
        let result = EndEntityCert::try_from(der).and_then(|end| {
            end.verify_for_usage(
                algorithms,
                &self.anchors,
                intermediates,
                now,
                purpose,
                None,
                Some(&check),
            )
            .map(drop)
        });
        match result {
            Ok(()) => {}
            Err(webpki::Error::UnsupportedCertVersion | webpki::Error::CaUsedAsEndEntity) => {
                self.verify_direct(der, &leaf, intermediates, algorithms)?;
                path::check(&[], &leaf)?;
            }
            Err(error) => return Err(rejection.take().unwrap_or_else(|| convert(error, purpose))),
        }
        leaf.check_netscape_type(purpose)?;
        Ok(Verified { leaf, constrained: constrained.get() })
    }

    /// Verifies a path of length one, from a CA without name constraints.
    fn verify_direct(
        &self,
        der: &[u8],
        leaf: &Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), CertificateError> {
        let unusual = || {
            let cause = "is X.509 v1 or marked as a CA, which works only if its issuer is in the \
                         trust store, has no name constraints, and added no critical extension";
            CertificateError::from(Problem::new(cause, REISSUE))
        };
        let malformed = || CertificateError::BadEncoding;
        let (issuer, _) = first(leaf.0.issuer().as_raw()).ok_or_else(malformed)?;
        let (content, _) = first(der).ok_or_else(malformed)?;
        let (_, after_signed) = first(content).ok_or_else(malformed)?;
        let signed = &content[..content.len() - after_signed.len()];
        let (algorithm, _) = first(after_signed).ok_or_else(malformed)?;
        let signature = &leaf.0.signature_value.data;

        let is_trusted = |der: &CertificateDer<'_>| {
            let issuer = Certificate::parse(der).ok();
            let issuer = issuer.as_ref().and_then(|ca| first(ca.0.issuer().as_raw()));
            issuer.is_some_and(|(name, _)| self.anchors.iter().any(|ca| *ca.subject == *name))
        };
        let mut error = match intermediates.iter().any(is_trusted) {
            true => unusual(),
            false => CertificateError::UnknownIssuer,
        };
        for anchor in self.anchors.iter().filter(|anchor| *anchor.subject == *issuer) {
            if anchor.name_constraints.is_some() || leaf.has_unknown_critical_extension() {
                error = unusual();
                continue;
            }
            let key = webpki::spki_for_anchor(anchor);
            let candidates =
                algorithms.iter().filter(|known| *known.signature_alg_id() == *algorithm);
            match verify_signature(&key, candidates.copied(), signed, signature) {
                Ok(()) => return Ok(()),
                Err(failure @ (CertificateError::BadSignature | CertificateError::BadEncoding)) => {
                    error = failure;
                }
                Err(_) => error = unsupported_signature(algorithm),
            }
        }
        Err(error)
    }
}

/// Returns whether a CA on the path has name constraints.
fn check_path(path: &VerifiedPath<'_>, leaf: &Certificate<'_>) -> Result<bool, CertificateError> {
    let encoded: Vec<_> = path.intermediate_certificates().rev().map(webpki::Cert::der).collect();
    let issuers: Result<Vec<_>, _> = encoded.iter().map(|der| Certificate::parse(der)).collect();
    let issuers = issuers.map_err(|_| CertificateError::BadEncoding)?;
    path::check(&issuers, leaf)?;
    Ok(path.anchor().name_constraints.is_some()
        || issuers.iter().any(Certificate::has_name_constraints))
}

/// The content of the first DER value, and the bytes after it.
fn first(der: &[u8]) -> Option<(&[u8], &[u8])> {
    Any::from_der(der).ok().map(|(rest, value)| (value.data, rest))
}

/// Verifies with the first of `algorithms` that suits the key, a DER SubjectPublicKeyInfo.
pub(super) fn verify_signature<'a>(
    key: &[u8],
    algorithms: impl Iterator<Item = &'a dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> Result<(), CertificateError> {
    let key = key.into();
    let key =
        webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    for algorithm in algorithms {
        match key.verify_signature(algorithm, message, signature) {
            Ok(()) => return Ok(()),
            Err(webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)) => {}
            Err(_) => return Err(CertificateError::BadSignature),
        }
    }
    Err(Problem::new("has a key that does not suit the signature's algorithm", NEW_KEY).into())
}

/// `algorithm` is the content of a DER AlgorithmIdentifier.
fn unsupported_signature(algorithm: &[u8]) -> CertificateError {
    let name = match Oid::from_der(algorithm) {
        Ok((_, oid)) => {
            oid2sn(&oid, oid_registry()).map_or_else(|_| oid.to_id_string(), str::to_owned)
        }
        Err(_) => "a malformed algorithm".to_owned(),
    };
    let cause = format!(
        "or an intermediate CA is signed with {name}, which is not supported, or not with that \
         issuer's key"
    );
    Problem::new(cause, format!("with an RSA, P-256 or P-384 CA, {REISSUE}")).into()
}

fn convert(error: webpki::Error, purpose: Purpose) -> CertificateError {
    use webpki::Error as E;
    match error {
        E::UnknownIssuer => CertificateError::UnknownIssuer,
        E::CertExpired { .. } => CertificateError::Expired,
        E::CertNotValidYet { .. } => CertificateError::NotValidYet,
        E::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        E::UnsupportedSignatureAlgorithmContext(context) => {
            unsupported_signature(&context.signature_algorithm_id)
        }
        E::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            unsupported_signature(&context.signature_algorithm_id)
        }
        E::RequiredEkuNotFoundContext(_) => purpose.usage_error().after("has a CA that").into(),
        other => Problem::new(format!("has an invalid chain ({other})"), REISSUE).into(),
    }
}

/// Unlike webpki's own validator, and like Java, this accepts anyExtendedKeyUsage.
impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let (required, oid): (_, &[u8]) = match self {
            Self::Server => (webpki::KeyUsage::server_auth(), &[43, 6, 1, 5, 5, 7, 3, 1]),
            Self::Client => (webpki::KeyUsage::client_auth(), &[43, 6, 1, 5, 5, 7, 3, 2]),
        };
        let accepted = [KeyPurposeId::new(oid), KeyPurposeId::new(&[85, 29, 37, 0])];
        let usages = usages.collect::<Result<Vec<_>, _>>()?;
        if usages.is_empty() || usages.iter().any(|usage| accepted.contains(usage)) {
            return Ok(());
        }
        let present = usages.iter().map(KeyPurposeId::to_decoded_oid).collect();
        let context = webpki::RequiredEkuNotFoundContext { required, present };
        Err(webpki::Error::RequiredEkuNotFoundContext(context))
    }
}
