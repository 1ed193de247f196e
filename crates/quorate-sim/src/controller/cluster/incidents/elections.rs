//! The judge of elections. No action of the controller moves a leadership to a broker that the
//! verdict blames at that moment, while another candidate exists.
//!
//! `doctor` runs only every few seconds. So "at that moment" means in the rounds before and after
//! the election, under one active controller.

use super::doctor::Diagnosis;
use super::{ELECTIONS, Run};
use crate::checkers::ensure;
use crate::clock::{MS, Micros};
use crate::controller::cluster::Cluster;
use crate::controller::model::{NO_LEADER, Partition, PartitionKey};

/// Elections use a ranking of the brokers that can be 250 ms old, and their records take time to
/// commit.
const RANKING_AGE: Micros = 500 * MS;

/// An election of a broker that the verdict has blamed before.
pub(super) struct Suspicion {
    at: Micros,
    /// The start of that round of `doctor`.
    blamed_since: Micros,
    partition: String,
    elected: i32,
    /// The other members of the ISR that worked in that round.
    others: Vec<i32>,
}

/// The state of this judge.
#[derive(Default)]
pub(super) struct Elections {
    suspicions: Vec<Suspicion>,
    /// The round before the latest one.
    earlier: Option<Diagnosis>,
    latest: Option<Diagnosis>,
}

impl Cluster {
    pub(super) fn note_election(
        &mut self,
        run: &mut Run,
        key: PartitionKey,
        old: &Partition,
        new: &Partition,
    ) {
        let elected = new.leader;
        if [old.leader, NO_LEADER].contains(&elected) {
            return;
        }
        let Elections { suspicions, earlier, latest } = &mut run.elections;
        let Some(latest) = latest.as_ref() else { return };
        let is_recent = self.now < latest.at + RANKING_AGE;
        let Some(first) = (if is_recent { earlier.as_ref() } else { Some(latest) }) else { return };
        let model = self.timeline.latest();
        let works = |id: &i32| {
            model.is_active(*id) && first.working.contains(id) && latest.working.contains(id)
        };
        if first.blames(elected) && latest.blames(elected) {
            suspicions.push(Suspicion {
                at: self.now,
                blamed_since: first.began,
                partition: model.partition_name(key),
                elected,
                others: new.isr.iter().copied().filter(|id| *id != elected && works(id)).collect(),
            });
        }
    }

    pub(super) fn judge_elections(&mut self, run: &mut Run, diagnosis: &Diagnosis) {
        let elections = &mut run.elections;
        for suspicion in elections.suspicions.extract_if(.., |own| own.at < diagnosis.began) {
            let Suspicion { blamed_since, partition, elected, others, .. } = suspicion;
            let is_blamed = diagnosis.blames(elected) && run.truth.leader_since <= blamed_since;
            if let Some(other) = others.iter().find(|id| diagnosis.working.contains(id)) {
                let what = || {
                    format!(
                        "{partition} goes to the blamed broker {elected}, not to broker {other}"
                    )
                };
                self.verify(ELECTIONS, ensure(!is_blamed, what));
            }
        }
        elections.earlier = elections.latest.replace(diagnosis.clone());
    }
}
