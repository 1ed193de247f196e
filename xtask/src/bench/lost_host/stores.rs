//! The key-value stores, each with its default timers.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_system_tests::network::{self, client_address, raft_address};
use quorate_testkit::{Process, TIMEOUT, wait_for};
use serde_json::Value;
use ureq::Agent;

use super::{Kind, Quorum, System, VOTERS, etcd, openraft};
use crate::kv::{Client, Layout, Member};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Store {
    kind: Kind,
    nodes: Vec<Process>,
    /// The client of etcd's JSON gateway.
    http: Agent,
}

/// A node's own id and its leader's, in the store's notation.
struct View {
    id: String,
    leader: Option<String>,
}

impl View {
    fn follows(&self, other: &View) -> bool {
        self.leader.as_ref() == Some(&other.id)
    }
}

impl Store {
    pub(super) fn start(system: &System, dir: &Path) -> Result<Store> {
        let members =
            VOTERS.map(|id| Member { id, raft: raft_address(id), client: client_address(id) });
        let mut nodes = Vec::new();
        if system.kind == Kind::Library {
            let layout = Layout::format(&system.binary, dir, members.to_vec(), members.len())?;
            for id in VOTERS {
                nodes.push(layout.start(id, Some(network::command(id)), &[])?);
            }
        } else {
            for member in &members {
                let mut command = network::command(member.id);
                command.arg(&system.binary);
                nodes.push(if system.kind == Kind::Etcd {
                    etcd::start(command, dir, &members, member, &[])?
                } else {
                    openraft::start(command, dir, &members, member, &["--default-timers"])?
                });
            }
        }
        let http = Agent::config_builder().proxy(None).timeout_global(Some(REQUEST_TIMEOUT));
        Ok(Store { kind: system.kind, nodes, http: http.build().into() })
    }

    fn view(&self, id: u8) -> Result<View> {
        if self.kind == Kind::Etcd {
            let status = self.post(id, "maintenance/status", "{}")?;
            let id = status["header"]["member_id"].as_str().context("no member id")?.to_owned();
            return Ok(View { id, leader: status["leader"].as_str().map(str::to_owned) });
        }
        let status = Client::connect(client_address(id), REQUEST_TIMEOUT)?.status()?;
        Ok(View { id: id.to_string(), leader: status.leader.map(|leader| leader.to_string()) })
    }

    fn write(&self, id: u8) -> Result<()> {
        if self.kind == Kind::Etcd {
            return self.post(id, "kv/put", r#"{"key": "a2V5", "value": "dmFsdWU="}"#).map(drop);
        }
        Client::connect(client_address(id), REQUEST_TIMEOUT)?.ok("SET key value")
    }

    fn post(&self, id: u8, method: &str, body: &str) -> Result<Value> {
        let url = format!("http://{}/v3/{method}", client_address(id));
        Ok(serde_json::from_str(&self.http.post(url).send(body)?.body_mut().read_to_string()?)?)
    }
}

impl Quorum for Store {
    fn settle(&mut self) -> Result<u8> {
        wait_for("all nodes to follow one leader", TIMEOUT, || {
            self.nodes.iter_mut().try_for_each(Process::check)?;
            let views: Result<Vec<View>> = VOTERS.into_iter().map(|id| self.view(id)).collect();
            // A node that is starting does not listen yet.
            let Ok(views) = views else { return Ok(None) };
            let leads_all = |leader| views.iter().all(|view| view.follows(leader));
            Ok(views.iter().position(leads_all).map(|index| VOTERS[index]))
        })
    }

    fn commits(&mut self, id: u8) -> Result<bool> {
        let view = self.view(id)?;
        // A write on a follower would go to the lost leader, and measure a request timeout.
        Ok(view.follows(&view) && self.write(id).is_ok())
    }
}
