//! The checks of a certification path (RFC 5280, 6.1) that Java makes and webpki does not.
//!
//! As in Java, the trusted certificate is not part of the path, so its extensions do not count here.

mod names;
mod policies;

use super::certificate::Certificate;
use super::explain::{Problem, REISSUE};

/// The key usage, alternative names, basic constraints, name constraints and extended key usage.
const PROCESSED_EXTENSIONS: [&[u8]; 5] =
    [&[85, 29, 15], &[85, 29, 17], &[85, 29, 19], &[85, 29, 30], &[85, 29, 37]];

/// Checks a path whose signatures are valid. `issuers` starts with the one that a trusted CA
/// signed. The cause of an error continues "the certificate".
pub(super) fn check(issuers: &[Certificate<'_>], leaf: &Certificate<'_>) -> Result<(), Problem> {
    for (index, issuer) in issuers.iter().enumerate() {
        let as_issuer = |problem: Problem| {
            problem.after(format!("has the issuer {:?} in its chain, which", issuer.subject()))
        };
        if !issuer.may_sign_certificates() {
            return Err(as_issuer(Problem::new(
                "does not have the key usage keyCertSign",
                "have it signed by a CA that may sign certificates",
            )));
        }
        check_critical_extensions(issuer).map_err(as_issuer)?;
        if !issuer.is_self_issued() {
            names::check(&issuers[..index], issuer).map_err(as_issuer)?;
        }
    }
    check_critical_extensions(leaf)?;
    names::check(issuers, leaf)?;
    policies::check(issuers, leaf)
}

/// webpki also accepts critical extensions that it only parses, such as CRL distribution points.
fn check_critical_extensions(certificate: &Certificate<'_>) -> Result<(), Problem> {
    let mut critical = certificate.0.extensions().iter().filter(|extension| extension.critical);
    match critical.find(|extension| !PROCESSED_EXTENSIONS.contains(&extension.oid.as_bytes())) {
        Some(extension) => Err(Problem::new(
            format!("has the unsupported critical extension {}", extension.oid),
            REISSUE,
        )),
        None => Ok(()),
    }
}
