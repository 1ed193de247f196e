//! The validation of a certification path (RFC 5280, 6.1), with Java's verdicts.
//!
//! As in Java, the trusted certificate supplies only a name and a key, and the extended key usage
//! of a CA has no effect.

mod names;
mod policies;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::x509::X509Version;

pub(super) use self::names::is_host_name;
use super::certificate::{Certificate, id};
use super::explain::{Problem, REISSUE};
use super::signature;

const PROCESSED_EXTENSIONS: [&[u8]; 9] = [
    id::KEY_USAGE,
    id::ALTERNATIVE_NAMES,
    id::BASIC_CONSTRAINTS,
    id::NAME_CONSTRAINTS,
    id::POLICIES,
    id::POLICY_MAPPINGS,
    id::POLICY_CONSTRAINTS,
    id::EXTENDED_KEY_USAGE,
    id::INHIBIT_ANY_POLICY,
];

/// A valid path, from a trusted certificate to the peer's. They can be the same.
pub(super) struct Path<'a>(Vec<Certificate<'a>>);

impl<'a> Path<'a> {
    /// Returns the path of a certificate that is itself in the trust store.
    pub(super) fn of_trusted(leaf: Certificate<'a>) -> Self {
        Self(vec![leaf])
    }

    /// Restores a path that was valid at a handshake.
    pub(super) fn of_validated(certificates: Vec<Certificate<'a>>) -> Self {
        Self(certificates)
    }

    /// Validates `chain`, which starts with the peer's certificate and whose names link it to
    /// `trusted`.
    pub(super) fn validate(
        trusted: Certificate<'a>,
        chain: &[&Certificate<'a>],
        now: UnixTime,
    ) -> Result<Self, CertificateError> {
        let below = chain.iter().rev().map(|&certificate| certificate.clone());
        let path = Self([trusted].into_iter().chain(below).collect());
        // From the top, so that a forged chain costs one signature.
        for (issuer, certificate) in path.links() {
            signature::verify(issuer.0.public_key(), certificate.0.as_raw())?;
            certificate.check_validity(now)?;
        }
        if let [trusted, issuers @ .., leaf] = &path.0[..] {
            check(trusted, issuers, leaf)?;
        }
        Ok(path)
    }

    pub(super) fn leaf(&self) -> &Certificate<'a> {
        &self.0[self.0.len() - 1]
    }

    /// The CAs, starting with the trusted one.
    pub(super) fn issuers(&self) -> &[Certificate<'a>] {
        &self.0[..self.0.len() - 1]
    }

    /// Each issuer with the certificate that it signed, starting with the trusted one.
    pub(super) fn links(&self) -> impl Iterator<Item = (&Certificate<'a>, &Certificate<'a>)> {
        self.0.iter().zip(&self.0[1..])
    }
}

/// The cause of an error continues "the certificate".
fn check(
    trusted: &Certificate<'_>,
    issuers: &[Certificate<'_>],
    leaf: &Certificate<'_>,
) -> Result<(), Problem> {
    for (index, issuer) in issuers.iter().enumerate() {
        let as_issuer = |problem: Problem| {
            problem.after(format!("has the issuer {:?} in its chain, which", issuer.subject()))
        };
        check_issuer(issuer, index == 0, &issuers[index + 1..]).map_err(as_issuer)?;
        check_critical_extensions(issuer).map_err(as_issuer)?;
        if !issuer.is_self_issued() {
            names::check(trusted, &issuers[..index], issuer).map_err(as_issuer)?;
        }
    }
    check_critical_extensions(leaf)?;
    names::check(trusted, issuers, leaf)?;
    policies::check(issuers, leaf)
}

/// `below` has the CAs between this one and the peer.
fn check_issuer(
    issuer: &Certificate<'_>,
    is_first: bool,
    below: &[Certificate<'_>],
) -> Result<(), Problem> {
    let refuse = |cause| Err(Problem::new(cause, "have it signed by a CA that may sign it"));
    // A trusted CA without extensions can certify its own next key.
    let is_new_key = issuer.0.version() != X509Version::V3 && is_first && issuer.is_self_issued();
    if !issuer.0.is_ca() && !is_new_key {
        return refuse("is not marked as a CA");
    }
    if !issuer.may_sign_certificates() {
        return refuse("does not have the key usage keyCertSign");
    }
    let limit = issuer.0.basic_constraints().ok().flatten();
    let limit = limit.and_then(|it| it.value.path_len_constraint).unwrap_or(u32::MAX);
    if below.iter().filter(|it| !it.is_self_issued()).count() > limit as usize {
        return refuse("has more CAs below it than its path length allows");
    }
    Ok(())
}

fn check_critical_extensions(certificate: &Certificate<'_>) -> Result<(), Problem> {
    for extension in certificate.0.extensions().iter().filter(|extension| extension.critical) {
        if !PROCESSED_EXTENSIONS.contains(&extension.oid.as_bytes()) {
            let cause = format!("has the unsupported critical extension {}", extension.oid);
            return Err(Problem::new(cause, REISSUE));
        }
    }
    Ok(())
}
