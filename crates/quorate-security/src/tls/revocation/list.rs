//! One certificate revocation list (RFC 5280, 5 and 6.3).

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use x509_parser::asn1_rs::FromDer;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};
use x509_parser::revocation_list::CertificateRevocationList;

use super::entries::{self, Entries};
use crate::tls::certificate::{Certificate, id, time};
use crate::tls::name::{self, Canonical};
use crate::tls::notice::{Notice, Severity};
use crate::tls::reload::lock;
use crate::tls::signature::{self, Scheme};

/// Java's allowance for clocks that differ.
const CLOCK_SKEW: Duration = Duration::from_secs(15 * 60);
const MAX_WARNING_PERIOD: Duration = Duration::from_secs(30 * 86_400);
/// The most keys of one CA whose verdicts a list remembers.
const MAX_SIGNERS: usize = 16;

/// What is known of a certificate.
#[derive(PartialEq, Eq)]
pub(super) enum Status {
    /// The reason continues "because".
    Unknown(String),
    Valid,
    Revoked,
}

impl Status {
    /// Combines the results of two lists. Of two reasons, the later one is kept.
    pub(super) fn and(self, later: Self) -> Self {
        match (&self, &later) {
            (Self::Revoked, _) | (Self::Valid, Self::Unknown(_)) => self,
            _ => later,
        }
    }
}

pub(in crate::tls) struct List {
    /// Unique in this process.
    pub(super) id: u64,
    pub(super) issuer: Canonical,
    pub(super) issuer_text: String,
    key_id: Option<Vec<u8>>,
    this_update: SystemTime,
    /// The time and its text.
    next_update: Option<(SystemTime, String)>,
    scope: Scope,
    has_supported_algorithm: bool,
    entries: Entries,
    /// Kept whole, because the key that has signed it may first be seen in a peer's chain.
    der: Vec<u8>,
    /// Whether each key has signed the list, because a large list takes long to hash.
    signers: Mutex<HashMap<Vec<u8>, bool>>,
}

/// The certificates and reasons that a list covers.
#[derive(Default, PartialEq, Eq)]
struct Scope {
    /// The names of its distribution point.
    names: Option<Vec<String>>,
    omits_cas: bool,
    omits_peers: bool,
    omits_reasons: bool,
    /// A delta list revokes certificates, but admits none.
    is_delta: bool,
    /// An indirect list, or one with an unknown critical extension.
    is_unsupported: bool,
}

impl List {
    /// `budget` is the number of bytes left for other fields than entries.
    pub(super) fn parse(der: Vec<u8>, budget: &mut usize) -> Option<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let (fields, entries) = entries::separate(&der, budget)?;
        let Ok(([], parsed)) = CertificateRevocationList::from_der(&fields) else { return None };
        let signed = &parsed.tbs_cert_list;
        // The library accepts tags that `separate` does not, and then finds entries that it missed.
        let is_whole = signed.revoked_certificates.is_empty() && name::is_complete(parsed.issuer());
        if !is_whole || signed.signature != parsed.signature_algorithm {
            return None;
        }
        let (mut scope, mut key_id) = (Scope::default(), None);
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::IssuingDistributionPoint(point) => {
                    scope.names = point.distribution_point.as_ref().map(|name| match name {
                        DistributionPointName::FullName(names) => names.iter().map(text).collect(),
                        DistributionPointName::NameRelativeToCRLIssuer(_) => Vec::new(),
                    });
                    scope.omits_cas = point.only_contains_user_certs;
                    scope.omits_peers = point.only_contains_ca_certs;
                    scope.omits_reasons = point.only_some_reasons.is_some();
                    scope.is_unsupported |=
                        point.indirect_crl || point.only_contains_attribute_certs;
                }
                ParsedExtension::AuthorityKeyIdentifier(it) if !extension.critical => {
                    key_id = it.key_identifier.as_ref().map(|key| key.0.to_vec());
                }
                _ if extension.oid.as_bytes() == id::DELTA_LIST => scope.is_delta = true,
                _ => {
                    scope.is_unsupported |=
                        extension.critical || extension.oid.as_bytes() == id::ISSUING_POINT;
                }
            }
        }
        let (issuer, issuer_text) = (Canonical::of(parsed.issuer()), name::format(parsed.issuer()));
        let this_update = time(parsed.last_update());
        let next_update = parsed.next_update().map(|next| (time(next), next.to_string()));
        let signers = Mutex::default();
        let entries = Entries::index(&der, entries, scope.is_delta)?;
        Some(Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            issuer,
            issuer_text,
            key_id,
            this_update,
            next_update,
            scope,
            has_supported_algorithm: Scheme::of(&parsed.signature_algorithm).is_ok(),
            entries,
            der,
            signers,
        })
    }

    /// `point` has the names under which the certificate expects this list.
    pub(super) fn status(
        &self,
        issuer: &Certificate<'_>,
        certificate: &Certificate<'_>,
        point: &[GeneralName<'_>],
        now: SystemTime,
    ) -> Status {
        let unknown = |fault: &str| Status::Unknown(format!("its revocation list {fault}"));
        let key_ids = self.key_id.as_deref().zip(certificate.authority_key_id());
        if self.issuer != certificate.issuer_name()
            || key_ids.is_some_and(|(own, expected)| own != expected)
            || !self.is_signed_by(issuer)
        {
            return unknown("is not signed by its CA with a supported algorithm");
        }
        let scope = &self.scope;
        let revoked_from = self.entries.find(&self.der, certificate.0.raw_serial());
        if !scope.is_unsupported && revoked_from.is_some_and(|from| from <= now) {
            return Status::Revoked;
        }
        if scope.is_unsupported || scope.is_delta {
            return unknown("is a delta or indirect list, or has an unsupported extension");
        }
        let is_named = |names: &Vec<String>| point.iter().any(|it| names.contains(&text(it)));
        let is_omitted = if certificate.0.is_ca() { scope.omits_cas } else { scope.omits_peers };
        match &self.next_update {
            _ if is_omitted || !scope.names.as_ref().is_none_or(is_named) => {
                unknown("is for other certificates")
            }
            _ if scope.omits_reasons => unknown("covers only some reasons"),
            _ if now + CLOCK_SKEW < self.this_update => unknown("is not valid yet"),
            None => unknown("has no time of the next update"),
            Some((next, date)) if *next + CLOCK_SKEW < now => {
                unknown(&format!("expired on {date}"))
            }
            Some(_) => Status::Valid,
        }
    }

    fn is_signed_by(&self, issuer: &Certificate<'_>) -> bool {
        let mut signers = lock(&self.signers);
        if signers.len() > MAX_SIGNERS {
            signers.clear();
        }
        let verify = || signature::verify(issuer.0.public_key(), &self.der).is_ok();
        *signers.entry(issuer.public_key().to_vec()).or_insert_with(verify)
    }

    /// Whether this is a later edition of `other`.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        (&self.issuer, &self.key_id, &self.scope) == (&other.issuer, &other.key_id, &other.scope)
            && self.next_update() > other.next_update()
    }

    fn is_ignored(&self) -> bool {
        self.scope.is_unsupported || !self.has_supported_algorithm
    }

    /// Returns `None` for a list whose expiry has no effect.
    pub(super) fn next_update(&self) -> Option<SystemTime> {
        let (next, _) = self.next_update.as_ref()?;
        (!self.is_ignored() && !self.scope.is_delta).then_some(*next)
    }

    /// Warns if the list has no effect.
    pub(super) fn ignored(&self, source: &str) -> Option<Notice> {
        self.is_ignored().then(|| {
            Notice::warning(format!(
                "{}: a revocation list of {:?} is ignored, because it is indirect, or has an \
                 unsupported extension or signature algorithm; use a complete list that the CA has \
                 signed with SHA-256",
                source.escape_debug(),
                self.issuer_text
            ))
        })
    }

    /// Warns in the last of `parts` equal parts of the list's validity.
    pub(super) fn expiry(&self, source: &str, parts: u32, now: SystemTime) -> Option<Notice> {
        let (next, date) = self.next_update().and(self.next_update.as_ref())?;
        let life = next.duration_since(self.this_update).unwrap_or_default();
        let (severity, verb) =
            if *next < now { (Severity::Error, "expired") } else { (Severity::Warning, "expires") };
        (now + (life / parts).min(MAX_WARNING_PERIOD) >= *next).then(|| {
            let text = format!(
                "{}: the revocation list of {:?} {verb} on {date}, and 15 minutes later the \
                 certificates of that CA are refused; publish a new list",
                source.escape_debug(),
                self.issuer_text
            );
            Notice::new(severity, text)
        })
    }
}

fn text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DirectoryName(name) => format!("{:?}", Canonical::of(name)),
        other => other.to_string(),
    }
}

impl std::fmt::Debug for List {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("List").field("issuer", &self.issuer_text).finish_non_exhaustive()
    }
}
