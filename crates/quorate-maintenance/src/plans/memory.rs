//! What healing must remember across plans and leaders, as cluster-default broker configs. They are
//! outside `quorate.moves.*`, because 0.1.3 takes any key there for a part of a plan.

use std::collections::BTreeSet;

use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_wire::metadata::ConfigRecord;

use super::{Kind, State, StoredPlan, config_record};
use crate::flags::DRAINING;
use crate::replicas::is_replica_lost;

const DISPLACED: &str = "quorate.heal.displaced";
const RESUME: &str = "quorate.heal.resume";
const DECLINED: &str = "quorate.heal.declined";
const HEALED: &str = "quorate.heal.healed";
const MAX_DISPLACED: usize = 4;
/// Keeps a list within the length of a config.
const MAX_BROKERS: usize = 2000;

/// A drain that healing has interrupted.
#[derive(Clone, Debug)]
pub struct Drain {
    /// The brokers to empty.
    pub brokers: BTreeSet<i32>,
    /// The bytes per second for each receiving broker.
    pub rate: u64,
}

/// The configs `quorate.heal.*`. Parts that cannot be read count as absent.
#[derive(Debug)]
pub struct Memory {
    /// The kinds and ids of the latest plans that healing has cancelled, until another plan ends.
    pub displaced: Vec<(Kind, String)>,
    /// The drain to plan again.
    pub resume: Option<Drain>,
    /// The brokers whose healing an operator has stopped, until they work again.
    pub declined: BTreeSet<i32>,
    /// The dead brokers whose replicas healing has begun to rebuild, until they work again or an
    /// operator retires them. Once they are empty, nothing else tells them from retired brokers.
    pub healed: BTreeSet<i32>,
}

impl Memory {
    /// Reads the configs.
    pub fn read(metadata: &Metadata) -> Memory {
        let get = |key| metadata.config(BROKER_RESOURCE, "", key).unwrap_or_default();
        let ids = |text: &str| text.split(',').flat_map(str::parse).take(MAX_BROKERS).collect();
        let resume = match Vec::from_iter(get(RESUME).splitn(3, ':'))[..] {
            [brokers, rate, _] => rate
                .parse()
                .ok()
                .filter(|it| (1..=1 << 40).contains(it))
                .map(|rate| Drain { brokers: ids(brokers), rate }),
            _ => None,
        };
        let labels = get(DISPLACED).split_terminator(',').filter(|label| label.len() <= 65);
        let displaced = labels.filter_map(|label| label.split_once(':')).take(MAX_DISPLACED);
        Memory {
            displaced: displaced.map(|(kind, id)| (Kind::from_name(kind), id.to_owned())).collect(),
            resume,
            declined: ids(get(DECLINED)),
            healed: ids(get(HEALED)),
        }
    }

    /// Returns the records that store the changes.
    pub fn changes(&self, metadata: &Metadata) -> Vec<ConfigRecord> {
        let join = |ids: &BTreeSet<i32>| {
            Vec::from_iter(ids.iter().take(MAX_BROKERS).map(i32::to_string)).join(",")
        };
        // The last field tells releases up to 0.1.5 to resume the drain only with sizes.
        let resume = self
            .resume
            .as_ref()
            .map(|drain| format!("{}:{}:true", join(&drain.brokers), drain.rate));
        let labels = self.displaced.iter().map(|(kind, id)| format!("{}:{id}", kind.name()));
        let all = [
            (DISPLACED, Vec::from_iter(labels).join(",")),
            (RESUME, resume.unwrap_or_default()),
            (DECLINED, join(&self.declined)),
            (HEALED, join(&self.healed)),
        ];
        let changed = all.into_iter().filter(|(key, new)| {
            metadata.config(BROKER_RESOURCE, "", key).unwrap_or_default() != new
        });
        changed
            .map(|(key, new)| {
                config_record(BROKER_RESOURCE, "", key, Some(new).filter(|it| !it.is_empty()))
            })
            .collect()
    }

    /// Notes that healing cancels a plan. `rate` is present if that was running.
    pub fn displace(&mut self, metadata: &Metadata, plan: &StoredPlan, rate: Option<u64>) {
        self.displaced.retain(|(kind, _)| *kind != Kind::Heal);
        self.displaced.insert(0, label(plan));
        self.displaced.truncate(MAX_DISPLACED);
        match (&plan.kind, rate) {
            // A drain that an earlier healing has interrupted still resumes.
            (Kind::Heal, _) => {}
            (Kind::Drain, Some(rate)) => {
                self.resume = Some(Drain { brokers: drained(metadata, plan), rate });
            }
            _ => self.resume = None,
        }
    }

    /// Notes the end of a plan. What an operator has cancelled or replaced does not start again.
    pub fn on_removal(&mut self, metadata: &Metadata, plan: &StoredPlan) {
        if self.displaced.contains(&label(plan)) {
            return self.displaced.retain(|(kind, _)| *kind != Kind::Heal);
        }
        let is_cancelled = State::read(metadata) == State::Cancelled;
        self.displaced.retain(|_| plan.heals());
        self.resume.take_if(|_| is_cancelled || !plan.heals());
        for it in plan.moves.iter().filter(|_| is_cancelled && plan.repairs()) {
            let Some(partition) = metadata.partition(it.id) else { continue };
            let donors = it
                .donors()
                .filter(|id| partition.replicas().contains(id))
                .filter_map(|id| metadata.broker(id));
            self.declined.extend(
                donors
                    .filter(|it| it.is_fenced() || is_replica_lost(metadata, partition, it.id()))
                    .map(|it| it.id()),
            );
        }
    }
}

fn label(plan: &StoredPlan) -> (Kind, String) {
    (plan.kind.clone(), plan.id.clone())
}

/// Returns the brokers for which a drain was planned. Its moves also leave other draining brokers,
/// but never those alone.
fn drained(metadata: &Metadata, plan: &StoredPlan) -> BTreeSet<i32> {
    let is_emptied = |id: &i32| metadata.broker(*id).is_none() || DRAINING.is_set(metadata, *id);
    let groups = BTreeSet::from_iter(plan.moves.iter().map(|it| BTreeSet::from_iter(it.donors())));
    let mut groups = Vec::from_iter(
        groups.into_iter().map(|it| BTreeSet::from_iter(it.into_iter().filter(is_emptied))),
    );
    groups.sort_by_key(BTreeSet::len);
    groups
        .into_iter()
        .fold(BTreeSet::new(), |all, it| if all.is_disjoint(&it) { &all | &it } else { all })
}
