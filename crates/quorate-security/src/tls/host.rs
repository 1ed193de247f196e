//! Host name verification, as Java does it for the algorithm `https`.

use std::net::IpAddr;

use rustls::CertificateError;
use rustls::pki_types::ServerName;
use x509_parser::extensions::GeneralName;

use super::certificate::Certificate;
use super::{name, path};
use crate::SecurityError;

pub(super) fn server_name(host: &str) -> Result<ServerName<'static>, SecurityError> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // The zone of a link-local address is not part of any certificate.
    let bare = bare.split_once('%').map_or(bare, |(address, _)| address);
    ServerName::try_from(bare.to_owned()).map_err(|_| {
        let cause = "not a valid host name or IP address for TLS";
        SecurityError::new(format!("{host:?}"), cause, "correct the endpoint")
    })
}

/// An address must be among the alternative names. A host name must match a DNS name among them,
/// or the common name if there is none. If one of the `issuers` has name constraints, only a name
/// that they cover counts: no unusual wildcard, and no common name under the trusted CA's.
pub(super) fn verify(
    certificate: &Certificate<'_>,
    expected: &ServerName<'_>,
    issuers: &[Certificate<'_>],
) -> Result<(), CertificateError> {
    let constrained = issuers.iter().any(Certificate::has_name_constraints);
    let (mut hosts, mut addresses) = (Vec::new(), Vec::new());
    for name in certificate.alternative_names().ok_or(CertificateError::BadEncoding)? {
        match *name {
            GeneralName::DNSName(host) => hosts.push(host.to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
            _ => {}
        }
    }
    if hosts.is_empty() && !issuers.first().is_some_and(Certificate::has_name_constraints) {
        let common = name::common_name(certificate.0.subject());
        hosts.extend(common.filter(|name| !constrained || path::is_host_name(name)));
    }
    let usable =
        |pattern: &&String| !constrained || !pattern.trim_start_matches("*.").contains('*');
    let found = match expected {
        ServerName::IpAddress(expected) => addresses.contains(&IpAddr::from(*expected)),
        ServerName::DnsName(expected) => {
            hosts.iter().filter(usable).any(|pattern| matches(pattern, expected.as_ref()))
        }
        _ => false,
    };
    if found {
        return Ok(());
    }
    let hosts = hosts.iter().map(|host| format!("DNS:{host}"));
    let presented = hosts.chain(addresses.iter().map(|ip| format!("IP:{ip}"))).take(10).collect();
    Err(CertificateError::NotValidForNameContext { expected: expected.to_owned(), presented })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// A wildcard stands for any part of one label, but not of the last.
fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let (patterns, labels) = (pattern.split('.'), host.split('.'));
    patterns.clone().count() == labels.clone().count()
        && patterns.clone().next_back() == labels.clone().next_back()
        && patterns.zip(labels).all(|(pattern, label)| label_matches(pattern, label))
}

fn label_matches(pattern: &str, label: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == label };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = label.strip_prefix(start).and_then(|label| label.strip_suffix(end));
    middle.split('*').fold(inner, |inner, part| Some(inner?.split_once(part)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_part_of_one_label() {
        for (pattern, host, expected) in [
            ("Kafka.Example.com", "kafka.example.COM.", true),
            ("*.example.com", "a.example.com", true),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            ("kafka-*.*.svc", "kafka-1.prod.svc", true),
            ("kafka-*.svc", "broker-1.svc", false),
            ("a*b*a.svc", "aba.svc", true),
            ("a*a.svc", "a.svc", false),
            ("*", "localhost", false),
            ("example.*", "example.com", false),
            ("example.com\0.other.org", "example.com", false),
        ] {
            assert_eq!(matches(pattern, host), expected, "{pattern} {host}");
        }
    }
}
