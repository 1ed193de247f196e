//! How many failures a set of voters tolerates, before a change and after it.

use std::collections::BTreeMap;
use std::io::Write;

use quorate_wire::message::{DescribeQuorumResponsePartition, ReplicaState};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::say;

/// A replica that has not fetched for so long counts as dead. Live ones ask twice a second; Kafka's leader resigns after three
/// seconds without a majority.
const LATE_MS: i64 = 3000;

/// Voters by id, and whether each lives.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(super) struct Voters(BTreeMap<i32, bool>);

impl Voters {
    /// The voters that the leader uses.
    pub(super) fn of(partition: &DescribeQuorumResponsePartition) -> Voters {
        let voters = partition.current_voters.iter();
        Voters(voters.map(|voter| (voter.replica_id, is_live(partition, voter))).collect())
    }

    /// With one more voter.
    pub(super) fn with(&self, id: i32, is_live: bool) -> Voters {
        let mut voters = self.clone();
        voters.0.insert(id, is_live);
        voters
    }

    /// Without a voter.
    pub(super) fn without(&self, id: i32) -> Voters {
        let mut voters = self.clone();
        voters.0.remove(&id);
        voters
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = i32> {
        self.0.keys().copied()
    }

    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    pub(super) fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    pub(super) fn live(&self) -> usize {
        self.0.values().filter(|is_live| **is_live).count()
    }

    /// How many more voters may fail before nothing is committed any more; none if that is so already.
    pub(super) fn tolerated(&self) -> Option<usize> {
        self.live().checked_sub(self.majority())
    }

    /// As text: `1, 2, 3`.
    pub(super) fn list(&self) -> String {
        list(self.ids())
    }

    pub(super) fn json(&self) -> Value {
        let live = self.0.iter().filter(|(_, is_live)| **is_live).map(|(id, _)| *id);
        json!({
            "voters": self.ids().collect::<Vec<_>>(),
            "liveVoters": live.collect::<Vec<_>>(),
            "majority": self.majority(),
            "toleratedFailures": self.tolerated().unwrap_or(0),
        })
    }
}

/// Whether a replica has fetched of late, by the leader's clock: its own line is as old as the answer.
pub(super) fn is_live(partition: &DescribeQuorumResponsePartition, replica: &ReplicaState) -> bool {
    replica.last_fetch_timestamp >= 0 && silence(partition, replica) <= LATE_MS
}

/// For how many milliseconds it has not fetched.
pub(super) fn silence(partition: &DescribeQuorumResponsePartition, replica: &ReplicaState) -> i64 {
    let all = partition.current_voters.iter().chain(&partition.observers);
    let now = all.map(|replica| replica.last_fetch_timestamp).max().unwrap_or(-1);
    now.saturating_sub(replica.last_fetch_timestamp)
}

pub(super) fn list(ids: impl IntoIterator<Item = i32>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}

/// A line for each set, under a header.
pub(super) fn table(rows: &[(String, Voters)], out: &mut dyn Write) -> Result<(), Failure> {
    let first = rows.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let lists: Vec<String> = rows.iter().map(|(_, voters)| voters.list()).collect();
    let second = lists.iter().map(String::len).max().unwrap_or(0).max("voters".len());
    say(out, &format!("{:first$}  {:second$}  size  live  failures tolerated", "", "voters"))?;
    for ((label, voters), list) in rows.iter().zip(lists) {
        let tolerated = match voters.tolerated() {
            Some(tolerated) => tolerated.to_string(),
            None => format!("none: {} have to live", voters.majority()),
        };
        let (size, live) = (voters.size(), voters.live());
        say(out, &format!("{label:first$}  {list:second$}  {size:<4}  {live:<4}  {tolerated}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(replica_id: i32, last_fetch_timestamp: i64) -> ReplicaState {
        ReplicaState { replica_id, last_fetch_timestamp, ..Default::default() }
    }

    #[test]
    fn the_leaders_clock_tells_who_lives() {
        let partition = DescribeQuorumResponsePartition {
            current_voters: vec![replica(1, 9000), replica(2, 6000), replica(3, 5999)],
            observers: vec![replica(4, -1)],
            ..Default::default()
        };
        let voters = Voters::of(&partition);
        assert_eq!((voters.size(), voters.live(), voters.tolerated()), (3, 2, Some(0)));
        assert!(!is_live(&partition, &partition.observers[0]), "it has never fetched");
        assert_eq!(voters.without(2).tolerated(), None, "one of two");
        assert_eq!(voters.without(3).tolerated(), Some(0));
        assert_eq!(voters.with(4, true).tolerated(), Some(0), "three of four");
    }

    #[test]
    fn the_table_is_aligned() {
        let voters = Voters::default().with(1, true).with(2, true).with(10, true);
        let rows = [
            ("now".to_owned(), voters.clone()),
            ("after".to_owned(), voters.with(2, false).without(1)),
        ];
        let mut out = Vec::new();
        table(&rows, &mut out).expect("memory takes it");
        assert_eq!(
            String::from_utf8(out).expect("text"),
            "       voters    size  live  failures tolerated
now    1, 2, 10  3     3     1
after  2, 10     2     1     none: 2 have to live
"
        );
    }
}
