//! The explanation of a write that is refused for its version.
//!
//! Only the leader knows every node's version. A node that is newer than the cluster asks it with an
//! Envelope, whose data is the key 31005 and the version 2 as `i16`, and then the cluster id. The
//! response is the [`Codec`] encoding of a list of [`NodeVersion`]. A leader of 0.1.5 rejects the
//! request, and the refusal then names no node.

use std::time::Duration;

use super::{Codec, Result, WriteError};

pub(super) const HEADER: [u8; 4] = (31_005_u32 << 16 | 2).to_be_bytes();

/// An observer counts until it has not fetched for this long, so that it can restart.
pub const OBSERVER_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_NAMED: usize = 8;

/// A node that counts for the cluster's version, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeVersion {
    /// Its id.
    pub id: i32,
    /// False for an observer.
    pub is_voter: bool,
    /// The version in its current report.
    pub version: Option<u32>,
    /// The time since its last Fetch.
    pub silence: Duration,
}

impl NodeVersion {
    fn describe(&self) -> String {
        let role = if self.is_voter { "voter" } else { "observer" };
        let id = self.id;
        match self.version {
            Some(version) => format!("{role} {id} has version {version}"),
            None if self.is_voter => format!("voter {id} does not report its version"),
            None => {
                let seconds = OBSERVER_TIMEOUT.saturating_sub(self.silence).as_secs() + 1;
                format!("observer {id} does not report (if it has stopped, wait {seconds} s)")
            }
        }
    }
}

impl Codec for NodeVersion {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        (self.id, self.is_voter, self.version, self.silence).encode(out)
    }

    fn decode(bytes: &[u8]) -> Result<NodeVersion> {
        let (id, is_voter, version, silence) = Codec::decode(bytes)?;
        Ok(NodeVersion { id, is_voter, version, silence })
    }
}

/// The error for a command that requires a higher version than `lowest`. `nodes` may be empty.
pub(super) fn refusal(required: u32, lowest: Option<u32>, nodes: &[NodeVersion]) -> WriteError {
    let is_blocking = |node: &&NodeVersion| node.version.is_none_or(|version| version < required);
    let blocking: Vec<_> = nodes.iter().filter(is_blocking).collect();
    let mut named: Vec<_> = blocking.iter().take(MAX_NAMED).map(|node| node.describe()).collect();
    if blocking.len() > MAX_NAMED {
        named.push(format!("and {} more nodes", blocking.len() - MAX_NAMED));
    }
    let cause = match lowest {
        _ if !named.is_empty() => named.join(", "),
        Some(lowest) => format!("the nodes have agreed only on version {lowest} so far"),
        None => "not all have reported theirs".to_owned(),
    };
    WriteError::VersionTooLow { required, lowest, cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_nodes_that_block_and_no_others() {
        let silence = Duration::from_millis(17_500);
        let node = |id, is_voter, version| NodeVersion { id, is_voter, version, silence };
        let nodes = [
            node(1, true, Some(2)),
            node(2, true, None),
            node(4, false, Some(1)),
            node(5, false, None),
        ];
        let text = refusal(2, Some(1), &nodes).to_string();
        let expected = "but voter 2 does not report its version, observer 4 has version 1, observer \
                        5 does not report (if it has stopped, wait 43 s);";
        assert!(text.contains(expected), "{text}");

        let many: Vec<_> = (0..100).map(|id| node(id, false, Some(1))).collect();
        assert!(refusal(2, Some(1), &many).to_string().contains("and 92 more nodes"));
    }
}
