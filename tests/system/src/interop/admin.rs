//! An admin client that creates and deletes large topics while nodes are killed.

use anyhow::Result;
use quorate_testkit::{ProcessCluster, Release, TIMEOUT};

use crate::brokers::clients::Clients;

/// The node id of the broker that the client connects to.
pub(super) const BROKER: i32 = 13;

/// Elections on a busy machine are slow, and a repeated request gets another response.
const PROPERTIES: &str = "request.timeout.ms=170000";

/// Its methods call `at_step` after every ten topics with a line such as `created 20`, and with an
/// empty line after each silent second.
pub(super) struct Admin {
    clients: Clients,
    rounds: u32,
}

impl Admin {
    /// Starts [`BROKER`] and a client of it.
    pub(super) fn start(release: &Release, quorum: &mut ProcessCluster) -> Result<Admin> {
        quorum.start(BROKER)?;
        let broker = quorum.node(BROKER)?.endpoint();
        let clients = Clients::start_with(release, quorum.dir(), &broker, PROPERTIES, TIMEOUT)?;
        Ok(Admin { clients, rounds: 0 })
    }

    /// Creates topics and deletes them again.
    pub(super) fn churn(
        &mut self,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.rounds += 1;
        self.clients.follow(&format!("churn round{} 0 {count}", self.rounds), at_step)
    }

    /// Creates topics that stay, numbered from `from`.
    pub(super) fn make(
        &mut self,
        from: u32,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.clients.follow(&format!("make kept {from} {count}"), at_step)
    }

    /// Deletes topics that have stayed. Fails if one is missing.
    pub(super) fn delete(
        &mut self,
        from: u32,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.clients.follow(&format!("delete kept {from} {count}"), at_step)
    }
}
