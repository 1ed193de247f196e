//! Voter sets and their history by offset (KIP-853).
//!
//! The latest voter set applies to every decision, committed or not. Truncation reverts it.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use crate::ids::{DirectoryId, Endpoints, ListenerName, NodeId, Offset, ReplicaKey};
use crate::message::{ControlRecord, KRaftVersion};
use crate::reassignment::Target;

/// A set of voters, with at most one entry for each node id.
///
/// A set that comes from a Voters record also has the record's reassignment [`Target`], if any.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct VoterSet(BTreeMap<NodeId, Voter>, Option<Box<Target>>);

/// An entry of a voter set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voter {
    /// The directory id. Static voters have none, and match any directory.
    pub directory: Option<DirectoryId>,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// The inclusive range of kraft.version levels that the voter supports.
    pub kraft_versions: (KRaftVersion, KRaftVersion),
}

impl VoterSet {
    /// Creates a voter set, or returns `None` if an id is repeated.
    pub fn new(voters: impl IntoIterator<Item = (NodeId, Voter)>) -> Option<VoterSet> {
        let mut set = BTreeMap::new();
        for (id, voter) in voters {
            if set.insert(id, voter).is_some() {
                return None;
            }
        }
        Some(VoterSet(set, None))
    }

    /// The reassignment target that was recorded with this set. A later leader may have cancelled
    /// it: [`Replica::target`](crate::Replica::target) returns the target in effect.
    pub fn target(&self) -> Option<&Target> {
        self.1.as_deref()
    }

    /// Replaces or removes the recorded reassignment target.
    #[must_use]
    pub fn with_target(mut self, target: Option<Target>) -> VoterSet {
        self.1 = target.map(Box::new);
        self
    }

    /// The number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The smallest number of voters that is more than half.
    pub fn majority(&self) -> usize {
        self.0.len() / 2 + 1
    }

    /// The voters by id.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Voter)> {
        self.0.iter().map(|(id, voter)| (*id, voter))
    }

    /// The voters' ids.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// Finds a voter by node id, ignoring the directory id.
    pub fn find(&self, id: NodeId) -> Option<&Voter> {
        self.0.get(&id)
    }

    /// Whether this replica is a voter: its id is in the set, and its directory too unless the set
    /// names none.
    pub fn contains(&self, replica: &ReplicaKey) -> bool {
        self.key(replica.id).is_some_and(|stored| replica.is_named_by(&stored))
    }

    /// The full key of the voter of this id.
    pub fn key(&self, id: NodeId) -> Option<ReplicaKey> {
        self.0.get(&id).map(|voter| ReplicaKey::new(id, voter.directory))
    }

    /// Whether this replica is the only voter.
    pub fn is_only(&self, replica: &ReplicaKey) -> bool {
        self.0.len() == 1 && self.contains(replica)
    }

    /// Returns a copy with an existing voter's entry replaced.
    pub fn with_updated(&self, id: NodeId, voter: Voter) -> VoterSet {
        let mut set = self.clone();
        if let Some(entry) = set.0.get_mut(&id) {
            *entry = voter;
        }
        set
    }

    /// Returns a copy with the voter added. The copy is unchanged if the id is already present.
    pub fn with(&self, id: NodeId, voter: Voter) -> VoterSet {
        let mut set = self.clone();
        set.0.entry(id).or_insert(voter);
        set
    }

    /// Returns a copy without this voter.
    pub fn without(&self, id: NodeId) -> VoterSet {
        let mut set = self.clone();
        set.0.remove(&id);
        set
    }

    /// Returns a voter's endpoint for this listener.
    pub fn endpoint(&self, id: NodeId, listener: &ListenerName) -> Option<&crate::ids::Endpoint> {
        self.0.get(&id).and_then(|voter| voter.endpoints.get(listener))
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (i, (id, voter)) in self.iter().enumerate() {
            let separator = if i == 0 { "" } else { ", " };
            write!(f, "{separator}{}", ReplicaKey::new(id, voter.directory))?;
        }
        f.write_str("]")
    }
}

/// The voter sets and kraft.version levels by offset. Static voters apply if no set is recorded.
///
/// A snapshot's records have the last offset that it covers, which is -1 for the bootstrap one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct VoterHistory {
    static_voters: VoterSet,
    voters: Vec<(Offset, VoterSet)>,
    kraft_versions: Vec<(Offset, KRaftVersion)>,
    /// The entry that the voter set should have for this replica.
    me: (NodeId, Voter),
    /// Whether the latest set has `me`. Cached to avoid comparing endpoints in every step.
    is_own_entry_current: bool,
}

/// The offset assigned to the records of the bootstrap (0-0) checkpoint.
pub(crate) const BOOTSTRAP_OFFSET: Offset = Offset(-1);

impl VoterHistory {
    pub(crate) fn new(static_voters: VoterSet, me: NodeId, voter: Voter) -> VoterHistory {
        let (voters, kraft_versions) = (Vec::new(), Vec::new());
        let me = (me, voter);
        VoterHistory { static_voters, voters, kraft_versions, me, is_own_entry_current: false }
    }

    pub(crate) fn is_own_entry_current(&self) -> bool {
        self.is_own_entry_current
    }

    fn check_own_entry(&mut self) {
        let (id, me) = &self.me;
        self.is_own_entry_current = self.voters().find(*id) == Some(me);
    }

    pub(crate) fn voters(&self) -> &VoterSet {
        self.voters.last().map_or(&self.static_voters, |(_, set)| set)
    }

    /// The offset of the record that the voter set comes from; absent for static voters. For a set
    /// from a snapshot, it is the snapshot's end minus one.
    pub(crate) fn voters_offset(&self) -> Option<Offset> {
        self.voters.last().map(|(offset, _)| *offset)
    }

    /// The voter set in effect for a log that ends at `end`.
    pub(crate) fn voters_at(&self, end: Offset) -> &VoterSet {
        let below = self.voters.iter().rfind(|(offset, _)| *offset < end);
        below.map_or(&self.static_voters, |(_, set)| set)
    }

    /// Whether this replica's removal is uncommitted, so a truncation could make it a voter again.
    pub(crate) fn may_need(&self, replica: &ReplicaKey, committed: Offset) -> bool {
        let Some((latest, set)) = self.voters.last() else { return false };
        *latest >= committed
            && set.find(replica.id).is_none()
            && (self.voters_at(committed).contains(replica)
                || self.recorded_in(committed, *latest).any(|(_, set)| set.contains(replica)))
    }

    /// The voter sets recorded at the offsets `from..to`.
    pub(crate) fn recorded_in(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = (Offset, &VoterSet)> {
        let first = self.voters.partition_point(|(offset, _)| *offset < from);
        let recorded = self.voters.iter().skip(first).take_while(move |(offset, _)| *offset < to);
        recorded.map(|(offset, set)| (*offset, set))
    }

    pub(crate) fn kraft_version(&self) -> KRaftVersion {
        self.kraft_versions.last().map_or(KRaftVersion(0), |(_, version)| *version)
    }

    pub(crate) fn kraft_version_offset(&self) -> Option<Offset> {
        self.kraft_versions.last().map(|(offset, _)| *offset)
    }

    /// Whether a Voters record overrides configured static voters.
    pub(crate) fn ignores_static_voters(&self) -> bool {
        !self.voters.is_empty() && !self.static_voters.is_empty()
    }

    pub(crate) fn add_voters(&mut self, offset: Offset, set: VoterSet) {
        self.voters.push((offset, set));
        self.check_own_entry();
    }

    pub(crate) fn add_kraft_version(&mut self, offset: Offset, version: KRaftVersion) {
        self.kraft_versions.push((offset, version));
    }

    /// The control records for a snapshot that ends at `end`. Empty at kraft.version 0.
    pub(crate) fn control_at(&self, end: Offset) -> Vec<ControlRecord> {
        fn at<T>(history: &[(Offset, T)], end: Offset) -> Option<&T> {
            let below = history.partition_point(|(offset, _)| *offset < end);
            history.get(below.checked_sub(1)?).map(|(_, found)| found)
        }
        let version = at(&self.kraft_versions, end).filter(|version| version.is_reconfigurable());
        let Some(version) = version else { return Vec::new() };
        let voters = at(&self.voters, end).map(|set| ControlRecord::Voters(set.clone()));
        core::iter::once(ControlRecord::KRaftVersion(*version)).chain(voters).collect()
    }

    /// Drops the history below a snapshot's end, except the entries in effect there (KIP-853).
    pub(crate) fn prune(&mut self, end: Offset) {
        fn prune<T>(history: &mut Vec<(Offset, T)>, end: Offset) {
            let contained = history.partition_point(|(offset, _)| *offset < end);
            history.drain(..contained.saturating_sub(1));
        }
        prune(&mut self.voters, end);
        prune(&mut self.kraft_versions, end);
    }

    /// Drops the whole history, before a snapshot from the leader is installed.
    pub(crate) fn clear(&mut self) {
        self.voters.clear();
        self.kraft_versions.clear();
        self.check_own_entry();
    }

    pub(crate) fn truncate(&mut self, to: Offset) {
        self.voters.retain(|(offset, _)| *offset < to);
        self.kraft_versions.retain(|(offset, _)| *offset < to);
        self.check_own_entry();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(id: i32) -> VoterSet {
        let version = KRaftVersion(1);
        VoterSet::new([(NodeId(id), voter(version))]).expect("one voter")
    }

    fn voter(version: KRaftVersion) -> Voter {
        Voter { directory: None, endpoints: Endpoints::new(), kraft_versions: (version, version) }
    }

    #[test]
    fn an_entry_is_current_with_its_levels_until_it_is_truncated() {
        let me = voter(KRaftVersion(1));
        let mut history = VoterHistory::new(set(9), NodeId(1), me);
        history.add_voters(Offset(3), set(1).with_updated(NodeId(1), voter(KRaftVersion(0))));
        assert!(!history.is_own_entry_current());
        history.add_voters(Offset(7), set(1));
        assert!(history.is_own_entry_current());
        history.truncate(Offset(7));
        assert!(!history.is_own_entry_current());
    }

    #[test]
    fn a_snapshot_has_what_counted_before_its_end() {
        let mut history = VoterHistory::new(set(9), NodeId(1), voter(KRaftVersion(1)));
        assert!(history.control_at(Offset(5)).is_empty(), "static voters stand in no log");
        history.add_kraft_version(Offset(4), KRaftVersion(1));
        history.add_voters(Offset(7), set(1));
        history.add_voters(Offset(20), set(2));
        let version = ControlRecord::KRaftVersion(KRaftVersion(1));
        let voters = |id| ControlRecord::Voters(set(id));
        assert!(history.control_at(Offset(4)).is_empty());
        assert_eq!(history.control_at(Offset(7)), core::slice::from_ref(&version));
        assert_eq!(history.control_at(Offset(20)), [version.clone(), voters(1)]);
        assert_eq!(history.control_at(Offset(21)), [version.clone(), voters(2)]);
        history.prune(Offset(20));
        assert_eq!(history.control_at(Offset(20)), [version.clone(), voters(1)]);
        history.truncate(Offset(20));
        assert_eq!(history.control_at(Offset(99)), [version, voters(1)]);
    }
}
