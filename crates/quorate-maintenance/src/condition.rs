//! The conditions of a broker, and what each permits.
//!
//! `health/judge.rs` gives each broker one condition. Elections, `can-stop`, the planner, healing,
//! the findings and the bounded lists read the table here, and test nothing else about a broker's
//! health. Kafka's own rules still apply to everything that is permitted: for example, a fenced
//! broker never leads.

use std::collections::BTreeSet;

use quorate_metadata::{Broker, Metadata};

/// The most broker ids in a message.
const MAX_NAMED: usize = 50;

/// A use of a broker that its [`Condition`] can forbid. The order is that of the table's columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Keep its place in Kafka's order of candidates. Without this, it leads only if no other
    /// in-sync replica can, and the periodic rebalance passes over it.
    Lead,
    /// Take a leadership from a leader that could keep it, for a demotion or a plan.
    TakeOver,
    /// Stay in a partition while a plan changes its replicas or its leader. Each new leader epoch
    /// stops the writes until all followers have learned of it.
    Stay,
    /// Count as a copy of the partitions that have it in their ISR, so that another broker may stop.
    Count,
    /// Be trusted, as a leader, to learn that one of its followers has stopped.
    Learn,
    /// Get new replicas from a plan.
    Receive,
    /// Be named as the reason why other brokers are out of sync.
    Blame,
    /// Count as evidence against a leader that has dropped it from an ISR.
    Accuse,
    /// Keep its place in a list that cannot hold all brokers.
    List,
    /// Be acted on at once. Without this, a decision that the condition prevents waits for the
    /// broker's next heartbeats.
    Decide,
}

const PERMISSIONS: usize = Permission::Decide as usize + 1;

macro_rules! conditions {
    ($($(#[$doc:meta])* $condition:ident = $name:literal, $phrase:literal $row:tt)*) => {
        /// The state of a broker, as far as one controller knows.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Condition {
            $($(#[$doc])* $condition,)*
        }

        impl Condition {
            /// Every condition.
            pub const ALL: &[Condition] = &[$(Condition::$condition,)*];

            /// Returns the stable name that RPCs and JSON use.
            pub fn name(self) -> &'static str {
                match self {
                    $(Condition::$condition => $name,)*
                }
            }

            /// Returns the words that follow "broker N" in a message.
            pub fn phrase(self) -> &'static str {
                match self {
                    $(Condition::$condition => $phrase,)*
                }
            }

            /// Returns whether a broker in this condition has a permission.
            pub fn permits(self, permission: Permission) -> bool {
                let row: [bool; PERMISSIONS] = match self {
                    $(Condition::$condition => $row,)*
                };
                row[permission as usize]
            }
        }
    };
}

const YES: bool = true;
const NO: bool = false;

conditions! {
    //   Lead TakeOver Stay Count Learn Receive Blame Accuse List Decide

    /// It applies the log promptly.
    Fit = "fit", "is fit"
        [YES, YES,     YES, YES,  YES,  YES,    YES,  YES,   YES, YES]
    /// It has not applied the latest records yet. That is normal for a moment, but it is also how
    /// every stall begins, so no stop may rely on the broker.
    Behind = "behind", "is behind the metadata log"
        [YES, NO,      YES, NO,   NO,   YES,    YES,  YES,   YES, NO]
    /// It advances, but has been behind for long, like most brokers. Equal load is nobody's fault,
    /// and makes no broker a better leader than another.
    Busy = "busy", "is busy with the metadata log, like most brokers"
        [YES, YES,     YES, NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It sends heartbeats, but does not apply the log. It would not learn of a new leadership,
    /// leader or replica.
    Stalled = "stalled", "is stalled"
        [NO,  NO,      NO,  NO,   NO,   NO,     YES,  NO,    YES, YES]
    /// Only a command sees that it does not fetch the log. It is either dead, or stalled and not
    /// going to be fenced, so nothing may rely on either.
    Silent = "silent", "has stopped fetching metadata"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It has the only in-sync copy of a partition, although a follower works. They may only be
    /// catching up. But if they cannot reach it, each further partition that it leads stops too.
    Alone = "alone", "leads partitions that its running followers do not keep up with"
        [NO,  NO,      YES, NO,   YES,  NO,     YES,  YES,   YES, YES]
    /// It is both alone and behind, and so gets only what both permit.
    AloneBehind = "alone-behind", "is behind the metadata log, and has lost its running followers"
        [NO,  NO,      YES, NO,   NO,   NO,     YES,  YES,   YES, NO]
    /// It works at present, but keeps losing its copies. Refusing to count them would block the
    /// very restarts that may cure it.
    Unstable = "unstable", "keeps failing"
        [NO,  NO,      YES, YES,  YES,  NO,     YES,  NO,    YES, YES]
    /// It is both unstable and behind.
    UnstableBehind = "unstable-behind", "keeps failing, and is behind the metadata log"
        [NO,  NO,      YES, NO,   NO,   NO,     YES,  NO,    YES, NO]
    /// This controller has had no current heartbeat from it, or has not counted its replicas.
    /// Missing knowledge is neither health nor guilt, so elections are Kafka's.
    Unknown = "unknown", "has sent no current heartbeat to the leader yet"
        [YES, NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, NO]
    /// It is fenced, but sends heartbeats.
    Starting = "starting", "is starting"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It is in a controlled shutdown, or is being fenced.
    Stopping = "stopping", "is stopping"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It has shut down in an orderly way, and still has time to return.
    Stopped = "stopped", "has shut down"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It has replicas, and has failed or has long been stopped.
    Down = "down", "is down"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    YES, YES]
    /// It is fenced and silent, and has no replicas.
    Retired = "retired", "is retired"
        [NO,  NO,      NO,  NO,   NO,   NO,     NO,   NO,    NO,  YES]
}

impl Condition {
    /// Returns the condition with this [name](Condition::name). One from a newer release is
    /// [`Condition::Unknown`].
    pub fn from_name(name: &str) -> Condition {
        let known = Condition::ALL.iter().find(|condition| condition.name() == name);
        known.copied().unwrap_or(Condition::Unknown)
    }

    /// Returns what the metadata alone shows. `has_replicas` is `None` until they are counted.
    pub fn in_log(broker: &Broker, has_replicas: Option<bool>) -> Condition {
        if broker.is_active() {
            return Condition::Unknown;
        }
        if !broker.is_fenced() {
            return Condition::Stopping;
        }
        match has_replicas {
            Some(true) => Condition::Down,
            Some(false) => Condition::Retired,
            None => Condition::Unknown,
        }
    }
}

/// Returns at most `limit` brokers, in their order. Those without [`Permission::List`] get only the
/// places that the others leave free.
pub fn select_listed<T>(mut brokers: Vec<(T, Condition)>, limit: usize) -> Vec<(T, Condition)> {
    let is_needed = |condition: &Condition| condition.permits(Permission::List);
    let needed = brokers.iter().filter(|(_, condition)| is_needed(condition)).count();
    let mut free = limit.saturating_sub(needed);
    brokers.retain(|(_, condition)| {
        if is_needed(condition) {
            return true;
        }
        let fits = free > 0;
        free = free.saturating_sub(1);
        fits
    });
    brokers.truncate(limit);
    brokers
}

/// Returns each registered broker with the condition that the metadata shows. It visits all
/// partitions.
pub fn conditions_in_log(metadata: &Metadata) -> Vec<(&Broker, Condition)> {
    let mut used = BTreeSet::new();
    for partition in metadata.partitions(None) {
        used.extend(partition.replicas().iter().copied());
    }
    let judge = |broker| Condition::in_log(broker, Some(used.contains(&Broker::id(broker))));
    metadata.brokers().map(|broker| (broker, judge(broker))).collect()
}

/// Formats the ids of the registered brokers for a message, as `1, 2, 3 and 70 more`.
pub fn format_registered(metadata: &Metadata) -> String {
    let listed = select_listed(conditions_in_log(metadata), MAX_NAMED);
    let ids = Vec::from_iter(listed.iter().map(|(broker, _)| broker.id().to_string()));
    match metadata.summary().broker_count() - ids.len() {
        0 => ids.join(", "),
        more => format!("{} and {more} more", ids.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_distinct_and_a_newer_one_permits_no_stop() {
        for &condition in Condition::ALL {
            assert_eq!(Condition::from_name(condition.name()), condition);
        }
        assert_eq!(Condition::Unknown.name(), quorate_wire::message::UNKNOWN_CONDITION);
        assert!(!Condition::from_name("newer").permits(Permission::Count));
    }

    #[test]
    fn retired_brokers_get_only_the_places_that_are_left() {
        use Condition::{Down, Fit, Retired};
        let brokers = Vec::from_iter((1..).zip([Retired, Retired, Fit, Retired, Down]));
        let listed = |limit| {
            Vec::from_iter(select_listed(brokers.clone(), limit).into_iter().map(|(id, _)| id))
        };
        assert_eq!(listed(5), [1, 2, 3, 4, 5]);
        assert_eq!(listed(4), [1, 2, 3, 5]);
        assert_eq!(listed(2), [3, 5]);
        assert_eq!(listed(1), [3]);
    }
}
