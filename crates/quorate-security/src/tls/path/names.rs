//! Name constraints on the names in a subject. webpki applies them only to alternative names, but
//! the subject becomes the principal.

use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, GeneralSubtree};

use crate::tls::certificate::Certificate;
use crate::tls::explain::{Problem, REISSUE};
use crate::tls::name;

/// A name in a subject that stands in for an alternative name.
enum Name {
    Host(String),
    Address(IpAddr),
    Email(String),
}

pub(super) fn check(
    issuers: &[Certificate<'_>],
    certificate: &Certificate<'_>,
) -> Result<(), Problem> {
    for issuer in issuers.iter().filter(|issuer| issuer.has_name_constraints()) {
        let Ok(Some(constraints)) = issuer.0.name_constraints() else {
            let cause =
                format!("is under {:?}, whose name constraints are malformed", issuer.subject());
            return Err(Problem::new(cause, "issue that CA's certificate again"));
        };
        for name in names(certificate)? {
            let matches = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
                subtrees.iter().flatten().filter_map(|tree| name.is_within(&tree.base)).collect()
            };
            let permitted = matches(&constraints.value.permitted_subtrees);
            let is_permitted = permitted.is_empty() || permitted.contains(&true);
            if !is_permitted || matches(&constraints.value.excluded_subtrees).contains(&true) {
                let cause = format!(
                    "has the subject {:?}, which the name constraints of {:?} do not allow",
                    certificate.subject(),
                    issuer.subject()
                );
                return Err(Problem::new(cause, format!("with a name that they allow, {REISSUE}")));
            }
        }
    }
    Ok(())
}

/// As in Java, the common name counts unless there is an alternative name of its type, and email
/// addresses count if there are no alternative names.
fn names(certificate: &Certificate<'_>) -> Result<Vec<Name>, Problem> {
    let malformed = || Problem::new("has malformed alternative names", REISSUE);
    let alternatives = certificate.alternative_names().ok_or_else(malformed)?;
    let subject = certificate.0.subject();
    let common = name::common_name(subject).and_then(|text| match text.parse() {
        Ok(address) => Some(Name::Address(address)),
        Err(_) => is_host_name(&text).then(|| Name::Host(text.to_ascii_lowercase())),
    });
    let is_replaced =
        |name: &Name| alternatives.iter().any(|other| name.is_within(other).is_some());
    let mut names = Vec::from_iter(common.filter(|name| !is_replaced(name)));
    if alternatives.is_empty() {
        let emails = subject.iter_email().filter_map(|email| name::text(email.attr_value()));
        names.extend(emails.map(|email| Name::Email(email.to_ascii_lowercase())));
    }
    Ok(names)
}

/// Java reads a single label such as `admin` as a host name, but not a number.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    text.split('.').all(is_label) && text.parse::<u32>().is_err()
}

impl Name {
    /// Returns `None` if `base` is a name of another type.
    fn is_within(&self, base: &GeneralName<'_>) -> Option<bool> {
        let has_suffix = |name: &str, base: &str, separator: char| {
            name.strip_suffix(&base.to_ascii_lowercase()).is_some_and(|start| {
                start.is_empty() || base.starts_with('.') || start.ends_with(separator)
            })
        };
        match (self, base) {
            (Self::Host(host), GeneralName::DNSName(base)) => Some(has_suffix(host, base, '.')),
            (Self::Email(email), GeneralName::RFC822Name(base)) => {
                Some(has_suffix(email, base, '@'))
            }
            (Self::Address(address), GeneralName::IPAddress(subnet)) => {
                Some(match address.to_canonical() {
                    IpAddr::V4(address) => is_in_subnet(&address.octets(), subnet),
                    IpAddr::V6(address) => is_in_subnet(&address.octets(), subnet),
                })
            }
            _ => None,
        }
    }
}

/// `subnet` is an address followed by a mask.
fn is_in_subnet(address: &[u8], subnet: &[u8]) -> bool {
    let (network, mask) = subnet.split_at(subnet.len() / 2);
    subnet.len() == 2 * address.len()
        && address.iter().zip(network).zip(mask).all(|((a, b), mask)| a & mask == b & mask)
}
