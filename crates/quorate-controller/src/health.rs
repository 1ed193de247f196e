//! A controller's picture of the brokers and topics: each broker's condition, and the faults that
//! `quorate doctor` and the status page report.

pub(crate) mod census;
mod elections;
mod findings;
pub(crate) mod forecast;
mod in_log;
mod incidents;
mod judge;
pub(crate) mod links;
mod outages;
mod shutdowns;

use std::time::Duration;

use quorate_metadata::{Metadata, PartitionId};
use quorate_wire::message::{ClusterHealth, DescribedRejection as Rejection, PartitionCount};

use self::census::Census;
use self::forecast::Forecast;
pub use self::in_log::describe_metadata;
use self::incidents::Incidents;
pub(crate) use self::judge::Judge;
use self::links::BrokenLinks;
use crate::brokers::{Brokers, Ranks};
use crate::turn::Turn;
use crate::turn::bounds::shorten;
use crate::turn::rejections::{RETRY, Rejections};
use quorate_maintenance::condition::Condition;
use quorate_maintenance::links::{Failures, Link, Links};

pub(crate) const MAX_EXAMPLES: usize = 3;
const MAX_BROKERS: usize = 1000;
/// A rejected broker usually exits, so its last rejection is reported for this long.
const RECENT: Duration = Duration::from_secs(300);

/// A controller's observations of the brokers, which are not in the metadata.
#[derive(Default)]
pub(crate) struct Health {
    pub(crate) census: Census,
    pub(crate) forecast: Forecast,
    pub(crate) incidents: Incidents,
    pub(crate) links: BrokenLinks,
    pub(crate) elections: elections::Elections,
}

impl Health {
    /// Forgets the passes and their requests, after a rollback or the load of a snapshot.
    pub(crate) fn restart_passes(&mut self) {
        self.census.restart();
        self.forecast = Forecast::default();
    }

    /// Returns the judge of the active controller.
    pub(crate) fn judge<'a>(&'a self, turn: &'a Turn<'_, '_>, brokers: &'a Brokers) -> Judge<'a> {
        Judge::new(turn.now(), turn.config, turn.latest(), self, Some(brokers))
    }

    /// Returns the conditions by which the active controller ranks the candidates of elections.
    pub(crate) fn rank(&self, turn: &Turn<'_, '_>, brokers: &Brokers) -> Ranks {
        let judge = self.judge(turn, brokers);
        let candidates = turn.latest().brokers().filter(|broker| brokers.is_active(broker));
        let conditions = candidates.map(|broker| (broker.id(), judge.condition(broker))).collect();
        let no_links = Links::default();
        let shown = self.census.counts.as_ref().map_or(&no_links, |counts| &counts.links);
        Ranks { conditions, broken_links: Failures::new(self.links.iter().collect(), shown) }
    }

    /// Names the broken links that no finding shows any more.
    fn describe_untried_links(&self) -> impl Iterator<Item = String> {
        let counts = self.census.counts.as_ref();
        let is_shown = move |link: &Link| counts.is_some_and(|counts| counts.links.contains(*link));
        let untried = self.links.iter().filter(move |link| !is_shown(link)).take(MAX_EXAMPLES);
        untried.map(|Link { leader, follower }| {
            format!(
                "broker {follower} could not follow broker {leader} when that last led. Until it \
                 has done so again for a while, the two count as one copy for `quorate broker \
                 can-stop`. See docs/operating/maintenance.md#beside-a-broken-link"
            )
        })
    }

    /// Describes the faults. Only the active controller sees heartbeats and rejections.
    pub(crate) fn describe(&self, judge: &Judge<'_>, rejections: &Rejections) -> ClusterHealth {
        let Judge { now, latest, census, .. } = *judge;
        let mut health = in_log::describe(latest, census.counts.as_ref());
        if let Some(counts) = &census.counts {
            health.alarms.extend(findings::alarms(judge, counts));
        }
        health.alarms.extend(self.elections.alarm());
        let mut busy = 0;
        for broker in latest.brokers() {
            let condition = judge.condition(broker);
            add_broker(&mut health, broker.id(), condition);
            busy += usize::from(condition == Condition::Busy);
        }
        if busy > 0 {
            health.information.push(format!(
                "most brokers apply the metadata log late (busy: {busy}). Until they catch up, they \
                 get no replicas from plans, and do not count for `quorate broker can-stop`"
            ));
        }
        let Some(brokers) = judge.brokers else { return health };
        health.information.extend(self.describe_untried_links());
        for (id, entry) in rejections.by_node() {
            let age = now.since(entry.last);
            let matters = match entry.rejection.reason.as_str() {
                // After a crash, a broker is rejected until its previous session has ended.
                Rejection::DUPLICATE => {
                    entry.is_id_in_use && entry.first < entry.last && age < RETRY
                }
                // One late heartbeat of a previous incarnation is normal.
                Rejection::UNREGISTERED => entry.first < entry.last && age < RETRY,
                _ => {
                    age < judge.config.scaled(RECENT)
                        || (health.down.contains(id) && brokers.since() <= entry.last + RETRY)
                }
            };
            if matters && (latest.controller(*id).is_none() || latest.broker(*id).is_some()) {
                let mut rejection = entry.rejection.clone();
                rejection.age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                health.rejections.push(rejection);
            }
        }
        health
    }
}

/// Adds a broker to the list for its condition, if there is one. Each list has a limit of its own,
/// so that no condition hides another.
fn add_broker(health: &mut ClusterHealth, id: i32, condition: Condition) {
    let list = match condition {
        Condition::Starting => &mut health.starting,
        Condition::Stopped => &mut health.stopped,
        Condition::Down => &mut health.down,
        Condition::Retired => &mut health.unused,
        _ => return,
    };
    if list.len() < MAX_BROKERS {
        list.push(id);
    }
}

/// Returns `TOPIC-INDEX`.
pub(crate) fn partition_name(latest: &Metadata, id: PartitionId) -> String {
    format!("{}-{}", shorten(latest.topic(id.topic).map_or("", |it| it.name())), id.index)
}

pub(crate) fn format_partitions(PartitionCount { count, examples, .. }: &PartitionCount) -> String {
    match (count, examples.first()) {
        (_, None) => "no partition at present".to_owned(),
        (1, Some(name)) => format!("partition {name}"),
        (_, Some(name)) => format!("{count} partitions, such as {name}"),
    }
}
