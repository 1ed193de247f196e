//! Quorate's system tests, and the fixtures that they share with `cargo xtask`.
//!
//! Each [`Group`] turns its flags into [`Case`]s. `tests/checks.txt` lists the flags with which CI
//! runs them; see [`checks`].

#![allow(missing_docs, reason = "only xtask uses these items")]

mod arm64;
pub mod binary;
pub mod brokers;
pub mod case;
mod chaos;
pub mod checks;
mod churn;
pub mod confine;
pub mod damage;
mod dev;
mod dirs;
mod doctor;
mod drills;
mod embed;
pub mod faults;
mod fencing;
pub mod go;
mod half_dead;
mod idle;
mod images;
pub mod interop;
pub mod kill_loop;
mod kubernetes;
pub mod kv;
mod large_join;
pub mod licenses;
pub mod linearizability;
pub mod load;
mod lost_host;
pub mod markdown;
mod monitoring;
mod mortal_broker;
pub mod network;
pub mod outage;
mod page;
mod partitions;
pub mod planted;
mod properties;
pub mod random;
mod retention;
pub mod round_trip;
pub mod scratch;
pub mod secure;
pub mod size;
pub mod step;
mod vectors;
mod voters;

use case::Case;
pub use monitoring::jmx::check_installed as check_installed_bridge;

/// A command of `cargo xtask` that runs system tests.
#[derive(clap::Parser)]
#[allow(private_interfaces, reason = "only clap creates the options")]
pub enum Group {
    /// Checks the codec against bytes encoded by Kafka.
    Vectors(vectors::Options),
    /// Checks storage and the log tools against directories written by Kafka.
    Dirs(dirs::Options),
    /// Compares the properties parser with Java's, and the key table with Kafka's jars.
    Properties(properties::Options),
    /// Stages faults in real quorums, and checks that `quorate doctor` names each cause.
    Doctor(doctor::Options),
    /// Builds and runs the library guide's program in a new crate that depends on Quorate by git.
    Embed(embed::Options),
    /// Kills and disturbs real brokers, and checks that only the dead ones are fenced early.
    Fencing(fencing::Options),
    /// Gives voters and real brokers slow, hung and other partial faults, and checks the reports.
    HalfDead(half_dead::Options),
    /// Measures the CPU time, wake-ups and memory of an idle node.
    Idle(idle::Options),
    /// Builds the images with buildah, and runs them and the Compose file with bubblewrap.
    Images(images::Options),
    /// Tests interoperability with Apache Kafka.
    #[command(subcommand)]
    Interop(interop::Options),
    /// Runs the pods of the Kubernetes manifest, and Strimzi's configuration against a real API server.
    #[command(subcommand)]
    Kubernetes(kubernetes::Options),
    /// Joins a node to a library cluster with a large state on disk, over a slow link.
    LargeJoin(large_join::Options),
    /// Checks that a lost leader host is replaced early, and that pauses and bad links elect nobody.
    LostHost(lost_host::Options),
    /// Checks that log directories stay within their limits under writes at full speed.
    Retention,
    /// Checks that memory, descriptors, threads and files level off in a year of churn.
    Churn,
    /// Runs `quorate dev --brokers 3` in a terminal, and as a test cluster.
    Dev(dev::Options),
    /// Checks the memory of three controllers that hold a million partitions.
    Partitions(partitions::Options),
    /// Has Prometheus scrape a quorum, and checks the alert rules and the dashboard.
    Monitoring(monitoring::Options),
    /// Watches the status page in headless Chromium through a failover.
    Page(page::Options),
    /// Adds and removes voters in real quorums under load.
    #[command(subcommand)]
    Voters(voters::Options),
    /// Stages disasters with real brokers, and runs the manual's recovery runbooks as written.
    Drills(drills::Options),
    /// Rotates certificates, moves a cluster to TLS and stalls handshakes, under load.
    Secure(secure::Options),
    /// Runs real brokers and clients under a random mix of all faults, and checks every message.
    Chaos(chaos::Options),
    /// Builds for arm64, and runs an emulated controller in a quorum with native ones.
    Arm64,
}

impl Group {
    /// Returns the cases that the flags select.
    pub fn cases(self) -> Vec<Case> {
        match self {
            Group::Vectors(options) => vec![vectors::case(options)],
            Group::Dirs(options) => vec![dirs::case(options)],
            Group::Properties(options) => vec![properties::case(options)],
            Group::Doctor(options) => doctor::cases(&options),
            Group::Embed(options) => vec![embed::case(options)],
            Group::Fencing(options) => fencing::cases(&options),
            Group::HalfDead(options) => half_dead::cases(&options),
            Group::Idle(options) => idle::cases(&options),
            Group::Images(options) => images::cases(&options),
            Group::Interop(options) => interop::cases(options),
            Group::Kubernetes(options) => kubernetes::cases(options),
            Group::LargeJoin(options) => vec![large_join::case(options)],
            Group::LostHost(options) => vec![lost_host::case(options)],
            Group::Retention => vec![retention::case()],
            Group::Churn => vec![churn::case()],
            Group::Dev(options) => vec![dev::case(&options)],
            Group::Partitions(options) => vec![partitions::case(options)],
            Group::Monitoring(options) => monitoring::cases(options),
            Group::Page(options) => vec![page::case(options)],
            Group::Voters(options) => voters::cases(&options),
            Group::Drills(options) => drills::cases(&options),
            Group::Secure(options) => secure::cases(&options),
            Group::Chaos(options) => vec![chaos::case(options)],
            Group::Arm64 => vec![arm64::case()],
        }
    }
}
