//! The settings with which a cluster replaces its own dead voters.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_driver::driver::{PolicySetting, VoterPolicy};

use super::StartError;
use super::builder::is_reachable;
use super::error::parse_address;

/// The nodes among which the leader chooses the voters. Those that do not vote are *spares*.
///
/// The leader swaps a silent voter for a spare that has caught up, and a replaced voter that returns
/// becomes a spare. That needs a majority: three voters and two spares survive three failures in
/// turn, but not two at once. Pass the same pool to [`voter_pool`](super::Builder::voter_pool) on
/// every node. A running spare counts for [`Status::lowest_version`](super::Status::lowest_version).
///
/// ```
/// # use quorate_node::app::{App, Replicated, Result, VoterPool};
/// # async fn run<A: App>(id: i32, app: A) -> Result<()> {
/// let nodes = [(1, "a:9000"), (2, "b:9000"), (3, "c:9000"), (4, "d:9000"), (5, "e:9000")];
/// let node = Replicated::builder("data")
///     .create_or_join("orders", id, nodes.into_iter().take(3))
///     .voter_pool(VoterPool::new(3, nodes))
///     .start(app)
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "pass it to `Builder::voter_pool`"]
pub struct VoterPool {
    members: Vec<(i32, String)>,
    count: usize,
    replace_after: Duration,
    zones: Vec<(NodeId, String)>,
    leader_zone: Option<String>,
}

impl VoterPool {
    /// Creates a pool of up to 32 voters and spares, each an id and a `host:port`. `count` of them
    /// vote, which must be odd and at least 3.
    pub fn new(
        count: usize,
        members: impl IntoIterator<Item = (i32, impl AsRef<str>)>,
    ) -> VoterPool {
        VoterPool {
            members: members.into_iter().map(|(id, at)| (id, at.as_ref().to_owned())).collect(),
            count,
            replace_after: Duration::from_secs(300),
            zones: Vec::new(),
            leader_zone: None,
        }
    }

    /// Sets the silence after which a voter is replaced. Make it longer than a restart. The default
    /// is five minutes, and the leader waits for at least 1.5 fetch timeouts.
    pub fn replace_after(self, replace_after: Duration) -> Self {
        VoterPool { replace_after, ..self }
    }

    /// Sets the zone of every member. The leader spreads the voters evenly over the zones.
    pub fn zones(self, zones: impl IntoIterator<Item = (i32, impl AsRef<str>)>) -> Self {
        let zones = zones.into_iter().map(|(id, zone)| (NodeId(id), zone.as_ref().to_owned()));
        VoterPool { zones: zones.collect(), ..self }
    }

    /// Sets the zone to which a leader elsewhere hands over, once a voter there has been healthy for
    /// [`replace_after`](VoterPool::replace_after).
    pub fn leader_zone(self, zone: impl AsRef<str>) -> Self {
        VoterPool { leader_zone: Some(zone.as_ref().to_owned()), ..self }
    }

    pub(super) fn address(&self, node: NodeId) -> Option<&str> {
        self.members.iter().find(|(id, _)| *id == node.0).map(|(_, address)| address.as_str())
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = String> {
        self.members.iter().map(|(_, address)| address.clone())
    }

    pub(super) fn policy(&self) -> Result<VoterPolicy, StartError> {
        let VoterPool { members, count, replace_after, zones, leader_zone } = self.clone();
        let members = members.iter().map(|(id, address)| match parse_address(address)? {
            endpoint if is_reachable(&endpoint) => Ok((NodeId(*id), endpoint)),
            _ => Err(StartError::Setting(format!(
                "the voter pool has the address {address}; use one that other nodes can reach"
            ))),
        });
        let members = members.collect::<Result<_, _>>()?;
        VoterPolicy::new(members, count, replace_after, zones, leader_zone).map_err(|error| {
            let zone = self.leader_zone.as_deref().unwrap_or_default();
            let subject = match error.setting {
                PolicySetting::Pool => "the voter pool".to_owned(),
                PolicySetting::Count => format!("the voter count {count}"),
                PolicySetting::Zones => "the list of zones".to_owned(),
                PolicySetting::LeaderZone => format!("the leader zone {zone:?}"),
            };
            StartError::Setting(format!("{subject} {}; {}", error.problem, error.next))
        })
    }
}
