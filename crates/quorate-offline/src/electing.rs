//! Chooses the copy from which an offline partition comes back.

use quorate_admin::join_ids;
use quorate_admin::log_ends::Name;
use quorate_metadata::{BROKER_RESOURCE, Metadata, NO_LEADER, Partition, PartitionId};
use quorate_server::is_replica_lost;
use quorate_wire::message::DEMOTED_CONFIG;
use serde::Serialize;

/// An offline partition and its copies.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Election {
    /// The partition's id.
    #[serde(skip)]
    pub id: PartitionId,
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The copies, in the order of the replicas.
    pub copies: Vec<Replica>,
    /// The broker that should lead.
    pub chosen: Option<i32>,
    /// The reason why it cannot be elected, with the next step.
    pub problem: Option<String>,
    /// Whether it has become the leader.
    pub elected: bool,
    #[serde(skip)]
    leader_epoch: i32,
}

/// One copy of a partition.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Replica {
    /// The broker id.
    pub broker: i32,
    /// The leader epoch of its last record.
    pub epoch: Option<i32>,
    /// Its end offset.
    pub log_end: Option<i64>,
    /// The reason why these are not known.
    pub error: Option<String>,
    /// Whether it is in the ISR or the ELR, or is the last known leader.
    pub was_in_sync: bool,
    #[serde(skip)]
    standing: Standing,
}

/// The inputs of the controller's choice among the replicas.
#[derive(Debug, Default, PartialEq)]
struct Standing {
    broker_epoch: Option<i64>,
    can_lead: bool,
    is_demoted: bool,
    /// The controller prefers it to any other replica.
    has_claim: bool,
}

impl Standing {
    fn of(metadata: &Metadata, partition: Partition<'_>, id: i32) -> Standing {
        let (broker, lists) = (metadata.broker(id), candidates(partition));
        let demoted = metadata.config(BROKER_RESOURCE, &id.to_string(), DEMOTED_CONFIG);
        Standing {
            broker_epoch: broker.map(|it| it.epoch()),
            can_lead: broker.is_some_and(|it| it.is_active())
                && !is_replica_lost(metadata, partition, id),
            is_demoted: demoted.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")),
            has_claim: lists.iter().find(|it| !it.is_empty()).is_some_and(|it| it.contains(&id)),
        }
    }
}

fn candidates(partition: Partition<'_>) -> [&[i32]; 3] {
    [partition.isr(), partition.elr(), partition.last_known_elr()]
}

/// Returns a partition's topic name and index.
pub fn name(metadata: &Metadata, id: PartitionId) -> Name {
    (metadata.topic(id.topic).map_or("", |it| it.name()).to_owned(), id.index)
}

impl Election {
    /// `read` returns the epoch and the log end of a broker's copy. The operator has given up the
    /// copies of `given_up` that cannot be read, and chooses `from` where no copy is clearly the best.
    pub fn new(
        metadata: &Metadata,
        partition: Partition<'_>,
        read: impl Fn(i32) -> Result<(i32, i64), String>,
        (given_up, from): (&[i32], Option<i32>),
    ) -> Election {
        let copies = Vec::from_iter(partition.replicas().iter().map(|&broker| {
            let (end, standing) = (read(broker), Standing::of(metadata, partition, broker));
            let (epoch, log_end) = end.clone().ok().unzip();
            let was_in_sync = candidates(partition).iter().any(|it| it.contains(&broker));
            Replica { broker, epoch, log_end, error: end.err(), was_in_sync, standing }
        }));
        let choice = match partition.is_reassigning() {
            true => Err("it is being reassigned; cancel that first".to_owned()),
            false => choose(&copies, given_up, from),
        };
        let (id, leader_epoch) = (partition.id(), partition.leader_epoch());
        let ((topic, partition), chosen, problem) =
            (name(metadata, id), choice.clone().ok(), choice.err());
        Election { id, topic, partition, copies, chosen, problem, elected: false, leader_epoch }
    }

    /// The replicas as they were found.
    pub fn original_order(&self) -> Vec<i32> {
        self.copies.iter().map(|it| it.broker).collect()
    }

    /// The replicas with the chosen one before all others that an unclean election could take.
    pub fn election_order(&self) -> Vec<i32> {
        let mut replicas = self.original_order();
        if self.copies.iter().all(|it| it.standing.broker_epoch.is_some()) {
            replicas.sort_by_key(|id| Some(*id) != self.chosen);
        }
        replicas
    }

    /// Whether the partition has these replicas, and the choice still holds.
    pub fn is_unchanged(&self, metadata: &Metadata, replicas: &[i32]) -> bool {
        metadata.partition(self.id).is_some_and(|now| {
            (now.leader(), now.leader_epoch(), now.replicas())
                == (NO_LEADER, self.leader_epoch, replicas)
                && !now.is_reassigning()
                && self
                    .copies
                    .iter()
                    .all(|it| it.standing == Standing::of(metadata, now, it.broker))
        })
    }
}

fn first_available(copies: &[Replica]) -> Option<i32> {
    copies.iter().find(|it| it.standing.can_lead).map(|it| it.broker)
}

fn choose(copies: &[Replica], given_up: &[i32], from: Option<i32>) -> Result<i32, String> {
    let (read, unread): (Vec<_>, Vec<_>) = copies.iter().partition(|it| it.error.is_none());
    let rank =
        |it: &&&Replica| (it.epoch, it.log_end, it.standing.can_lead, !it.standing.is_demoted);
    let mut best =
        read.iter().rev().max_by_key(rank).ok_or("no copy can be read; start its brokers")?;
    if unread.iter().any(|it| !given_up.contains(&it.broker)) {
        return Err(format!(
            "a copy that cannot be read may have more messages; bring it back, or pass --give-up {}",
            join_ids(unread.iter().map(|it| it.broker)).replace(' ', "")
        ));
    }
    if let Some(longer) = read.iter().find(|it| it.log_end > best.log_end) {
        // A copy that is neither later nor longer than another has nothing in its favour.
        let is_choice = |it: &&&Replica| {
            Some(it.broker) == from
                && (it.log_end > best.log_end
                    || (it.epoch, it.log_end) == (best.epoch, best.log_end))
        };
        best = read.iter().find(is_choice).ok_or_else(|| {
            format!(
                "broker {} has the longer log, but broker {} has the later epoch, and so probably \
                 the acknowledged messages; choose one with --from",
                longer.broker, best.broker
            )
        })?;
    }
    let (id, mut others) = (best.broker, copies.iter().filter(|it| it.standing.can_lead));
    if !best.standing.can_lead {
        return Err(format!(
            "broker {id} has the best copy, but cannot lead yet; repeat the command"
        ));
    } else if let Some(other) = others.clone().find(|it| it.standing.has_claim && it.broker != id) {
        return Err(format!(
            "the controller elects broker {} by itself; wait for that",
            other.broker
        ));
    } else if best.standing.is_demoted && others.any(|it| !it.standing.is_demoted) {
        return Err(format!("broker {id} has the best copy, but is demoted; promote it first"));
    }
    // A reassignment cannot name an unregistered broker.
    let gone = copies.iter().find(|it| it.standing.broker_epoch.is_none());
    match gone.zip(first_available(copies).filter(|first| *first != id)) {
        Some((gone, first)) => Err(format!(
            "broker {id} has the best copy, but cannot be put first while broker {} is not \
             registered; stop broker {first}, and repeat the command with it in --give-up",
            gone.broker
        )),
        None => Ok(id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers 1 and up have these copies. A negative log end cannot be read.
    fn copies(ends: &[(i32, i64)]) -> Vec<Replica> {
        let all = (1..).zip(ends).map(|(broker, &(epoch, end))| Replica {
            broker,
            epoch: Some(epoch),
            log_end: Some(end),
            error: (end < 0).then(String::new),
            standing: Standing { broker_epoch: Some(0), can_lead: end >= 0, ..Default::default() },
            ..Default::default()
        });
        all.collect()
    }

    #[test]
    fn only_a_clear_or_an_explicit_choice_is_made() {
        let absent = copies(&[(0, -1), (0, 100), (0, 200), (0, 200)]);
        assert!(choose(&absent, &[2], None).unwrap_err().ends_with("--give-up 1"));
        assert_eq!(choose(&absent, &[1, 3], Some(2)), Ok(3));
        let forked = copies(&[(0, 400), (1, 200), (0, 50)]);
        let chosen = [None, Some(1), Some(2), Some(3)].map(|from| choose(&forked, &[], from).ok());
        assert_eq!(chosen, [None, Some(1), Some(2), None]);
        assert!(choose(&copies(&[(0, -1)]), &[1], None).is_err());
    }

    #[test]
    fn a_choice_that_the_controller_would_not_follow_is_refused() {
        let refusal = |change: fn(&mut [Replica])| {
            let mut all = copies(&[(0, 100), (0, 200)]);
            change(&mut all);
            choose(&all, &[], None).unwrap_err()
        };
        assert!(refusal(|it| it[1].standing.is_demoted = true).contains("promote"));
        assert!(refusal(|it| it[1].standing.can_lead = false).contains("cannot lead"));
        assert!(refusal(|it| it[0].standing.has_claim = true).contains("elects broker 1"));
    }
}
