//! Remembers the links between brokers that have been broken for long.
//!
//! The metadata shows such a link only while its leader leads. After a demotion or a restart, all
//! ISRs can be full again, although the next election would bring the fault back. The links are also
//! kept in a cluster-default broker config, for the next active controller.
//!
//! A leader keeps an unreachable follower in the ISR of a partition without traffic, unless it has
//! been elected since. So only a further such partition tries a link: one in which the leader has
//! added the follower, or which it has taken over.

use std::collections::BTreeMap;

use quorate_core::Instant;
use quorate_maintenance::condition::Permission;
use quorate_maintenance::links::Link;
use quorate_maintenance::plans::config_record;
use quorate_metadata::BROKER_RESOURCE;
use quorate_wire::metadata::MetadataRecord;
use tracing::warn;

use super::Judge;
use super::census::Counts;
use super::incidents::Replicas;
use crate::brokers::lag_timeout;
use crate::turn::Turn;

/// Its value is `LEADER:FOLLOWER,...`.
const CONFIG: &str = "quorate.broken.links";
/// Keeps the list within the length of a config.
const MAX_LINKS: usize = 1000;
/// A link that no leader tries is forgotten after this many lag timeouts, by default an hour. Its
/// leader may never lead again, and nothing else could end the doubt.
const EXPIRY: u32 = 120;

#[derive(Clone, Copy)]
enum State {
    /// The leader has lacked the follower since this time, which is too short to blame the link.
    Suspected(Instant),
    /// It has done so for long, and still does. So many other ISRs have the follower all the same.
    Failing { idle_uses: usize },
    /// It no longer leads the partitions that lacked the follower.
    Untried { since: Instant, idle_uses: usize },
    /// More ISRs than those have had the follower since this time, and none has lacked it.
    OnTrial { since: Instant, idle_uses: usize },
}

#[derive(Default)]
pub(crate) struct BrokenLinks(BTreeMap<Link, State>);

impl BrokenLinks {
    /// Reads the links that the previous active controller has stored.
    pub(crate) fn inherit(turn: &Turn<'_, '_>) -> BrokenLinks {
        let parse = |text: &str| {
            let (leader, follower) = text.split_once(':')?;
            Some(Link { leader: leader.parse().ok()?, follower: follower.parse().ok()? })
        };
        // The first count lowers this number.
        let state = State::Untried { since: turn.now(), idle_uses: usize::MAX };
        let links = stored(turn).split(',').filter_map(parse).take(MAX_LINKS);
        BrokenLinks(links.map(|link| (link, state)).collect())
    }

    /// Writes the links to the log, if they have changed.
    pub(crate) fn store(&self, turn: &mut Turn<'_, '_>) {
        let pairs = self.iter().map(|Link { leader, follower }| format!("{leader}:{follower}"));
        let text = Vec::from_iter(pairs).join(",");
        if text == stored(turn) {
            return;
        }
        let record = config_record(BROKER_RESOURCE, "", CONFIG, (!text.is_empty()).then_some(text));
        if let Err(error) = turn.append([MetadataRecord::Config(record)]) {
            warn!(error = error.message, "cannot store the broken links between brokers");
        }
    }

    /// Returns the links that have been broken, and have not been seen to work since.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Link> {
        let broken = self.0.iter().filter(|(_, state)| !matches!(state, State::Suspected(_)));
        broken.map(|(link, _)| *link)
    }

    /// Returns the links whose uses the census must count.
    pub(crate) fn watched(&self) -> impl Iterator<Item = Link> {
        self.0.keys().copied()
    }

    /// Returns the links as of the judge's latest counts.
    pub(crate) fn next(&self, judge: &Judge<'_>, counts: &Counts) -> BrokenLinks {
        let mut links = BTreeMap::new();
        for (&link, &state) in &self.0 {
            let are_registered =
                [link.leader, link.follower].iter().all(|id| judge.latest.broker(*id).is_some());
            if are_registered && let Some(next) = state.next(judge, counts, link) {
                links.insert(link, next);
            }
        }
        for link in counts.links.iter() {
            if links.len() < MAX_LINKS && is_at_fault(judge, counts, link) {
                links.entry(link).or_insert(State::Suspected(judge.now));
            }
        }
        BrokenLinks(links)
    }
}

impl State {
    fn next(self, judge: &Judge<'_>, counts: &Counts, link: Link) -> Option<State> {
        let now = judge.now;
        let timeout = lag_timeout(judge.config);
        // A leader needs up to this long to drop a follower that does not fetch.
        let trial = judge.config.replica_lag * 3 / 2;
        if let State::Suspected(since) = self {
            if !counts.links.contains(link) {
                return None;
            }
            if !is_at_fault(judge, counts, link) {
                return Some(State::Suspected(now));
            }
            if now.since(since) < judge.config.replica_lag {
                return Some(self);
            }
        }
        let Some(&uses) = counts.uses.get(&link) else { return Some(self) };
        if counts.links.contains(link) {
            return Some(State::Failing { idle_uses: uses });
        }
        match self {
            State::Suspected(_) => unreachable!("a suspicion needs evidence"),
            // The leader has added the follower, which proves a Fetch.
            State::Failing { idle_uses } if uses > idle_uses => None,
            State::Untried { idle_uses, .. } if uses > idle_uses => {
                Some(State::OnTrial { since: now, idle_uses })
            }
            State::Untried { since, .. } => {
                let is_recent = now.since(since) < EXPIRY * timeout;
                is_recent.then_some(State::Untried { since, idle_uses: uses })
            }
            State::OnTrial { since, idle_uses } if uses > idle_uses => {
                (now.since(since) < trial).then_some(self)
            }
            State::Failing { .. } | State::OnTrial { .. } => {
                Some(State::Untried { since: now, idle_uses: uses })
            }
        }
    }
}

fn stored<'a>(turn: &'a Turn<'_, '_>) -> &'a str {
    turn.latest().config(BROKER_RESOURCE, "", CONFIG).unwrap_or_default()
}

/// Whether a leader lacks a follower, and neither a stall nor a catch-up explains that.
fn is_at_fault(judge: &Judge<'_>, counts: &Counts, link: Link) -> bool {
    let works = |id| {
        let broker = judge.latest.broker(id);
        broker.is_some_and(|broker| judge.condition(broker).permits(Permission::Stay))
    };
    if !counts.links.contains(link) || !works(link.leader) || !works(link.follower) {
        return false;
    }
    match judge.incidents.history(link.follower).map(|history| history.replicas) {
        // It has left all ISRs, so the leader has since added it to those that have it.
        Some(Replicas::Interrupted) => counts.uses.get(&link).is_none_or(|uses| *uses == 0),
        Some(Replicas::Dropped) => true,
        // A catch-up that began under another controller concerns most leaders.
        _ => counts.brokers.get(&link.follower).is_some_and(|own| own.dropped_by == [link.leader]),
    }
}
