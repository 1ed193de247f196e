//! kcat, a client that starts in milliseconds and shares no code with the Java clients.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::{ProcessCluster, stdout_of};

/// Fails if kcat is not installed.
pub(crate) fn require() -> Result<()> {
    let version = stdout_of(Command::new("kcat").arg("-V"));
    version.map(drop).context("this check needs kcat; install it with: apt-get install kcat")
}

/// Returns a command for a topic on the running brokers.
pub(crate) fn command(cluster: &ProcessCluster, topic: &str) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", &cluster.bootstrap_servers(), "-t", topic]);
    kcat
}

/// Sends messages, and waits until they are acknowledged.
pub(crate) fn produce(
    cluster: &ProcessCluster,
    topic: &str,
    messages: &[String],
    flags: &[&str],
) -> Result<()> {
    let input = cluster.dir().join(format!("{topic}.txt"));
    fs::write(&input, messages.join("\n") + "\n").with_context(|| input.display().to_string())?;
    let sent = stdout_of(command(cluster, topic).arg("-P").args(flags).arg("-l").arg(input));
    sent.map(drop).with_context(|| format!("produce to {topic}"))
}

/// Returns a command that prints a topic from its beginning to its end.
pub(crate) fn consumer(cluster: &ProcessCluster, topic: &str) -> Command {
    let mut kcat = command(cluster, topic);
    kcat.args(["-C", "-o", "beginning", "-e"]);
    kcat
}
