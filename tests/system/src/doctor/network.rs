//! Partitions, wrong addresses and names that do not resolve.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::{End, NodeSpec, TIMEOUT, free_port, run, wait_for};

use super::quorum::{followers, restart, start, start_within};
use crate::case::Stage;
use crate::network::{self, Cut};

/// Each node has a network namespace, and the command reaches all of them.
pub(super) fn partitions(stage: &Stage) -> Result<()> {
    let specs = ["192.0.2.1", "192.0.2.2", "192.0.2.3"].map(|ip| NodeSpec::quorate().host(ip));
    let mut cluster = stage.with_pages().controllers(specs.clone()).format()?;
    for id in 1..=3 {
        cluster.node_mut(id.into())?.set_port(network::raft_address(id).port());
    }
    for (id, spec) in (1..=3).zip(specs) {
        cluster.replace(id.into(), spec)?;
        cluster.wipe(id.into())?;
        start_within(&mut cluster, id.into(), &mut network::command(id))?;
    }
    let mut doctor = stage.doctor(&cluster);
    // The voters are empty until each has heard from the others.
    doctor.passing(&["under-repair"]);
    let leader = doctor.finds_nothing()?["leaderId"].as_i64().context("no leader")?;
    let leader = u8::try_from(leader)?;
    let [first, second] = followers(leader.into()).map(u8::try_from);
    let (first, second) = (first?, second?);
    // Followers exchange no requests, so only a probe finds the first of these faults.
    for (to, how) in [(second, Cut::Refused), (leader, Cut::Connections)] {
        network::cut(&[(first, to)], how)?;
        let cause = format!("node {first} cannot connect to node {to} at 192.0.2.{to}:9093");
        let step = format!("`nc -vz 192.0.2.{to} 9093` on node {first}");
        doctor.names(&[("one-way-partition", first.into())], &[&cause, &step])?;
        if to == leader {
            // The node's own requests reveal this one, so `describe` reports it too.
            wait_for("describe to name the partition", TIMEOUT, || {
                let output = run(&mut cluster.quorum_command(&["describe"]), TIMEOUT)?;
                let out = String::from_utf8_lossy(&output.stdout);
                let is_named = out.contains(&format!("one-way-partition: {cause}"));
                let now = out.lines().find_map(|line| line.strip_prefix("LeaderId:"));
                if !is_named && now.is_some_and(|now| now.trim() != leader.to_string()) {
                    // After an election on a busy machine, the node may not need this link.
                    let back = ["transfer", &format!("--to={leader}"), "--timeout=5"];
                    run(&mut cluster.quorum_command(&back), TIMEOUT)?;
                }
                Ok(is_named.then_some(()))
            })?;
        }
        network::heal()?;
    }
    network::cut(&[(1, 3), (2, 3), (3, 1), (3, 2)], Cut::Refused)?;
    doctor.names(&[("network-partition", 3)], &["although both are running"])?;
    network::heal()?;
    doctor.finds_nothing().map(drop)
}

/// The voters are static, so they cannot repair their addresses.
pub(super) fn wrong_addresses(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3).static_voters(true))?;
    let mut doctor = stage.doctor(&cluster);
    let at = |address: &str| {
        NodeSpec::quorate().properties(&format!("listeners=CONTROLLER://{address}"))
    };
    let [one, two, three] = [1, 2, 3].map(|id| cluster.node(id).map(|node| node.endpoint()));
    let (one, two, three) = (one?, two?, three?);
    cluster.kill_all();
    cluster.replace(1, at(&two))?;
    cluster.replace(2, at(&one))?;
    cluster.start_controllers()?;
    let swapped = [format!("node 2 responds at {one}"), format!("node 1 responds at {two}")];
    doctor.names(&[("wrong-address", 1)], &[&swapped[0], &swapped[1], "addresses.md"])?;

    cluster.kill_all();
    (1..=2).try_for_each(|id| cluster.replace(id, NodeSpec::quorate()))?;
    cluster.start_controllers()?;
    doctor.finds_nothing()?;
    let moved = format!("127.0.0.1:{}", free_port()?);
    restart(&mut cluster, 3, at(&moved))?;
    let cause = format!("node 3 at {three}, but that node runs at {moved}");
    let mut doctor = stage.doctor_at(&format!("{one},{two},{moved}"));
    doctor.names(&[("wrong-address", 3)], &[&cause]).map(drop)
}

/// Voter 3 is recorded with the loopback address that it advertises, where the others find nothing.
pub(super) fn advertised_loopback(stage: &Stage) -> Result<()> {
    let texts = ["advertises the loopback address", "Correct that voter's advertised.listeners"];
    unused_address(stage, "127.0.0.1", &texts)
}

/// The same with a host that only the resolver knows to be a loopback address.
pub(super) fn mistyped_address(stage: &Stage) -> Result<()> {
    unused_address(stage, "127.1", &["but nobody reaches it at 127.1:", "advertised.listeners"])
}

fn unused_address(stage: &Stage, host: &'static str, texts: &[&str]) -> Result<()> {
    let builder = stage.with_pages();
    let mut cluster = start(builder.controllers(vec![NodeSpec::quorate().host(host); 3]))?;
    let (recorded, real) = (cluster.node(3)?.endpoint(), format!("127.0.0.1:{}", free_port()?));
    let lines =
        format!("listeners=CONTROLLER://{real}\nadvertised.listeners=CONTROLLER://{recorded}");
    restart(&mut cluster, 3, NodeSpec::quorate().host(host).properties(&lines))?;
    let mut doctor = stage.doctor_at(&format!("{},{real}", cluster.bootstrap()));
    doctor.names(&[("wrong-address", 3)], texts).map(drop)
}

/// Every wildcard accepts IPv4, although the default of this network namespace says otherwise.
pub(super) fn wildcards(stage: &Stage) -> Result<()> {
    let setting = Path::new("/proc/sys/net/ipv6/bindv6only");
    if !setting.exists() {
        println!("skipped: this kernel has no IPv6");
        return Ok(());
    }
    std::fs::write(setting, "1")?;
    let mut cluster = start(stage.voters(3))?;
    for (id, host) in (1..).zip(["", "0.0.0.0", "[::]"]) {
        let (port, address) = (cluster.port(id)?, cluster.node(id)?.endpoint());
        let lines = format!(
            "listeners=CONTROLLER://{host}:{port}\nadvertised.listeners=CONTROLLER://{address}"
        );
        restart(&mut cluster, id, NodeSpec::quorate().properties(&lines))?;
    }
    stage.doctor(&cluster).finds_nothing().map(drop)
}

pub(super) fn unknown_name(stage: &Stage) -> Result<()> {
    let mut cluster = start(stage.voters(3))?;
    let texts = ["this command cannot reach typo.invalid:9093", "`getent hosts typo.invalid`"];
    for others in [String::new(), format!(",{}", cluster.bootstrap())] {
        let mut doctor = stage.doctor_at(&format!("typo.invalid:9093{others}"));
        doctor.names(&[("unresolvable-name", -1)], &texts)?;
    }
    // The leader does not record an address that it cannot resolve.
    let advertised = format!("advertised.listeners=CONTROLLER://gone.invalid:{}", cluster.port(3)?);
    restart(&mut cluster, 3, NodeSpec::quorate().properties(&advertised))?;
    let texts = ["voter 3 advertises gone.invalid", "Correct that voter's advertised.listeners"];
    stage.doctor(&cluster).names(&[("wrong-address", 3)], &texts).map(drop)
}

/// The stopped voters have no DNS records, as on Kubernetes.
pub(super) fn vanished_hosts(stage: &Stage) -> Result<()> {
    let specs = ["127.0.0.1", "c2.invalid", "c3.invalid"].map(|it| NodeSpec::quorate().host(it));
    let mut cluster = stage.with_pages().controllers(specs).format()?;
    cluster.end_empty_wait(&[1])?;
    cluster.start(1)?;
    let expected = [("unresolvable-name", 1), ("majority-down", -1)];
    let texts = ["1 of 3 voters", "voter 3: its host name does not resolve", "quorate recover"];
    let mut doctor = stage.doctor(&cluster);
    doctor.passing(&["awaiting-bootstrap"]).names(&expected, &texts).map(drop)
}

/// Node 3 has an empty hosts file, while the command and the other nodes resolve every name.
pub(super) fn broken_resolver(stage: &Stage) -> Result<()> {
    let named = NodeSpec::quorate().host("localhost");
    let specs = [named.clone(), named, NodeSpec::quorate()];
    // With an empty log, node 3 would raise a warning at the next election.
    let mut cluster = start(stage.with_pages().controllers(specs))?;
    cluster.end(3, End::Kill)?;
    let mut unshare = Command::new("unshare");
    unshare.args([
        "--mount",
        "sh",
        "-euc",
        r#"mount --bind /dev/null /etc/hosts; exec "$@""#,
        "sh",
    ]);
    start_within(&mut cluster, 3, &mut unshare)?;
    let texts = ["node 3 cannot reach node 1 at localhost", "`getent hosts localhost` on node 3"];
    stage.doctor(&cluster).names(&[("unresolvable-name", 3)], &texts).map(drop)
}
