//! Finds out whether a cluster exists, before another takes its name.

use std::time::Duration;

use quorate_admin::{Connection, Error};
use quorate_core::Endpoint;
use quorate_network::Connector;
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The result of contacting one address.
pub(super) enum Found {
    /// A node that has records of the cluster.
    Records,
    /// A node that refuses to say.
    Refusal,
    /// A node that is empty, or belongs to another cluster.
    NoRecords,
    Silence(Error),
}

/// Contacts all addresses at once.
pub(super) async fn probe(
    connector: &Connector,
    cluster: &str,
    addresses: impl IntoIterator<Item = Endpoint>,
) -> Vec<(Endpoint, Found)> {
    let mut probes = JoinSet::new();
    for address in addresses {
        let (connector, cluster) = (connector.clone(), cluster.to_owned());
        probes.spawn(async move {
            let connection = Connection::open_with(&connector, &address, TIMEOUT);
            let found = match async { connection.await?.describe_replica().await }.await {
                Ok(view) if view.error_code != 0 => Found::Refusal,
                Ok(view) if view.cluster_id == cluster && view.log_end_offset > 0 => Found::Records,
                Ok(_) => Found::NoRecords,
                Err(error) => Found::Silence(error),
            };
            (address, found)
        });
    }
    probes.join_all().await
}
