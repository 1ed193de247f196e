//! Name constraints (RFC 5280, 4.2.1.10). They also cover the names in a subject, because the
//! subject becomes the principal.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, Class, FromDer};
use x509_parser::extensions::GeneralName;

use crate::tls::certificate::{Certificate, id};
use crate::tls::explain::{Problem, REISSUE};
use crate::tls::name::{self, Canonical, items};

/// Limits the work for one certificate and one CA.
const MAX_COMPARISONS: usize = 100_000;

/// A name of a certificate, or the base of a constraint. Text is in lower case.
enum Name {
    Host(String),
    Email(String),
    Uri(String),
    /// An address, which in a constraint is followed by a mask.
    Address(Vec<u8>),
    Directory(Canonical),
    /// A type that Java cannot compare either, by its tag.
    Other(u8),
}

#[derive(Default)]
struct Constraints {
    permitted: Vec<Name>,
    excluded: Vec<Name>,
}

/// Differs from Kafka: the constraints of the trusted CA apply to alternative names. Java ignores
/// them.
pub(super) fn check(
    trusted: &Certificate<'_>,
    issuers: &[Certificate<'_>],
    certificate: &Certificate<'_>,
) -> Result<(), Problem> {
    for (index, issuer) in [trusted].into_iter().chain(issuers).enumerate() {
        let Some(extension) = issuer.extension(id::NAME_CONSTRAINTS) else { continue };
        let constraints = Constraints::parse(extension.value).ok_or_else(|| {
            let cause =
                format!("is under {:?}, whose name constraints are malformed", issuer.subject());
            Problem::new(cause, "issue that CA's certificate again")
        })?;
        let names = names(certificate, index > 0)
            .ok_or_else(|| Problem::new("has malformed alternative names", REISSUE))?;
        let bases = constraints.permitted.len() + constraints.excluded.len();
        if names.len() * bases > MAX_COMPARISONS
            || !names.iter().all(|name| constraints.allow(name) == Some(true))
        {
            let cause = format!(
                "has a name that the name constraints of the {} CA {:?} do not allow",
                if index == 0 { "trusted" } else { "intermediate" },
                issuer.subject()
            );
            return Err(Problem::new(cause, format!("with names that they allow, {REISSUE}")));
        }
    }
    Ok(())
}

/// As in Java, the common name counts unless there is an alternative name of its type, and email
/// addresses count if there are no alternative names.
fn names(certificate: &Certificate<'_>, with_subject: bool) -> Option<Vec<Name>> {
    let alternatives = certificate.alternative_names()?.iter().map(Name::new);
    let mut names = alternatives.collect::<Option<Vec<_>>>()?;
    let subject = certificate.0.subject();
    if !with_subject || subject.iter().next().is_none() {
        return Some(names);
    }
    if names.is_empty() {
        let emails = subject.iter_email().filter_map(|email| name::text(email.attr_value()));
        names.extend(emails.map(|email| Name::Email(email.to_ascii_lowercase())));
    }
    let common = name::common_name(subject).and_then(|text| {
        match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
            Ok(IpAddr::V4(address)) => Some(Name::Address(address.octets().to_vec())),
            Ok(IpAddr::V6(address)) => Some(Name::Address(address.octets().to_vec())),
            Err(_) => is_host_name(&text).then(|| Name::Host(text.to_ascii_lowercase())),
        }
    });
    let common = common.filter(|name| !names.iter().any(|other| name.has_type_of(other)));
    names.extend(common);
    names.push(Name::Directory(Canonical::of(subject)));
    Some(names)
}

/// Java reads a single label such as `admin` as a host name, but not a number.
pub(in crate::tls) fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    text.split('.').all(is_label) && text.parse::<u32>().is_err()
}

impl Constraints {
    /// x509-parser skips a malformed list and the distances of a subtree, which would lift limits.
    fn parse(der: &[u8]) -> Option<Self> {
        let mut constraints = Self::default();
        for list in items(Any::from_der(der).ok()?.1.data)? {
            let bases = match (list.class(), list.tag().0) {
                (Class::ContextSpecific, 0) => &mut constraints.permitted,
                (Class::ContextSpecific, 1) => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in items(list.data)? {
                let Ok(([] | [0x80, 1, 0], base)) = GeneralName::from_der(subtree.data) else {
                    return None;
                };
                bases.push(Name::new(&base)?);
            }
        }
        Some(constraints)
    }

    /// `None` if the name cannot be compared with a constraint of its type.
    fn allow(&self, name: &Name) -> Option<bool> {
        let matches = |bases: &[Name]| -> Option<Vec<bool>> {
            let bases = bases.iter().filter(|base| name.has_type_of(base));
            bases.map(|base| name.is_within(base)).collect()
        };
        let (permitted, excluded) = (matches(&self.permitted)?, matches(&self.excluded)?);
        Some((permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true))
    }
}

impl Name {
    fn new(name: &GeneralName<'_>) -> Option<Self> {
        Some(match name {
            GeneralName::DNSName(text) => Self::Host(text.to_ascii_lowercase()),
            GeneralName::RFC822Name(text) => Self::Email(text.to_ascii_lowercase()),
            GeneralName::URI(text) => Self::Uri(text.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => Self::Address(bytes.to_vec()),
            GeneralName::DirectoryName(name) => {
                Self::Directory(name::is_complete(name).then(|| Canonical::of(name))?)
            }
            GeneralName::OtherName(..) => Self::Other(0),
            GeneralName::X400Address(_) => Self::Other(3),
            GeneralName::EDIPartyName(_) => Self::Other(5),
            GeneralName::RegisteredID(_) => Self::Other(8),
            GeneralName::Invalid(..) => return None,
        })
    }

    fn has_type_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Other(own), Self::Other(other)) => own == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    fn is_within(&self, base: &Self) -> Option<bool> {
        let has_suffix = |name: &str, base: &str, separators: &[char]| {
            (!base.is_empty()).then(|| {
                name.strip_suffix(base).is_some_and(|start| {
                    start.is_empty() || base.starts_with('.') || start.ends_with(separators)
                })
            })
        };
        match (self, base) {
            (Self::Host(host), Self::Host(base)) => has_suffix(host, base, &['.']),
            (Self::Email(email), Self::Email(base)) => has_suffix(email, base, &['@']),
            (Self::Uri(uri), Self::Uri(base)) => has_suffix(host_of(uri)?, base, &[]),
            (Self::Directory(name), Self::Directory(base)) => Some(name.is_within(base)),
            (Self::Address(address), Self::Address(subnet)) => {
                let (network, mask) = subnet.split_at(subnet.len() / 2);
                let masked = address.iter().zip(mask).map(|(byte, mask)| byte & mask);
                Some(subnet.len() == 2 * address.len() && masked.eq(network.iter().copied()))
            }
            _ => None,
        }
    }
}

fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once(':')?.1.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    is_host_name(host).then_some(host)
}
