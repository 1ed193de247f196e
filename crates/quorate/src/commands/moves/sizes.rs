//! Reads the sizes of replicas and disks from the brokers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Instant;

use quorate_admin::log_dirs::{self, Disks};
use quorate_admin::{Connector, Endpoint, block_on};
use quorate_metadata::Metadata;
use quorate_server::balance::planner::Layout;

use crate::client;
use crate::failure::Failure;
use crate::terminal::note;

#[derive(Debug, clap::Args)]
pub(super) struct Brokers {
    /// Brokers to ask about their replicas and disks.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// Kafka client properties with the TLS and SASL settings for --bootstrap-server.
    #[arg(long, global = true, value_name = "FILE", requires = "bootstrap_server")]
    broker_config: Option<PathBuf>,
}

/// The disks of the unfenced brokers, by id.
pub(super) struct Sizes(BTreeMap<i32, Disks>);

impl Brokers {
    pub(super) fn are_given(&self) -> bool {
        !self.bootstrap_server.is_empty()
    }

    /// Returns the connector and the addresses of the unfenced brokers.
    pub(super) fn find(
        &self,
        metadata: &Metadata,
        failed: fn(quorate_admin::Error) -> Failure,
    ) -> Result<(Connector, Vec<(i32, Endpoint)>), Failure> {
        let bootstrap =
            self.bootstrap_server.iter().map(|it| client::parse_endpoint("--bootstrap-server", it));
        let bootstrap = bootstrap.collect::<Result<Vec<_>, _>>()?;
        let connector = match &self.broker_config {
            Some(file) => client::load(file)?.1,
            None => Connector::plaintext(),
        };
        let brokers = block_on(log_dirs::brokers(&connector, &bootstrap)).map_err(failed)?;
        for (id, at) in &brokers {
            let mut listeners =
                metadata.broker(*id).into_iter().flat_map(|it| &it.record().end_points);
            if !listeners.any(|it| it.host == *at.host && it.port == at.port) {
                return Err(Failure::new(format!(
                    "broker {id} at {at} is not registered with these controllers"
                ))
                .next("check that --bootstrap-server names the same cluster"));
            }
        }
        Ok((connector, brokers))
    }

    pub(super) fn read(&self, metadata: &Metadata) -> Result<Sizes, Failure> {
        let failed = |error: quorate_admin::Error| {
            Failure::new(format!("cannot read the sizes: {}", error.message())).next(
                "check --bootstrap-server and --broker-config, whose principal needs DESCRIBE on \
                 the cluster, or leave both out",
            )
        };
        let (connector, brokers) = self.find(metadata, failed)?;
        let (mut sizes, mut reported) = (BTreeMap::new(), Instant::now());
        for (id, at) in &brokers {
            sizes.insert(*id, block_on(log_dirs::disks(&connector, at)).map_err(failed)?);
            if reported.elapsed().as_secs() > 1 {
                reported = Instant::now();
                note(&format!("read the sizes of {} of {} brokers", sizes.len(), brokers.len()));
            }
        }
        Ok(Sizes(sizes))
    }
}

impl Sizes {
    pub(super) fn of(&self, broker: i32, topic: &str, partition: i32) -> u64 {
        self.0
            .get(&broker)
            .and_then(|it| it.sizes.get(topic)?.get(&partition).copied())
            .unwrap_or(0)
    }

    /// Adds sizes and capacities to a layout. A capacity leaves out the files of other programs.
    pub(super) fn apply(&self, layout: &mut Layout, warnings: &mut Vec<String>) {
        for it in &mut layout.partitions {
            it.size = it
                .replicas
                .iter()
                .map(|id| self.of(*id, &it.topic, it.partition))
                .max()
                .unwrap_or(0);
        }
        for broker in &mut layout.brokers {
            let Some(disks) = self.0.get(&broker.id) else { continue };
            let sizes = disks.sizes.values().flat_map(BTreeMap::values).copied();
            broker.capacity = disks.free.map(|free| sizes.fold(free, u64::saturating_add));
        }
        if self.0.values().any(|it| it.directories > 1) {
            warnings.push("the capacity of a broker with several log directories is their sum, and the broker \
                 chooses the directory; one disk can fill before the others".to_owned());
        }
    }
}
