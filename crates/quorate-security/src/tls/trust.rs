//! A trust store, and the search for a path from it to a peer's certificate.

use std::collections::BTreeMap;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName};

use super::certificate::{Certificate, Purpose};
use super::explain::{Problem, REISSUE};
use super::name::Canonical;
use super::path::Path;
use super::signature::{Key, Scheme};

/// The list of CA names in a handshake has a 16-bit length, and Java accepts only 32 KiB.
const MAX_HINT_BYTES: usize = 24 << 10;
/// Java's limit on a chain.
const MAX_CERTIFICATES: usize = 10;
/// Java's limit on the intermediate CAs of a chain that is not in order.
const MAX_SEARCH_DEPTH: usize = 5;
/// Limits the work for a chain that is not in order.
const MAX_SEARCH_STEPS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Trust {
    certificates: Vec<(Canonical, CertificateDer<'static>)>,
    /// The subjects, from which a client picks its certificate. Empty means any.
    pub(super) hints: Vec<DistinguishedName>,
}

impl Trust {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Problem> {
        if certificates.is_empty() {
            let next_step = "add the CA with `keytool -importcert`, or append its PEM certificate";
            return Err(Problem::new("the trust store has no trusted certificate", next_step));
        }
        let mut trust = Self::default();
        for der in certificates {
            let certificate = Certificate::parse(&der)?;
            let subject = certificate.0.subject();
            trust.hints.push(DistinguishedName::from(subject.as_raw().to_vec()));
            trust.certificates.push((Canonical::of(subject), der.clone()));
        }
        if trust.hints.iter().map(|hint| hint.as_ref().len() + 2).sum::<usize>() > MAX_HINT_BYTES {
            trust.hints.clear();
        }
        Ok(trust)
    }

    /// The operating system's CAs, which stand in for Java's `cacerts`.
    pub(super) fn system() -> Self {
        let mut certificates = rustls_native_certs::load_native_certs().certs;
        certificates.retain(|der| Certificate::parse(der).is_ok());
        Self { hints: Vec::new(), ..Self::new(certificates).unwrap_or_default() }
    }

    pub(super) fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.certificates.iter().map(|(_, der)| der.as_ref())
    }

    /// Names the trusted certificates under which Java admits peers that Quorate may refuse.
    pub(super) fn differences(&self) -> Vec<Problem> {
        let mut subjects = BTreeMap::<_, Vec<_>>::new();
        for trusted in self.certificates().filter_map(|der| Certificate::parse(der).ok()) {
            for difference in differences(&trusted) {
                subjects.entry(difference).or_default().push(trusted.subject());
            }
        }
        let problem = |((cause, next_step), subjects)| {
            let cause =
                format!("Java admits peers under {subjects:?}, but Quorate refuses {cause}");
            Problem::new(cause, next_step)
        };
        subjects.into_iter().map(problem).collect()
    }

    pub(super) fn verify<'a>(
        &'a self,
        leaf: &'a CertificateDer<'_>,
        intermediates: &'a [CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Path<'a>, CertificateError> {
        if intermediates.len() >= MAX_CERTIFICATES {
            let cause = format!("comes in a chain of more than {MAX_CERTIFICATES} certificates");
            return Err(Problem::new(cause, "keep only its own CAs in the key store").into());
        }
        let parse = |der: &'a CertificateDer<'_>| {
            let parsed = Certificate::parse(der).ok();
            parsed.filter(Certificate::is_well_formed).ok_or(CertificateError::BadEncoding)
        };
        let leaf = parse(leaf)?;
        let others = intermediates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        Key::check_for_handshakes(leaf.0.public_key())?;
        // Differs from Kafka: a certificate that is itself in the trust store expires too.
        leaf.check_validity(now)?;
        if self.certificates().any(|trusted| trusted == leaf.0.as_raw()) {
            return Ok(Path::of_trusted(leaf));
        }
        leaf.check_usage(purpose)?;
        let path = match self.in_order(&leaf, &others) {
            Some(chain) => self.validate(&chain, true, now),
            None => self.search(&mut vec![&leaf], &others, &mut { MAX_SEARCH_STEPS }, now),
        }?;
        leaf.check_netscape_type(purpose)?;
        Ok(path)
    }

    fn named(&self, name: Canonical) -> impl Iterator<Item = Certificate<'_>> {
        let found = self.certificates.iter().filter(move |(subject, _)| *subject == name);
        found
            .filter_map(|(_, der)| Certificate::parse(der).ok().filter(Certificate::is_well_formed))
    }

    /// Returns the chain up to the first trusted CA, if its names lead there in order. Java then
    /// tries no other path.
    fn in_order<'c, 'a>(
        &self,
        leaf: &'c Certificate<'a>,
        others: &'c [Certificate<'a>],
    ) -> Option<Vec<&'c Certificate<'a>>> {
        let (mut chain, mut issuer) = (vec![leaf], leaf.issuer_name());
        for next in others {
            if next.subject_name() != issuer {
                return None;
            }
            if self.named(issuer).any(|trusted| trusted.public_key() == next.public_key()) {
                return Some(chain);
            }
            chain.push(next);
            issuer = next.issuer_name();
        }
        self.named(issuer).next().map(|_| chain)
    }

    /// Validates a chain under each trusted CA that has the name of its last issuer. Java compares
    /// the authority key identifier only for a chain that is in order.
    fn validate<'a>(
        &'a self,
        chain: &[&Certificate<'a>],
        is_in_order: bool,
        now: UnixTime,
    ) -> Result<Path<'a>, CertificateError> {
        let top = chain[chain.len() - 1];
        let mut error = CertificateError::UnknownIssuer;
        for trusted in self.named(top.issuer_name()).filter(Certificate::may_sign_certificates) {
            let is_identified = !is_in_order || top.identifies(&trusted);
            let failure = match Path::validate(trusted, chain, now) {
                Ok(path) if is_identified => return Ok(path),
                Ok(_) => {
                    let cause = "or an intermediate CA has an authority key identifier that does \
                                 not match the CA's certificate in the trust store";
                    Problem::new(cause, format!("trust the one that it names, or {REISSUE}")).into()
                }
                Err(failure) => failure,
            };
            error = more_specific(error, failure);
        }
        Err(error)
    }

    /// Extends `chain` with each of `others` that can be its next issuer, depth first.
    fn search<'c, 'a>(
        &'a self,
        chain: &mut Vec<&'c Certificate<'a>>,
        others: &'c [Certificate<'a>],
        steps: &mut usize,
        now: UnixTime,
    ) -> Result<Path<'a>, CertificateError> {
        let mut error = match self.validate(chain, false, now) {
            Ok(path) => return Ok(path),
            Err(error) => error,
        };
        let top = chain[chain.len() - 1];
        let issuer = top.issuer_name();
        let mut issuers: Vec<_> =
            others.iter().filter(|it| it.0.is_ca() && it.subject_name() == issuer).collect();
        issuers.sort_by_key(|it| !top.identifies(it));
        for next in issuers {
            let is_loop = chain
                .iter()
                .any(|it| it.public_key() == next.public_key() && it.subject_name() == issuer);
            if is_loop || chain.len() > MAX_SEARCH_DEPTH || *steps == 0 {
                continue;
            }
            *steps -= 1;
            chain.push(next);
            match self.search(chain, others, steps, now) {
                Ok(path) => return Ok(path),
                Err(failure) => error = more_specific(error, failure),
            }
            chain.pop();
        }
        Err(error)
    }
}

fn more_specific(first: CertificateError, second: CertificateError) -> CertificateError {
    match (&first, &second) {
        (_, CertificateError::UnknownIssuer) => first,
        (CertificateError::UnknownIssuer | CertificateError::BadSignature, _) => second,
        _ => first,
    }
}

/// Returns whom Quorate refuses under a trusted certificate, and the next step.
fn differences(trusted: &Certificate<'_>) -> Vec<(String, &'static str)> {
    const REPLACE: &str = "give such peers new certificates, and remove what no peer needs";
    let mut found = Vec::new();
    match Key::of(trusted.0.public_key()) {
        Err(kind) => found.push((format!("them, because {kind} is not supported"), REPLACE)),
        Ok(Key::RsaPss) => found.push(("those with an RSASSA-PSS key".to_owned(), REPLACE)),
        Ok(_) => {}
    }
    if !trusted.may_sign_certificates() {
        return found;
    }
    // A CA usually signs others as it was signed.
    if let Err(name) = Scheme::of(&trusted.0.signature_algorithm) {
        found.push((format!("those that are signed with {name}, as the CA is"), REPLACE));
    }
    if trusted.has_name_constraints() {
        let cause = "those whose names break the name constraints of the trusted CA";
        found.push((cause.to_owned(), "check that each host name is an allowed alternative name"));
    }
    found
}
