//! Builds, formats and starts `examples/kv`.

mod client;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::{Process, stdout_of};

pub use self::client::{Client, Status};
use crate::step::{cargo, step, succeed, target};

/// Builds `kv` with a cargo profile.
pub fn build(check: &str, profile: &str) -> Result<PathBuf> {
    step(check, "build kv", || {
        succeed(cargo().args(["build", "--locked", "--package", "kv", "--profile", profile]))?;
        Ok(String::new())
    })?;
    Ok(target().join(if profile == "dev" { "debug" } else { profile }).join("kv"))
}

/// A node's id and addresses.
#[derive(Clone, Copy)]
pub struct Member {
    pub id: u8,
    pub raft: SocketAddr,
    pub client: SocketAddr,
}

/// The formatted directories of a cluster.
pub struct Layout {
    binary: PathBuf,
    dir: PathBuf,
    members: Vec<Member>,
}

impl Layout {
    /// Formats the first `voters` members as voters, and the rest as observers.
    pub fn format(
        binary: &Path,
        dir: &Path,
        members: Vec<Member>,
        voters: usize,
    ) -> Result<Layout> {
        let list: Vec<_> =
            members[..voters].iter().map(|m| format!("{}@{}", m.id, m.raft)).collect();
        let list = format!("--voters={}", list.join(","));
        let layout = Layout { binary: binary.to_owned(), dir: dir.to_owned(), members };
        for (index, member) in layout.members.iter().enumerate() {
            layout.format_node(member.id, if index < voters { &list } else { "--joining" })?;
        }
        Ok(layout)
    }

    /// Gives a stopped node an empty directory, with which it joins as an observer.
    pub fn replace_disk(&self, id: u8) -> Result<()> {
        fs::remove_dir_all(self.dir.join(format!("node{id}")))?;
        self.format_empty_disk(id)
    }

    /// Formats a node that has lost its directory, so that it joins as an observer.
    pub fn format_empty_disk(&self, id: u8) -> Result<()> {
        self.format_node(id, "--joining")
    }

    fn format_node(&self, id: u8, how: &str) -> Result<()> {
        let mut format = Command::new(&self.binary);
        format.arg("format").arg(self.dir.join(format!("node{id}")));
        stdout_of(format.args(["--cluster", "xtask", "--id", &id.to_string(), how])).map(drop)
    }

    /// Changes the binary of the nodes that start from now on.
    pub fn set_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Starts a node. A `wrapper` is a command that runs its arguments.
    pub fn start(&self, id: u8, wrapper: Option<Command>, flags: &[&str]) -> Result<Process> {
        let member = self.members.iter().find(|member| member.id == id).context("no such node")?;
        let others = self.members.iter().filter(|other| other.id != id);
        let peers: Vec<_> = others.map(|other| other.raft.to_string()).collect();
        let mut run = match wrapper {
            Some(mut wrapper) => {
                wrapper.arg(&self.binary);
                wrapper
            }
            None => Command::new(&self.binary),
        };
        let name = format!("node{id}");
        run.arg("run").arg(self.dir.join(&name)).args(["--peers", &peers.join(",")]).args(flags);
        run.args(["--listen", &member.client.to_string()]);
        if !flags.contains(&"--raft") {
            run.args(["--raft", &member.raft.to_string()]);
        }
        Process::start(&name, &mut run, &self.dir.join(format!("{name}.log")))
    }
}
