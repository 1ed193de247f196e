//! Nodes of the key-value store on openraft, built from `bench/openraft`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::Process;

use super::CHECK;
use crate::kv::Member;
use crate::step::{cargo, root, step, succeed, target};

/// Lints and builds the program. The gate does neither, because it would have to compile openraft.
pub(in crate::bench) fn build() -> Result<PathBuf> {
    let dir = target().join("bench-openraft");
    for (command, rest) in [("clippy", &["--", "-D", "warnings"][..]), ("build", &[])] {
        step(CHECK, &format!("{command} openraft-kv"), || {
            let mut cargo = cargo();
            cargo.args([command, "--release", "--locked"]);
            cargo.args(["--manifest-path", crate::ci::OPENRAFT, "--target-dir"]).arg(&dir);
            succeed(cargo.args(rest)).map(|()| String::new())
        })?;
    }
    Ok(dir.join("release/openraft-kv"))
}

/// Starts or restarts a node.
pub(in crate::bench) fn start(
    mut node: Command,
    dir: &Path,
    members: &[Member],
    member: &Member,
    flags: &[&str],
) -> Result<Process> {
    let voters: Vec<_> = members.iter().map(|m| format!("{}@{}", m.id, m.raft)).collect();
    let name = format!("node{}", member.id);
    node.arg(dir.join(&name)).args(["--id", &member.id.to_string(), "--voters", &voters.join(",")]);
    node.args(["--listen", &member.client.to_string()]).args(flags);
    Process::start(&name, &mut node, &dir.join(format!("{name}.log")))
}

/// Returns the versions of openraft and `raft-log` in the lock file.
pub(in crate::bench) fn versions() -> Result<String> {
    let file = root().join(crate::ci::OPENRAFT).with_extension("lock");
    let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let version = |name: &str| {
        let entry = text.split_once(&format!("name = \"{name}\"\nversion = \""));
        let version = entry.and_then(|(_, rest)| rest.split('"').next());
        version.with_context(|| format!("{} names no {name}", file.display()))
    };
    Ok(format!("openraft {} with raft-log {}", version("openraft")?, version("raft-log")?))
}
