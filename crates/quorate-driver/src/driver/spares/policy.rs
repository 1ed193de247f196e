//! The settings of a voter pool.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{Endpoint, NodeId};

/// The leader checks the members one at a time, so their number needs a bound.
const MAX_MEMBERS: usize = 32;
const MAX_ZONE_BYTES: usize = 64;

/// The nodes that may vote, and how many of them should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterPolicy {
    pub(super) members: BTreeMap<NodeId, Endpoint>,
    pub(super) count: usize,
    pub(super) delay: Duration,
    zones: BTreeMap<NodeId, String>,
    pub(super) leader_zone: Option<String>,
}

/// The setting that a [`PolicyError`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicySetting {
    /// The members.
    Pool,
    /// The number of voters.
    Count,
    /// The members' zones.
    Zones,
    /// The preferred zone of the leader.
    LeaderZone,
}

/// An invalid setting of a [`VoterPolicy`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PolicyError {
    /// The setting.
    pub setting: PolicySetting,
    /// The rest of a sentence that begins with the setting's name.
    pub problem: String,
    /// The next step.
    pub next: &'static str,
}

impl VoterPolicy {
    /// Validates the settings. `zones` is empty, or has every member.
    ///
    /// # Errors
    /// The first invalid setting.
    pub fn new(
        pool: Vec<(NodeId, Endpoint)>,
        count: usize,
        delay: Duration,
        zones: Vec<(NodeId, String)>,
        leader_zone: Option<String>,
    ) -> Result<VoterPolicy, PolicyError> {
        use PolicySetting::{Count, LeaderZone, Pool, Zones};
        let refuse = |setting, problem, next| Err(PolicyError { setting, problem, next });
        let (members, zones) = (by_id(Pool, pool)?, by_id(Zones, zones)?);
        let (size, mut addresses) = (members.len(), BTreeSet::new());
        if size > MAX_MEMBERS {
            let problem = format!("has {size} nodes, but the limit is {MAX_MEMBERS}");
            return refuse(Pool, problem, "list fewer spares");
        }
        if let Some((id, _)) = members.iter().find(|(_, at)| !addresses.insert(*at)) {
            let problem = format!("gives node {id} the address of another node");
            return refuse(Pool, problem, "give each node its own address");
        }
        if count < 3 || count.is_multiple_of(2) {
            return refuse(Count, "is not an odd number of at least 3".into(), "use 3 or 5");
        }
        if count > size {
            let problem = format!("exceeds the size of the pool, which is {size}");
            return refuse(Count, problem, "list the voters as well as the spares in the pool");
        }
        if let Some(id) = zones.keys().find(|id| !members.contains_key(id)) {
            let problem = format!("names node {id}, which is not in the pool");
            return refuse(Zones, problem, "correct the id, or add the node to the pool");
        }
        if let Some(id) = members.keys().find(|id| !zones.is_empty() && !zones.contains_key(id)) {
            return refuse(Zones, format!("omits node {id}"), "give every node of the pool a zone");
        }
        if let Some((id, _)) = zones.iter().find(|(_, zone)| !is_zone_name(zone)) {
            let problem = format!("has an invalid zone name for node {id}");
            return refuse(Zones, problem, "use 1 to 64 letters, digits, '.', '_' or '-'");
        }
        if leader_zone.as_ref().is_some_and(|zone| zones.values().all(|it| it != zone)) {
            let problem = "is not the zone of any node in the pool".into();
            return refuse(LeaderZone, problem, "set the nodes' zones, and choose one of them");
        }
        Ok(VoterPolicy { members, count, delay, zones, leader_zone })
    }

    /// Returns the members and their addresses.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &Endpoint)> {
        self.members.iter().map(|(id, endpoint)| (*id, endpoint))
    }

    pub(super) fn zone(&self, id: NodeId) -> Option<&str> {
        self.zones.get(&id).map(String::as_str)
    }

    pub(super) fn is_in_leader_zone(&self, id: NodeId) -> bool {
        self.leader_zone.is_some() && self.zone(id) == self.leader_zone.as_deref()
    }

    /// Hashes the settings over which two leaders could undo each other's changes, with FNV-1a.
    /// The result is never 0, and must be the same in every release.
    pub(super) fn fingerprint(&self) -> i64 {
        let mut text = format!("{} {}", self.count, self.leader_zone.as_deref().unwrap_or(""));
        for id in self.members.keys() {
            text += &format!(" {}:{}", id.0, self.zone(*id).unwrap_or(""));
        }
        let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        text.bytes().fold(0xcbf2_9ce4_8422_2325, mix).max(1).cast_signed()
    }
}

fn by_id<T>(
    setting: PolicySetting,
    entries: Vec<(NodeId, T)>,
) -> Result<BTreeMap<NodeId, T>, PolicyError> {
    let mut map = BTreeMap::new();
    for (id, value) in entries {
        let problem = match map.insert(id, value) {
            Some(_) => format!("names node {id} twice"),
            None if !id.is_replica() => format!("has the negative node id {id}"),
            None => continue,
        };
        return Err(PolicyError { setting, problem, next: "correct the entry, or remove it" });
    }
    Ok(map)
}

fn is_zone_name(name: &str) -> bool {
    (1..=MAX_ZONE_BYTES).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}
