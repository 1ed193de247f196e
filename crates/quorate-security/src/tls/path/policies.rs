//! Certificate policies (RFC 5280, 6.1.3 to 6.1.5).
//!
//! Any policy is acceptable, so it only matters whether the policy tree is empty. One set therefore
//! replaces the tree, which can grow exponentially: the policies that its deepest nodes expect.

use std::collections::BTreeSet;

use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use crate::tls::certificate::{Certificate, id};
use crate::tls::explain::Problem;

type Policies<'a> = BTreeSet<&'a [u8]>;

const ANY_POLICY: &[u8] = &[85, 29, 32, 0];
const RESTRICTIONS: [&[u8]; 2] = [id::POLICY_MAPPINGS, id::POLICY_CONSTRAINTS];

/// For each restriction, the number of certificates that may follow before it applies.
#[derive(Clone, Copy)]
struct Countdowns {
    require_policy: u32,
    inhibit_mapping: u32,
    inhibit_any: u32,
}

impl Countdowns {
    const NEVER: Self =
        Self { require_policy: u32::MAX, inhibit_mapping: u32::MAX, inhibit_any: u32::MAX };

    fn after(self, certificate: &Certificate<'_>, own: Self) -> Self {
        let step = u32::from(!certificate.is_self_issued());
        Self {
            require_policy: self.require_policy.saturating_sub(step).min(own.require_policy),
            inhibit_mapping: self.inhibit_mapping.saturating_sub(step).min(own.inhibit_mapping),
            inhibit_any: self.inhibit_any.saturating_sub(step).min(own.inhibit_any),
        }
    }
}

/// The policy extensions of one certificate.
struct Extensions<'a> {
    policies: Policies<'a>,
    /// Whether a policy other than anyPolicy has qualifiers, in a critical extension.
    has_critical_qualifiers: bool,
    mappings: &'a [PolicyMapping<'a>],
    countdowns: Countdowns,
}

pub(super) fn check(issuers: &[Certificate<'_>], leaf: &Certificate<'_>) -> Result<(), Problem> {
    let mut expected = Policies::from([ANY_POLICY]);
    let mut countdowns = Countdowns::NEVER;
    for issuer in issuers {
        let own = Extensions::read(issuer)?;
        expected = own.valid(&expected, countdowns.inhibit_any > 0 || issuer.is_self_issued())?;
        if !expected.is_empty() {
            expected = own.map(&expected, countdowns.inhibit_mapping > 0).ok_or_else(|| {
                let cause = format!("is under {:?}, which maps anyPolicy", issuer.subject());
                Problem::new(cause, "issue that CA's certificate again without the mapping")
            })?;
        }
        countdowns = countdowns.after(issuer, own.countdowns);
    }
    // An empty set stays empty, and a countdown stays at zero, so one check at the end is enough.
    let own = Extensions::read(leaf)?;
    let valid = own.valid(&expected, countdowns.inhibit_any > 0)?;
    if countdowns.after(leaf, own.countdowns).require_policy == 0 && valid.is_empty() {
        return Err(Problem::new(
            "has no policy that is valid for its whole chain, which requireExplicitPolicy demands",
            "issue it again with one of its CA's policies in certificatePolicies",
        ));
    }
    Ok(())
}

impl<'a> Extensions<'a> {
    fn read(certificate: &'a Certificate<'_>) -> Result<Self, Problem> {
        let mut own = Self {
            policies: Policies::new(),
            has_critical_qualifiers: false,
            mappings: &[],
            countdowns: Countdowns::NEVER,
        };
        for extension in certificate.0.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(policies) => {
                    own.policies.extend(policies.iter().map(|policy| policy.policy_id.as_bytes()));
                    let mut named =
                        policies.iter().filter(|it| it.policy_id.as_bytes() != ANY_POLICY);
                    own.has_critical_qualifiers =
                        extension.critical && named.any(|it| it.policy_qualifiers.is_some());
                }
                // Java ignores it unless it is critical.
                ParsedExtension::InhibitAnyPolicy(it) if extension.critical => {
                    own.countdowns.inhibit_any = it.skip_certs;
                }
                ParsedExtension::PolicyMappings(all) => own.mappings = &all.mappings,
                ParsedExtension::PolicyConstraints(it) => {
                    own.countdowns.require_policy = it.require_explicit_policy.unwrap_or(u32::MAX);
                    own.countdowns.inhibit_mapping = it.inhibit_policy_mapping.unwrap_or(u32::MAX);
                }
                _ if RESTRICTIONS.contains(&extension.oid.as_bytes()) => {
                    let (oid, subject) = (&extension.oid, certificate.subject());
                    let cause =
                        format!("has a chain with a malformed extension {oid} in {subject:?}");
                    return Err(Problem::new(cause, "issue that certificate again"));
                }
                _ => {}
            }
        }
        Ok(own)
    }

    /// Returns the policies that are valid for the path up to this certificate.
    fn valid(&self, expected: &Policies<'a>, allows_any: bool) -> Result<Policies<'a>, Problem> {
        if self.has_critical_qualifiers && !expected.is_empty() {
            return Err(Problem::new(
                "or an intermediate CA has critical policies with qualifiers, which Java refuses too",
                "issue that certificate again without `critical` in certificatePolicies",
            ));
        }
        let named = self.policies.iter().copied().filter(|policy| *policy != ANY_POLICY);
        let mut valid: Policies<'a> = named.filter(|policy| covers(expected, policy)).collect();
        if allows_any && self.policies.contains(ANY_POLICY) {
            valid.extend(expected);
        }
        Ok(valid)
    }

    /// Returns the policies expected of the next certificate, or `None` if a mapping is invalid.
    fn map(&self, valid: &Policies<'a>, allows_mapping: bool) -> Option<Policies<'a>> {
        let (mut expected, mut mapped) = (valid.clone(), Policies::new());
        for mapping in self.mappings {
            let from = mapping.issuer_domain_policy.as_bytes();
            let to = mapping.subject_domain_policy.as_bytes();
            if from == ANY_POLICY || to == ANY_POLICY {
                return None;
            }
            expected.remove(from);
            if allows_mapping && covers(valid, from) {
                mapped.insert(to);
            }
        }
        expected.append(&mut mapped);
        Some(expected)
    }
}

fn covers(policies: &Policies<'_>, policy: &[u8]) -> bool {
    policies.contains(policy) || policies.contains(ANY_POLICY)
}
