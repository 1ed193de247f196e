//! Bootstrap names with several addresses, such as that of a headless Kubernetes Service.
//!
//! An endpoint with the host `NAME/ADDRESS` leads to the same node every time, while TLS and SASL
//! still use the name.

use std::net::IpAddr;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::{Connector, Endpoint};

/// A slower lookup continues, and the first connection to the name waits for it.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Addresses {
    pub(crate) first: Vec<Endpoint>,
    /// The addresses of the dual-stack names in `first`. Such a name is usually one node, and one
    /// of its addresses may be unroutable, so they are contacted only if there is no leader.
    pub(crate) reserve: Vec<Endpoint>,
}

pub(crate) async fn resolve(connector: &Connector, bootstrap: &[Endpoint]) -> Addresses {
    let mut lookups = JoinSet::new();
    for (index, name) in bootstrap.iter().cloned().enumerate() {
        let connector = connector.clone();
        lookups.spawn(async move { (index, connector.addresses(&name, LOOKUP_TIMEOUT).await) });
    }
    let mut results = lookups.join_all().await;
    results.sort();
    let mut all = Addresses::default();
    for (name, (_, mut addresses)) in bootstrap.iter().zip(results) {
        // A link-local address is useless without its zone.
        addresses.retain(|ip| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()));
        let each =
            addresses.iter().map(|ip| Endpoint::new(&format!("{}/{ip}", name.host), name.port));
        match addresses[..] {
            [] | [_] => all.first.push(name.clone()),
            [one, other] if one.is_ipv4() != other.is_ipv4() => {
                all.first.push(name.clone());
                all.reserve.extend(each);
            }
            _ => all.first.extend(each),
        }
    }
    all
}

/// Returns the endpoint without the address that [`resolve`] may have added.
pub(crate) fn name_of(endpoint: &Endpoint) -> Endpoint {
    let host = endpoint.host.split_once('/').map_or(&*endpoint.host, |(name, _)| name);
    Endpoint::new(host, endpoint.port)
}
