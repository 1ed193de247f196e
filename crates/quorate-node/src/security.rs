//! The security of a node's listeners and outgoing connections.

use quorate_network::Connector;
use quorate_storage::fs::FileSystem;

use crate::NodeBuilder;

/// The default is PLAINTEXT everywhere.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) connector: Connector,
}

impl<F: FileSystem> NodeBuilder<F> {
    /// Sets how this node connects to the other nodes. It must suit their default listener.
    pub fn connector(mut self, connector: Connector) -> Self {
        self.security.connector = connector;
        self
    }
}
