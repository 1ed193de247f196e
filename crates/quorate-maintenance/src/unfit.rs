//! The brokers' conditions, as the active controller reports them to commands.

use std::collections::BTreeMap;

use quorate_metadata::Metadata;
use quorate_wire::message::DescribeBrokersResponse;

use crate::condition::{Condition, Permission};

/// The warning for a leader that reports no conditions.
const NOT_REPORTED: &str = "the leader is a Java controller or an older release, so it was not \
                            checked whether the brokers apply the metadata log";

/// The running brokers whose condition lacks one permission.
#[derive(Clone, Debug, Default)]
pub struct Unfit {
    brokers: Vec<(i32, Condition)>,
    is_checked: bool,
}

impl Unfit {
    /// Examines the brokers that `metadata` shows as active. The others cannot be used anyway.
    /// A Java leader has no `view`.
    pub fn new(
        view: Option<&DescribeBrokersResponse>,
        metadata: &Metadata,
        permission: Permission,
    ) -> Unfit {
        let Some(view) = view else { return Unfit::default() };
        let mut reported = BTreeMap::new();
        for broker in &view.brokers {
            reported.insert(broker.broker_id, Condition::from_name(&broker.condition));
        }
        let mut brokers = Vec::new();
        for broker in metadata.brokers().filter(|broker| broker.is_active()) {
            let condition = reported.get(&broker.id()).copied().unwrap_or(Condition::Unknown);
            if !condition.permits(permission) {
                brokers.push((broker.id(), condition));
            }
        }
        Unfit { brokers, is_checked: true }
    }

    /// Forgets the brokers whose condition does not matter.
    pub fn ignore(&mut self, ids: &[i32]) {
        self.brokers.retain(|(id, _)| !ids.contains(id));
    }

    /// Returns the ids of the brokers.
    pub fn ids(&self) -> Vec<i32> {
        self.brokers.iter().map(|(id, _)| *id).collect()
    }

    /// Returns the brokers that their next heartbeats may show to be fit.
    pub fn undecided(&self) -> Vec<i32> {
        self.lacking(Permission::Decide)
    }

    /// Returns the brokers that have stopped applying the metadata log.
    pub(crate) fn stalled(&self) -> Vec<i32> {
        let stalled = self.brokers.iter().filter(|(_, own)| *own == Condition::Stalled);
        stalled.map(|(id, _)| *id).collect()
    }

    /// Returns the brokers that lack a further permission.
    pub fn lacking(&self, permission: Permission) -> Vec<i32> {
        let lacking = self.brokers.iter().filter(|(_, own)| !own.permits(permission));
        lacking.map(|(id, _)| *id).collect()
    }

    /// Returns one line for each broker, which ends with the `consequence`.
    pub fn warnings(&self, consequence: &str) -> Vec<String> {
        let describe = |(id, condition): &(i32, Condition)| {
            format!("broker {id} {}, so it {consequence}", condition.phrase())
        };
        let mut warnings = Vec::from_iter(self.brokers.iter().map(describe));
        if !self.is_checked {
            warnings.push(NOT_REPORTED.to_owned());
        }
        warnings
    }
}

/// Describes the wait for the [undecided](Unfit::undecided) brokers.
pub fn awaited_heartbeats(ids: &[i32]) -> String {
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!(
        "a current heartbeat of {noun} {}",
        quorate_core::wording::join_ids(ids.iter().copied())
    )
}
