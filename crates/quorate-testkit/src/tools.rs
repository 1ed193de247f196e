//! Apache Kafka's command-line tools, unmodified.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::{Process, ProcessCluster, Release, TIMEOUT, run};

/// The scripts in Kafka's `bin` directory and their classes in `org.apache.kafka.tools`.
const CLASSES: [(&str, &str); 13] = [
    ("kafka-acls", "AclCommand"),
    ("kafka-cluster", "ClusterTool"),
    // It is in this package in 4.4, but not in 4.0.
    ("kafka-configs", "ConfigCommand"),
    ("kafka-console-consumer", "consumer.ConsoleConsumer"),
    ("kafka-console-producer", "ConsoleProducer"),
    ("kafka-delete-records", "DeleteRecordsCommand"),
    ("kafka-features", "FeatureCommand"),
    ("kafka-get-offsets", "GetOffsetShell"),
    ("kafka-leader-election", "LeaderElectionCommand"),
    ("kafka-metadata-quorum", "MetadataQuorumCommand"),
    ("kafka-producer-perf-test", "ProducerPerformance"),
    ("kafka-reassign-partitions", "reassign.ReassignPartitionsCommand"),
    ("kafka-topics", "TopicCommand"),
];

/// Runs the tools of one release against a cluster.
///
/// A command line such as `kafka-topics --list` is split at spaces and gets the bootstrap flag
/// added. Relative paths start at the cluster's directory.
#[derive(Debug)]
pub struct Tools {
    release: Release,
    bootstrap: [String; 2],
    dir: PathBuf,
    kafka_opts: String,
}

impl Tools {
    /// Uses `--bootstrap-server` with the brokers that are running now.
    pub fn via_brokers(release: &Release, cluster: &ProcessCluster) -> Tools {
        Tools::new(release, cluster, "--bootstrap-server", cluster.bootstrap_servers())
    }

    /// Uses `--bootstrap-controller` with the controllers that are running now.
    pub fn via_controllers(release: &Release, cluster: &ProcessCluster) -> Tools {
        Tools::new(release, cluster, "--bootstrap-controller", cluster.bootstrap())
    }

    fn new(release: &Release, cluster: &ProcessCluster, flag: &str, nodes: String) -> Tools {
        let (bootstrap, dir) = ([flag.to_owned(), nodes], cluster.dir().to_owned());
        Tools { release: release.clone(), bootstrap, dir, kafka_opts: String::new() }
    }

    /// Sets JVM options, as `KAFKA_OPTS` does for Kafka's scripts.
    pub fn kafka_opts(self, options: &str) -> Tools {
        Tools { kafka_opts: options.to_owned(), ..self }
    }

    /// Runs a tool that must succeed and print each of `expected`, with any run of white space
    /// matching one space. Returns its stdout.
    pub fn succeeds(&self, line: &str, expected: &[&str]) -> Result<String> {
        let (success, stdout, stderr) = self.output(line)?;
        ensure!(success, "{line} failed:\n{stdout}{stderr}");
        contains_all(line, &stdout, expected)?;
        Ok(stdout)
    }

    /// Runs a tool that must fail without a timeout, and print each of `expected`.
    pub fn fails(&self, line: &str, expected: &[&str]) -> Result<()> {
        let (success, stdout, stderr) = self.output(line)?;
        let printed = stdout + &stderr;
        ensure!(!success, "{line} should have failed:\n{printed}");
        ensure!(!printed.contains("TimeoutException"), "{line} timed out:\n{printed}");
        contains_all(line, &printed, expected)
    }

    /// Sends messages with the console producer, and waits until they are acknowledged.
    pub fn produce(&self, topic: &str, messages: &[&str]) -> Result<()> {
        let mut command =
            self.command(&format!("kafka-console-producer --sync --timeout 0 --topic {topic}"))?;
        let log = self.dir.join("producer.log");
        let mut producer = Process::start_piped("the console producer", &mut command, &log)?;
        messages.iter().try_for_each(|message| producer.send_line(message))?;
        producer.close_stdin();
        let status = producer.wait(TIMEOUT)?;
        ensure!(status.success(), "the producer ended with {status}, see {}", log.display());
        Ok(())
    }

    /// Reads the first messages of a topic with the console consumer, in a new consumer group.
    pub fn consume(&self, topic: &str, count: usize) -> Result<Vec<String>> {
        let line = format!(
            "kafka-console-consumer --topic {topic} --from-beginning --max-messages {count}"
        );
        Ok(self.succeeds(&line, &[])?.lines().map(str::to_owned).collect())
    }

    fn output(&self, line: &str) -> Result<(bool, String, String)> {
        let output = run(&mut self.command(line)?, TIMEOUT).with_context(|| line.to_owned())?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok((output.status.success(), text(&output.stdout), text(&output.stderr)))
    }

    fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split_whitespace();
        let script = words.next().unwrap_or_default();
        let Some((_, class)) = CLASSES.iter().find(|(name, _)| *name == script) else {
            bail!("unknown Kafka tool {script:?}");
        };
        let mut java = self.release.jvm();
        java.current_dir(&self.dir).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        java.args(self.kafka_opts.split_whitespace());
        java.arg(format!("org.apache.kafka.tools.{class}"));
        // Only this tool takes the bootstrap flag after its subcommand.
        if script == "kafka-cluster" {
            java.args(words.next());
        }
        java.args(&self.bootstrap).args(words);
        Ok(java)
    }
}

fn contains_all(line: &str, printed: &str, expected: &[&str]) -> Result<()> {
    let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in expected {
        ensure!(words.contains(text), "{line} did not print {text:?}:\n{printed}");
    }
    Ok(())
}
