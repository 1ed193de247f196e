//! The configuration and commands that attach a Kafka broker to the development quorum.

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::escape::{property, shell};

/// Returns a broker's configuration. Its internal topics get `factor` replicas.
pub(super) fn properties(
    id: i32,
    address: &str,
    data: &Path,
    controllers: &str,
    factor: usize,
) -> String {
    let (data, min_isr) = (property(data), factor.div_ceil(2));
    format!(
        "\
node.id={id}
listeners=PLAINTEXT://{address}
log.dirs={data}

process.roles=broker
controller.quorum.bootstrap.servers={controllers}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT

# By default, groups and transactions need three brokers.
offsets.topic.replication.factor={factor}
transaction.state.log.replication.factor={factor}
transaction.state.log.min.isr={min_isr}
share.coordinator.state.topic.replication.factor={factor}
share.coordinator.state.topic.min.isr={min_isr}
group.initial.rebalance.delay.ms=0
"
    )
}

/// A broker that the user starts.
pub(super) struct Broker {
    /// The path of `broker.properties`.
    pub(super) config: PathBuf,
    pub(super) address: String,
    pub(super) cluster_id: String,
    /// The oldest Kafka release that supports the quorum's metadata.version.
    pub(super) release: String,
}

impl Broker {
    /// Writes `broker.properties`. An existing file is kept, because the user may have edited it.
    pub(super) fn write_config(&self, controllers: &str, data: &Path) -> io::Result<()> {
        if self.config.try_exists()? {
            return Ok(());
        }
        let comment = "\
# A Kafka broker for `quorate dev`, which writes this file only if it is missing.
# For another broker, copy the file and change the next three lines.
";
        fs::write(
            &self.config,
            comment.to_owned() + &properties(101, &self.address, data, controllers, 1),
        )
    }

    /// Returns the commands that start and use the broker.
    pub(super) fn instructions(&self) -> String {
        let Broker { address, release, .. } = self;
        let (config, cluster_id) = (shell(&self.config.to_string_lossy()), shell(&self.cluster_id));
        format!(
            "\
Attach a broker, from the directory of Apache Kafka {release} or later:
  bin/kafka-storage.sh format --ignore-formatted -t {cluster_id} \\
    -c {config}
  bin/kafka-server-start.sh {config}
Then, in another terminal:
  bin/kafka-topics.sh --bootstrap-server {address} --create --topic demo
  bin/kafka-console-producer.sh --bootstrap-server {address} --topic demo
  bin/kafka-console-consumer.sh --bootstrap-server {address} \\
    --topic demo --from-beginning
Stop the broker before you quit: it needs the controllers to shut down cleanly."
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(dir: &Path) -> Broker {
        Broker {
            config: dir.join("broker.properties"),
            address: "127.0.0.1:65535".to_owned(),
            cluster_id: "A".repeat(22),
            release: "4.0".to_owned(),
        }
    }

    #[test]
    fn the_instructions_fit_80_columns() {
        let text = broker(Path::new("/tmp/quorate-dev-AbCdEf")).instructions();
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn the_configuration_is_valid_and_never_overwritten() {
        let dir = tempfile::tempdir().expect("a directory");
        let (broker, data) = (broker(dir.path()), dir.path().join("a b\\né日本"));
        broker.write_config("127.0.0.1:9093", &data).expect("written");
        broker.write_config("127.0.0.1:9093", Path::new("other")).expect("kept");
        let config = quorate_server::Config::load(&broker.config).expect("valid");
        assert_eq!((config.directories, config.warnings), (vec![data], Vec::new()));
    }
}
