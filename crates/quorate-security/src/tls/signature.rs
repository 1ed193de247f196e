//! The keys and signature algorithms of certificates and revocation lists.

use aws_lc_rs::signature::{self as lc, UnparsedPublicKey, VerificationAlgorithm};
use rustls::CertificateError;
use x509_parser::asn1_rs::{Any, BitString, FromDer, Tag};
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::oid_registry as oid;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

use super::explain::{NEW_KEY, Problem, REISSUE};

pub(super) const SUPPORTED_KEYS: &str =
    "only RSA (2048 to 8192 bits), P-256, P-384, P-521 and Ed25519 are supported";
const MGF1: &str = "1.2.840.113549.1.1.8";

/// A supported type of public key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    Rsa,
    /// An RSA key that is restricted to RSASSA-PSS. Only a CA can have one.
    RsaPss,
    P256,
    P384,
    P521,
    Ed25519,
}

impl Key {
    /// The error describes an unsupported key, such as "a DSA key".
    pub(super) fn of(key: &SubjectPublicKeyInfo<'_>) -> Result<Self, String> {
        let algorithm = &key.algorithm.algorithm;
        if let Some(bits) = rsa_bits(key) {
            return match bits {
                2048..=8192 if *algorithm == oid::OID_PKCS1_RSASSAPSS => Ok(Self::RsaPss),
                2048..=8192 => Ok(Self::Rsa),
                _ => Err(format!("an RSA key of {bits} bits")),
            };
        }
        match algorithm.to_id_string().as_str() {
            // Java refuses compressed points.
            "1.2.840.10045.2.1" if !key.subject_public_key.data.starts_with(&[4]) => {
                Err("a compressed EC key".to_owned())
            }
            "1.2.840.10045.2.1" => match key.algorithm.parameters().map(Any::as_oid) {
                Some(Ok(curve)) if curve == oid::OID_EC_P256 => Ok(Self::P256),
                Some(Ok(curve)) if curve == oid::OID_NIST_EC_P384 => Ok(Self::P384),
                Some(Ok(curve)) if curve == oid::OID_NIST_EC_P521 => Ok(Self::P521),
                _ => Err("a key on another curve".to_owned()),
            },
            "1.3.101.112" => Ok(Self::Ed25519),
            "1.3.101.113" => Err("an Ed448 key".to_owned()),
            "1.2.840.10040.4.1" => Err("a DSA key".to_owned()),
            other => Err(format!("a key of the type {other}")),
        }
    }

    /// Checks the key of a certificate that signs handshakes. The cause continues "the certificate".
    pub(super) fn check_for_handshakes(key: &SubjectPublicKeyInfo<'_>) -> Result<(), Problem> {
        let kind = match Self::of(key) {
            Ok(Self::RsaPss) => "an RSASSA-PSS key".to_owned(),
            Ok(_) => return Ok(()),
            Err(kind) => kind,
        };
        Err(Problem::new(format!("has {kind}, but {SUPPORTED_KEYS}"), NEW_KEY))
    }
}

fn rsa_bits(key: &SubjectPublicKeyInfo<'_>) -> Option<usize> {
    let types = [oid::OID_PKCS1_RSAENCRYPTION, oid::OID_PKCS1_RSASSAPSS];
    types.contains(&key.algorithm.algorithm).then_some(())?;
    let (_, rsa) = RSAPublicKey::from_der(&key.subject_public_key.data).ok()?;
    let start = rsa.modulus.iter().position(|&byte| byte != 0)?;
    Some((rsa.modulus.len() - start) * 8 - rsa.modulus[start].leading_zeros() as usize)
}

/// A supported signature algorithm, with the length of its hash in bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Pkcs1(u32),
    Pss(u32),
    Ecdsa(u32),
    Ed25519,
}

impl Scheme {
    /// The error names an unsupported algorithm.
    pub(super) fn of(algorithm: &AlgorithmIdentifier<'_>) -> Result<Self, String> {
        let id = &algorithm.algorithm;
        let parameters = algorithm.parameters().filter(|it| it.tag() != Tag::Null);
        Ok(match (id.to_id_string().as_str(), parameters) {
            ("1.2.840.113549.1.1.11", None) => Self::Pkcs1(32),
            ("1.2.840.113549.1.1.12", None) => Self::Pkcs1(48),
            ("1.2.840.113549.1.1.13", None) => Self::Pkcs1(64),
            ("1.2.840.10045.4.3.2", None) => Self::Ecdsa(32),
            ("1.2.840.10045.4.3.3", None) => Self::Ecdsa(48),
            ("1.2.840.10045.4.3.4", None) => Self::Ecdsa(64),
            ("1.3.101.112", None) => Self::Ed25519,
            ("1.2.840.113549.1.1.10", Some(parameters)) => Self::pss(parameters)
                .ok_or("RSASSA-PSS with a salt length other than the hash's, or an old hash")?,
            ("1.2.840.10045.4.1", _) => return Err("ecdsa-with-SHA1".to_owned()),
            (other, _) => return Err(oid2sn(id, oid_registry()).unwrap_or(other).to_owned()),
        })
    }

    fn pss(parameters: &Any<'_>) -> Option<Self> {
        let parameters = RsaSsaPssParams::try_from(parameters).ok()?;
        let (hash, mask) = (parameters.hash_algorithm_oid(), parameters.mask_gen_algorithm().ok()?);
        let length = match hash.to_id_string().as_str() {
            "2.16.840.1.101.3.4.2.1" => 32,
            "2.16.840.1.101.3.4.2.2" => 48,
            "2.16.840.1.101.3.4.2.3" => 64,
            _ => return None,
        };
        let is_standard = mask.mgf.to_id_string() == MGF1
            && mask.hash == *hash
            && parameters.salt_length() == length
            && parameters.trailer_field() == 1;
        is_standard.then_some(Self::Pss(length))
    }

    fn with(self, key: Key) -> Option<&'static dyn VerificationAlgorithm> {
        Some(match (key, self) {
            (Key::Rsa, Self::Pkcs1(32)) => &lc::RSA_PKCS1_2048_8192_SHA256,
            (Key::Rsa, Self::Pkcs1(48)) => &lc::RSA_PKCS1_2048_8192_SHA384,
            (Key::Rsa, Self::Pkcs1(64)) => &lc::RSA_PKCS1_2048_8192_SHA512,
            (Key::Rsa | Key::RsaPss, Self::Pss(32)) => &lc::RSA_PSS_2048_8192_SHA256,
            (Key::Rsa | Key::RsaPss, Self::Pss(48)) => &lc::RSA_PSS_2048_8192_SHA384,
            (Key::Rsa | Key::RsaPss, Self::Pss(64)) => &lc::RSA_PSS_2048_8192_SHA512,
            (Key::P256, Self::Ecdsa(32)) => &lc::ECDSA_P256_SHA256_ASN1,
            (Key::P256, Self::Ecdsa(48)) => &lc::ECDSA_P256_SHA384_ASN1,
            (Key::P256, Self::Ecdsa(64)) => &lc::ECDSA_P256_SHA512_ASN1,
            (Key::P384, Self::Ecdsa(32)) => &lc::ECDSA_P384_SHA256_ASN1,
            (Key::P384, Self::Ecdsa(48)) => &lc::ECDSA_P384_SHA384_ASN1,
            (Key::P384, Self::Ecdsa(64)) => &lc::ECDSA_P384_SHA512_ASN1,
            (Key::P521, Self::Ecdsa(32)) => &lc::ECDSA_P521_SHA256_ASN1,
            (Key::P521, Self::Ecdsa(48)) => &lc::ECDSA_P521_SHA384_ASN1,
            (Key::P521, Self::Ecdsa(64)) => &lc::ECDSA_P521_SHA512_ASN1,
            (Key::Ed25519, Self::Ed25519) => &lc::ED25519,
            _ => return None,
        })
    }
}

/// Verifies the DER of a certificate or a revocation list with its issuer's key.
pub(super) fn verify(
    issuer: &SubjectPublicKeyInfo<'_>,
    der: &[u8],
) -> Result<(), CertificateError> {
    let (message, algorithm, signature) = split(der).ok_or(CertificateError::BadEncoding)?;
    let scheme = Scheme::of(&algorithm).map_err(|name| {
        let cause = format!("or an intermediate CA is signed with {name}, which is not supported");
        Problem::new(cause, REISSUE)
    })?;
    let key = Key::of(issuer).map_err(|kind| match rsa_bits(issuer) {
        // A node whose own CA has such a key still starts, with a warning.
        Some(..2048) => CertificateError::BadSignature,
        _ => {
            let cause = format!("is under a CA that has {kind}, but {SUPPORTED_KEYS}");
            Problem::new(cause, format!("with another CA, {REISSUE}")).into()
        }
    })?;
    // The parameters of an RSASSA-PSS key restrict its signatures.
    let restriction = issuer.algorithm.parameters().filter(|_| key == Key::RsaPss);
    let is_allowed = restriction.is_none_or(|it| Scheme::pss(it) == Some(scheme));
    let algorithm = scheme.with(key).filter(|_| is_allowed);
    let algorithm = algorithm.ok_or(CertificateError::BadSignature)?;
    let key = UnparsedPublicKey::new(algorithm, &issuer.subject_public_key.data);
    key.verify(message, &signature.data).map_err(|_| CertificateError::BadSignature)
}

/// Returns the signed part, the algorithm and the signature.
fn split(der: &[u8]) -> Option<(&[u8], AlgorithmIdentifier<'_>, BitString<'_>)> {
    let content = Any::from_der(der).ok()?.1.data;
    let (rest, _) = Any::from_der(content).ok()?;
    let message = &content[..content.len() - rest.len()];
    let (rest, algorithm) = AlgorithmIdentifier::from_der(rest).ok()?;
    let (rest, signature) = BitString::from_der(rest).ok()?;
    (rest.is_empty() && signature.unused_bits == 0).then_some((message, algorithm, signature))
}
