//! The name that a listener without a host advertises.

use std::net::IpAddr;
use std::sync::LazyLock;

/// Returns this machine's canonical name. It is looked up once, on first use.
pub(super) fn local() -> String {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        canonical(
            &rustix::system::uname().nodename().to_string_lossy(),
            |name| dns_lookup::lookup_host(name).map(Iterator::collect).unwrap_or_default(),
            |address| dns_lookup::lookup_addr(&address).ok(),
        )
    });
    NAME.clone()
}

/// Returns what Java calls the canonical host name: the name of the host's first address if that
/// name resolves back to it, and otherwise the address. IPv4 is preferred.
///
/// Differs from Kafka: it does not start if the host has no address. This returns the short name.
pub(super) fn canonical(
    host: &str,
    forward: impl Fn(&str) -> Vec<IpAddr>,
    reverse: impl Fn(IpAddr) -> Option<String>,
) -> String {
    let Some(address) = forward(host).into_iter().min_by_key(IpAddr::is_ipv6) else {
        return if host.is_empty() { "localhost" } else { host }.to_owned();
    };
    let name = reverse(address).filter(|name| forward(name).contains(&address));
    name.unwrap_or_else(|| address.to_string())
}
