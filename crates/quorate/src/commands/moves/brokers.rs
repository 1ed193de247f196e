//! Finds an address for each running broker that leads to that broker, and to no other.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_admin::{Connection, Connector, Endpoint, block_on, log_dirs};
use quorate_core::wording::join_ids;
use quorate_maintenance::plans::Addresses;
use quorate_metadata::Metadata;

use crate::client::Brokers;
use crate::failure::Failure;

/// The most brokers that are tried without `--bootstrap-server`.
const MAX_GUESSES: usize = 4;

/// The way to the unfenced brokers.
pub(crate) struct BrokerClient {
    pub(crate) connector: Connector,
    /// The cluster of the broker that was asked first.
    pub(super) cluster_id: String,
    /// The addresses that this broker has listed, even if several brokers share one.
    pub(crate) listed: Vec<(i32, Endpoint)>,
    /// The addresses to try for each broker, or the reason why it has none.
    addresses: BTreeMap<i32, Result<Vec<Endpoint>, String>>,
}

impl BrokerClient {
    pub(super) fn addresses(&self, id: i32) -> Result<&[Endpoint], &str> {
        match self.addresses.get(&id) {
            Some(result) => result.as_deref().map_err(String::as_str),
            None => Err("it is not in service"),
        }
    }

    pub(super) async fn connect(
        &self,
        id: i32,
        timeout: Duration,
    ) -> quorate_admin::Result<Connection> {
        let addresses = self.addresses(id).unwrap_or_default();
        log_dirs::connect(&self.connector, addresses, &self.cluster_id, timeout).await
    }
}

/// The `min.insync.replicas` in the files of the running brokers.
#[derive(Clone, Debug, Default)]
pub(crate) struct MinIsrReading {
    /// The highest value. Any replica can become the leader, so that one decides.
    pub(crate) value: Option<usize>,
    /// The reason why some or all brokers were not read.
    pub(crate) warning: Option<String>,
}

impl Brokers {
    /// Asks all running brokers for the minimum ISR in their files.
    pub(crate) fn read_min_isr(&self, metadata: &Metadata) -> MinIsrReading {
        let failed = |reason: &str| Failure::new(reason);
        let found = self.find(metadata, failed).and_then(|client| {
            // The request names its broker, so that no other one responds at a shared address.
            let results = log_dirs::static_min_isrs(&client.connector, &client.listed);
            Ok(block_on(async { Ok(results.await) })?)
        });
        let results = match found {
            Ok(results) => results,
            Err(failure) => {
                let reason = failure.message.lines().next().unwrap_or_default();
                let warning = format!("cannot read min.insync.replicas from the brokers: {reason}");
                return MinIsrReading { value: None, warning: Some(warning) };
            }
        };
        let mut reading = MinIsrReading::default();
        let mut failures = Vec::new();
        for (id, result) in results {
            match result {
                Ok(value) => reading.value = reading.value.max(Some(value)),
                Err(error) => failures.push((id, error)),
            }
        }
        if let Some((_, first)) = failures.first() {
            // Some brokers' values may make a command stricter than its guess, but never laxer.
            reading.value.take_if(|highest| *highest < 2);
            reading.warning = Some(format!(
                "cannot read min.insync.replicas from these brokers: {} ({})",
                join_ids(failures.iter().map(|(id, _)| *id)),
                first.message()
            ));
        }
        reading
    }

    /// Asks one broker for the others. `failed` explains a reason why none responds.
    pub(crate) fn find(
        &self,
        metadata: &Metadata,
        failed: fn(&str) -> Failure,
    ) -> Result<BrokerClient, Failure> {
        let connector = self.connector()?;
        let protocol = connector.protocol();
        let all = Addresses::new(metadata);
        let mut listeners = BTreeMap::new();
        let mut addresses = BTreeMap::new();
        for broker in metadata.brokers().filter(|broker| !broker.is_fenced()) {
            let own = all.listeners(broker);
            let usable = own.with_protocol(protocol.code(), &protocol.to_string()).map(|usable| {
                Vec::from_iter(usable.into_iter().map(|(host, port)| Endpoint::new(host, port)))
            });
            addresses.insert(broker.id(), usable);
            listeners.insert(broker.id(), own);
        }
        let mut bootstrap = self.endpoints()?;
        if bootstrap.is_empty() {
            bootstrap = guess(&addresses, &protocol.to_string())?;
        }
        let (cluster_id, listed) = block_on(log_dirs::brokers(&connector, &bootstrap))
            .map_err(|error| failed(error.message()))?;
        check_registered(metadata, &listed)?;
        for (id, at) in &listed {
            // The listener that the operator has chosen is the one that is known to be reachable.
            if listeners.get(id).is_some_and(|own| own.has_own(&at.host, at.port)) {
                addresses.insert(*id, Ok(vec![at.clone()]));
            }
        }
        Ok(BrokerClient { connector, cluster_id, listed, addresses })
    }
}

fn guess(
    addresses: &BTreeMap<i32, Result<Vec<Endpoint>, String>>,
    protocol: &str,
) -> Result<Vec<Endpoint>, Failure> {
    let guesses = Vec::from_iter(addresses.values().flatten().flatten().take(MAX_GUESSES).cloned());
    if !guesses.is_empty() {
        return Ok(guesses);
    }
    let mut message = format!("no running broker has a {protocol} listener of its own");
    if let Some((id, Err(reason))) = addresses.first_key_value() {
        message += &format!(" (broker {id}: {reason})");
    }
    Err(Failure::new(message)
        .next("start a broker, or pass --bootstrap-server and its settings in --broker-config"))
}

fn check_registered(metadata: &Metadata, brokers: &[(i32, Endpoint)]) -> Result<(), Failure> {
    for (id, at) in brokers {
        let registered = metadata.broker(*id).into_iter();
        let mut listeners = registered.flat_map(|broker| &broker.record().end_points);
        if !listeners.any(|listener| listener.host == *at.host && listener.port == at.port) {
            let subject = format!("broker {id} at {at} is not registered with these controllers");
            return Err(other_cluster(subject));
        }
    }
    Ok(())
}

pub(super) fn other_cluster(message: String) -> Failure {
    Failure::new(message).next(
        "check that --bootstrap-server or --command-config names the same cluster as \
         --bootstrap-controller or its default",
    )
}
