//! What is worth knowing of the voters before one more fails: a change under way, who is gone for good, who stays out.

use std::io::Write;

use quorate_admin::{QuorumDescription, Survey};
use quorate_core::wording::join_ids;
use quorate_wire::Uuid;
use quorate_wire::message::{DescribeReplicaResponse, DescribedPool, DescribedVoter};
use serde::Serialize;

use super::report::as_text;
use crate::failure::Failure;
use crate::say;

/// Of what only Quorate's own API tells there is nothing where a Java node leads.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Membership {
    /// How many more voters may fail before nothing is committed.
    pub(super) tolerated_failures: usize,
    pub(super) live_voters: usize,
    pub(super) majority: usize,
    /// The voters before a change that is not committed yet; null where there is none.
    pub(super) committed_voters: Option<Vec<i32>>,
    /// The voters with this change.
    pub(super) pending_voters: Option<Vec<i32>>,
    /// Voters that do not fetch, and may never again.
    pub(super) missing_voters: Vec<Missing>,
    /// Nodes that were removed, and do not join again by themselves.
    pub(super) removed_observers: Vec<Removed>,
    pub(super) reassignment: Option<Reassignment>,
    #[serde(serialize_with = "pool_as_json")]
    pub(super) pool: Option<DescribedPool>,
}

fn pool_as_json<S: serde::Serializer>(
    pool: &Option<DescribedPool>,
    to: S,
) -> Result<S::Ok, S::Error> {
    pool.as_ref().map(quorate_server::pool_as_json).serialize(to)
}

fn is_in(pool: Option<&DescribedPool>, id: i32) -> bool {
    pool.is_some_and(|pool| pool.members.iter().any(|member| member.node_id == id))
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Missing {
    pub(super) voter_id: i32,
    #[serde(serialize_with = "as_text")]
    pub(super) directory_id: Uuid,
    /// It has not fetched since this leader leads.
    pub(super) never_seen: bool,
    /// The directory with which a node of this id observes.
    pub(super) observes_as: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Removed {
    pub(super) node_id: i32,
    pub(super) removed_at: i64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Reassignment {
    pub(super) target_voters: Vec<i32>,
    pub(super) waits_for: Option<String>,
}

impl Membership {
    pub(super) fn new(survey: &Survey, account: &QuorumDescription) -> Membership {
        let partition = &account.partition;
        let voters = account.voters();
        let mut views = survey.views().map(|(_, view)| view);
        let leader: Option<&DescribeReplicaResponse> =
            views.find(|view| view.node_id == partition.leader_id);
        let ids =
            |voters: &Vec<DescribedVoter>| voters.iter().map(|voter| voter.voter_id).collect();
        let committed: Option<Vec<i32>> =
            leader.and_then(|leader| leader.committed_voters.as_ref()).map(ids);
        let missing = partition.current_voters.iter().filter(|voter| !account.is_live(voter));
        let missing = missing.map(|voter| {
            let other = account.live_observers(voter.replica_id).next();
            Missing {
                voter_id: voter.replica_id,
                directory_id: voter.replica_directory_id,
                never_seen: voter.last_fetch_timestamp < 0,
                observes_as: other.map(|other| other.replica_directory_id.to_string()),
            }
        });
        let removed = survey.views().filter(|(_, view)| !view.is_voter && view.removed_at >= 0);
        let pool = survey.voter_pool(partition.leader_id);
        let removed = removed.filter(|(_, view)| !is_in(pool.as_ref(), view.node_id));
        let removed =
            removed.map(|(_, view)| Removed { node_id: view.node_id, removed_at: view.removed_at });
        let changes = leader.and_then(|leader| leader.changes.as_ref());
        let reassignment = changes.and_then(|changes| {
            let target_voters = changes.target_voters.clone()?;
            Some(Reassignment { target_voters, waits_for: changes.waits_for.clone() })
        });
        Membership {
            tolerated_failures: voters.tolerated().unwrap_or(0),
            live_voters: voters.live(),
            majority: voters.majority(),
            pending_voters: committed.is_some().then(|| voters.ids().collect()),
            committed_voters: committed,
            missing_voters: missing.collect(),
            removed_observers: removed.collect(),
            reassignment,
            pool,
        }
    }

    /// A line that is always there, and others where there is something to tell, labels as wide as Kafka's.
    pub(super) fn print(&self, size: usize, out: &mut dyn Write) -> Result<(), Failure> {
        let mut line = |label: &str, value: String| say(out, &format!("{label:<24}{value}"));
        let (tolerated, live, majority) =
            (self.tolerated_failures, self.live_voters, self.majority);
        line(
            "FailuresTolerated:",
            match live == size {
                _ if tolerated < live.saturating_sub(majority) => {
                    format!("{tolerated}: controller.quorum.voters differs between the voters")
                }
                true => tolerated.to_string(),
                false => format!(
                    "{tolerated}: {live} of {size} voters are healthy, {majority} are needed"
                ),
            },
        )?;
        if let (Some(committed), Some(pending)) = (&self.committed_voters, &self.pending_voters) {
            let (committed, pending) =
                (join_ids(committed.iter().copied()), join_ids(pending.iter().copied()));
            line("PendingVoters:", format!("{pending}, replacing {committed} once committed"))?;
        }
        for missing in &self.missing_voters {
            let (id, directory) = (missing.voter_id, missing.directory_id);
            let since = if missing.never_seen { " from this leader" } else { " recently" };
            let cure = match &missing.observes_as {
                Some(other) if is_in(self.pool.as_ref(), id) => {
                    format!("; node {id} runs with directory {other}")
                }
                Some(other) => format!(
                    "; node {id} runs with directory {other}, which is not a voter: if the old disk is gone, run `quorate quorum remove {id}`, then `add {id}`"
                ),
                None => String::new(),
            };
            line(
                "MissingVoter:",
                format!("{id} with directory {directory} has not fetched{since}{cure}"),
            )?;
        }
        for Removed { node_id: id, removed_at } in &self.removed_observers {
            let text = format!(
                "{id}, removed at offset {removed_at}, is an observer until `quorate quorum add {id}`"
            );
            line("RemovedObserver:", text)?;
        }
        if let Some(Reassignment { target_voters, waits_for }) = &self.reassignment {
            let waits = waits_for.as_ref().map(|waits| format!("; waiting: {waits}"));
            let target = join_ids(target_voters.iter().copied());
            line("Reassignment:", format!("to {target}{}", waits.unwrap_or_default()))?;
        }
        if let Some(pool) = &self.pool {
            let ids = join_ids(pool.members.iter().map(|member| member.node_id));
            let (count, ms) = (pool.count, pool.replace_after_ms);
            line("VoterPool:", format!("{count} voters among {ids}, replaced after {ms} ms"))?;
            for spare in pool.members.iter().filter(|member| !member.is_voter) {
                let zone = spare.zone.as_ref().map(|zone| format!(" in zone {zone}"));
                let state = spare.problem.as_deref().unwrap_or("is fit");
                line("Spare:", format!("{}{} {state}", spare.node_id, zone.unwrap_or_default()))?;
            }
            line("NextStep:", pool.next_step.as_deref().unwrap_or("none").to_owned())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Endpoint;
    use quorate_wire::message::{DescribeQuorumResponsePartition, DescribedChanges, ReplicaState};

    use super::*;

    fn replica(replica_id: i32, directory: u8, last_fetch_timestamp: i64) -> ReplicaState {
        let replica_directory_id = Uuid([directory; 16]);
        ReplicaState {
            replica_id,
            replica_directory_id,
            last_fetch_timestamp,
            ..Default::default()
        }
    }

    fn text(survey: &Survey, account: &QuorumDescription) -> String {
        let mut out = Vec::new();
        let membership = Membership::new(survey, account);
        let size = account.partition.current_voters.len();
        membership.print(size, &mut out).expect("memory takes it");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn a_voter_whose_disk_was_replaced_is_named_before_another_one_fails() {
        let endpoint = Endpoint::new("c", 9093);
        let partition = DescribeQuorumResponsePartition {
            leader_id: 1,
            current_voters: vec![replica(1, 1, 9000), replica(2, 2, 8900), replica(3, 3, -1)],
            observers: vec![replica(3, 9, 8900), replica(4, 4, 10)],
            ..Default::default()
        };
        let mut account = QuorumDescription::new(endpoint.clone(), partition, Vec::new());
        assert_eq!(
            text(&Survey::default(), &account),
            "\
FailuresTolerated:      0: 2 of 3 voters are healthy, 2 are needed
MissingVoter:           3 with directory AwMDAwMDAwMDAwMDAwMDAw has not fetched from this leader; node 3 runs with \
directory CQkJCQkJCQkJCQkJCQkJCQ, which is not a voter: if the old disk is gone, run `quorate quorum remove 3`, then `add 3`
"
        );

        account.partition.current_voters.remove(2);
        let voter = |voter_id| DescribedVoter { voter_id, ..Default::default() };
        let changes = DescribedChanges {
            target_voters: Some(vec![4, 5]),
            waits_for: Some("node 5 does not fetch".to_owned()),
            ..Default::default()
        };
        let leader = DescribeReplicaResponse {
            node_id: 1,
            is_voter: true,
            committed_voters: Some(vec![voter(1)]),
            changes: Some(changes),
            ..Default::default()
        };
        let removed = DescribeReplicaResponse { node_id: 3, removed_at: 7, ..Default::default() };
        let mut survey = Survey::default();
        survey.add_reachable(endpoint.clone(), Some(leader));
        survey.add_reachable(endpoint, Some(removed));
        assert_eq!(
            text(&survey, &account),
            "\
FailuresTolerated:      0
PendingVoters:          1, 2, replacing 1 once committed
RemovedObserver:        3, removed at offset 7, is an observer until `quorate quorum add 3`
Reassignment:           to 4, 5; waiting: node 5 does not fetch
"
        );
    }
}
