//! Chooses the copy from which an offline partition comes back.

use quorate_core::wording::join_ids;
use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId};
use serde::Serialize;

use crate::flags::is_demoted;
use crate::plans::{Name, Reading};
use crate::replicas::is_replica_lost;

/// The end of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The leader epoch of its last record, if the broker still has that record.
    pub epoch: Option<i32>,
    /// The offset after its last record.
    pub offset: i64,
}

/// An offline partition and its copies.
#[derive(Debug, Serialize)]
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
pub struct Replica {
    /// The broker id.
    pub broker: i32,
    /// The leader epoch of its last record, if the broker still has that record.
    pub epoch: Option<i32>,
    /// Its end offset.
    pub log_end: Option<i64>,
    /// The reason why its end is not known.
    pub error: Option<String>,
    /// Whether that may pass, so that the copy cannot be given up.
    pub is_temporary: bool,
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
        Standing {
            broker_epoch: broker.map(|it| it.epoch()),
            can_lead: broker.is_some_and(|it| it.is_active())
                && !is_replica_lost(metadata, partition, id),
            is_demoted: is_demoted(metadata, id),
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

impl Replica {
    fn new(
        metadata: &Metadata,
        partition: Partition<'_>,
        broker: i32,
        reading: Reading<LogEnd>,
    ) -> Replica {
        let mut copy = Replica {
            broker,
            was_in_sync: candidates(partition).iter().any(|ids| ids.contains(&broker)),
            standing: Standing::of(metadata, partition, broker),
            ..Replica::default()
        };
        match reading {
            Reading::Known(end) => {
                copy.epoch = end.epoch;
                copy.log_end = Some(end.offset);
            }
            Reading::Unavailable(reason) => {
                copy.error = Some(reason);
                // The log may already say that its directory has failed.
                copy.is_temporary = !is_replica_lost(metadata, partition, broker);
            }
            Reading::Unreadable(reason) => copy.error = Some(reason),
        }
        copy
    }
}

impl Election {
    /// `read` returns the end of a broker's copy. The operator has given up the unreadable copies of
    /// `given_up`, and chooses `from` where no copy is clearly the best.
    pub fn new(
        metadata: &Metadata,
        partition: Partition<'_>,
        read: impl Fn(i32) -> Reading<LogEnd>,
        (given_up, from): (&[i32], Option<i32>),
    ) -> Election {
        let copy = |broker: &i32| Replica::new(metadata, partition, *broker, read(*broker));
        let copies = Vec::from_iter(partition.replicas().iter().map(copy));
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

/// Returns the copy that loses the fewest acknowledged messages, among at least one that was read.
fn best_copy<'a>(read: &[&'a Replica], from: Option<i32>) -> Result<&'a Replica, String> {
    // Among equal copies, this takes the first that the controller would elect.
    let preference = |copy: &Replica| (copy.standing.can_lead, !copy.standing.is_demoted);
    let all = || read.iter().rev().copied();
    let latest = all().max_by_key(|copy| (copy.epoch, copy.log_end, preference(copy)));
    let longest = all().max_by_key(|copy| (copy.log_end, copy.epoch, preference(copy)));
    let (latest, longest) = latest.zip(longest).expect("a copy was read");
    // An epoch that is not known may be the latest, so only its log end speaks against such a copy.
    let is_undated = |copy: &Replica| copy.epoch.is_none();
    let is_best = |copy: &&Replica| {
        copy.log_end == longest.log_end && (is_undated(copy) || copy.epoch == latest.epoch)
    };
    if let Some(best) = all().filter(is_best).max_by_key(|copy| (preference(copy), copy.epoch)) {
        return Ok(best);
    }
    // A copy that is neither later nor longer than another has nothing in its favour.
    let is_choice = |copy: &Replica| {
        let is_equal =
            copy.log_end == latest.log_end && (is_undated(copy) || copy.epoch == latest.epoch);
        is_equal || copy.log_end > latest.log_end
    };
    if let Some(chosen) = all().find(|copy| Some(copy.broker) == from && is_choice(copy)) {
        return Ok(chosen);
    }
    Err(match all().find(|copy| is_undated(copy) && copy.log_end > latest.log_end) {
        Some(undated) => format!(
            "the copies have diverged, and the epoch of broker {} is not known; choose one with --from",
            undated.broker
        ),
        None => format!(
            "broker {} has the longer log, but broker {} has the later epoch, and so probably the \
             acknowledged messages; choose one with --from",
            longest.broker, latest.broker
        ),
    })
}

fn choose(copies: &[Replica], given_up: &[i32], from: Option<i32>) -> Result<i32, String> {
    if let Some(copy) = copies.iter().find(|copy| copy.is_temporary) {
        return Err(format!(
            "broker {} runs, and its copy may be the best, but was not read; remove the cause below, \
             and repeat the command",
            copy.broker
        ));
    }
    let (read, unread): (Vec<_>, Vec<_>) = copies.iter().partition(|copy| copy.error.is_none());
    if read.is_empty() {
        return Err("no copy can be read; start its brokers".to_owned());
    }
    if unread.iter().any(|copy| !given_up.contains(&copy.broker)) {
        return Err(format!(
            "a copy that cannot be read may have more messages; bring it back, or pass --give-up {}",
            join_ids(unread.iter().map(|copy| copy.broker)).replace(' ', "")
        ));
    }
    let best = best_copy(&read, from)?;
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
    fn a_temporary_error_never_justifies_giving_up_a_copy() {
        let mut all = copies(&[(0, 100), (0, -1), (0, -1)]);
        all[1].is_temporary = true;
        for given_up in [&[][..], &[3], &[2, 3]] {
            assert!(!choose(&all, given_up, Some(1)).unwrap_err().contains("--give-up"));
        }
    }

    #[test]
    fn a_copy_without_a_known_epoch_is_compared_by_its_log_end() {
        const UNKNOWN: i32 = 99;
        for (ends, from, expected) in [
            (&[(5, 100), (UNKNOWN, 200)][..], None, Some(2)),
            (&[(5, 200), (UNKNOWN, 100)], None, Some(1)),
            (&[(UNKNOWN, 200), (5, 200)], None, Some(2)),
            (&[(UNKNOWN, 100), (UNKNOWN, 200)], Some(1), Some(2)),
            (&[(0, 400), (1, 200), (UNKNOWN, 300)], None, None),
            (&[(0, 400), (1, 200), (UNKNOWN, 300)], Some(3), Some(3)),
            (&[(0, 400), (1, 200), (UNKNOWN, 100)], Some(3), None),
        ] {
            let mut all = copies(ends);
            for copy in &mut all {
                copy.epoch.take_if(|epoch| *epoch == UNKNOWN);
            }
            assert_eq!(choose(&all, &[], from).ok(), expected, "{ends:?}");
        }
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
