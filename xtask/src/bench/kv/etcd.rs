//! Members of etcd, built from `bench/etcd`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::Process;

use crate::kv::Member;
use crate::step::root;

/// Starts a member with etcd's default settings.
pub(in crate::bench) fn start(
    mut server: Command,
    dir: &Path,
    members: &[Member],
    member: &Member,
    flags: &[&str],
) -> Result<Process> {
    let cluster: Vec<_> =
        members.iter().map(|m| format!("node{}=http://{}", m.id, m.raft)).collect();
    let name = format!("node{}", member.id);
    let (client, peer) = (format!("http://{}", member.client), format!("http://{}", member.raft));
    server.args(["--log-level", "error", "--name", &name, "--data-dir"]).arg(dir.join(&name));
    server.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    server.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    server.args(["--initial-cluster", &cluster.join(",")]).args(flags);
    Process::start(&name, &mut server, &dir.join(format!("{name}.log")))
}

/// Returns the version of etcd that `go.mod` requires.
pub(in crate::bench) fn version() -> Result<String> {
    let file = root().join("bench/etcd/go.mod");
    let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let line = text.lines().find_map(|line| line.trim().strip_prefix("go.etcd.io/etcd/server/v3 "));
    Ok(line.with_context(|| format!("{} names no etcd", file.display()))?.to_owned())
}
