//! The state of a quorum as its leader reports it.

use std::time::Duration;

use anyhow::Result;
use quorate_admin::{BlockingConnection, Connector, Endpoint, QuorumDescription};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A summary of a leader's DescribeQuorum response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The leader's node id.
    pub leader: i32,
    /// The leader's epoch.
    pub epoch: i32,
    /// -1 until the leader has committed a record in its own epoch.
    pub high_watermark: i64,
    /// The voters' ids, in ascending order.
    pub voters: Vec<i32>,
    /// The log end offset of each of `voters`, or -1 if the leader does not know it.
    pub log_ends: Vec<i64>,
}

impl From<QuorumDescription> for Description {
    fn from(QuorumDescription { mut partition, .. }: QuorumDescription) -> Description {
        partition.current_voters.sort_by_key(|voter| voter.replica_id);
        Description {
            leader: partition.leader_id,
            epoch: partition.leader_epoch,
            high_watermark: partition.high_watermark,
            voters: partition.current_voters.iter().map(|voter| voter.replica_id).collect(),
            log_ends: partition.current_voters.iter().map(|voter| voter.log_end_offset).collect(),
        }
    }
}

/// A connection for polling one controller. It reconnects on the call after an error.
#[derive(Debug)]
pub struct Probe {
    endpoint: Endpoint,
    connector: Connector,
    connection: Option<BlockingConnection>,
}

impl Probe {
    /// Creates a probe for a port of 127.0.0.1, without connecting.
    pub fn new(port: u16) -> Probe {
        Probe {
            endpoint: Endpoint::new("127.0.0.1", port),
            connector: Connector::plaintext(),
            connection: None,
        }
    }

    /// Connects with TLS or SASL.
    pub fn with_connector(self, connector: Connector) -> Probe {
        Probe { connector, ..self }
    }

    /// Sends one DescribeQuorum request. Returns `None` if the node is not the leader.
    pub fn describe(&mut self) -> Result<Option<Description>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BlockingConnection::open(&self.connector, &self.endpoint, REQUEST_TIMEOUT)?,
        };
        let description = connection.describe_quorum()?;
        self.connection = Some(connection);
        Ok(description.map(Description::from))
    }
}
