//! The findings about single brokers.

use quorate_core::Instant;
use quorate_core::alarms::AlarmKind;
use quorate_metadata::{Broker, Metadata};
use quorate_wire::message::{DescribedAlarm, PartitionCount};

use super::incidents::{Incidents, patience};
use super::partition_name;
use crate::ControllerConfig;
use crate::brokers::{Brokers, Impairment};
use crate::census::{BrokerCounts, Counts};

const MAX_ALARMS: usize = 100;
const CHECK_LINKS: &str = "Check that the other brokers reach it at its advertised address, and \
                           that its producers do not outrun them";

impl Incidents {
    /// Only the active controller has `brokers`.
    pub(super) fn alarms(
        &self,
        now: Instant,
        config: &ControllerConfig,
        latest: &Metadata,
        counts: &Counts,
        brokers: Option<&Brokers>,
    ) -> Vec<DescribedAlarm> {
        let impairment = |broker: &Broker| brokers?.impairment(broker);
        let running = || latest.brokers().filter_map(impairment);
        // If most brokers are slow, the cause is the rate of changes.
        let is_busy = 2 * running().filter(|it| it.slow_for >= patience(config)).count()
            > running().count().max(2);
        let mut alarms = Vec::new();
        for (&id, own) in &counts.brokers {
            let broker = latest.broker(id);
            let known = broker.and_then(impairment).unwrap_or_default();
            let subject = Subject { now, config, latest, id, broker, own, known };
            let messages = [
                (AlarmKind::StalledBroker, subject.stalled(is_busy)),
                (AlarmKind::IsolatedLeader, subject.isolated(self, counts)),
                (AlarmKind::ReplacedLeader, subject.replaced()),
                (AlarmKind::FailedDirectory, subject.failed_directory()),
                (AlarmKind::UnderReplicated, subject.under_replicated(self)),
            ];
            alarms.extend(messages.into_iter().filter_map(|(kind, it)| Some((kind, id, it?))));
        }
        alarms.sort_by_key(|(kind, ..)| *kind);
        let alarms = alarms.into_iter().take(MAX_ALARMS).map(|(kind, id, message)| {
            let mut alarm = DescribedAlarm::default();
            (alarm.code, alarm.node_id, alarm.message) = (kind.code().to_owned(), id, message);
            alarm
        });
        alarms.collect()
    }
}

/// One broker under examination. Each method returns the message of a finding, if that applies.
struct Subject<'a> {
    now: Instant,
    config: &'a ControllerConfig,
    latest: &'a Metadata,
    id: i32,
    /// Absent if the broker has replicas, but is not registered.
    broker: Option<&'a Broker>,
    own: &'a BrokerCounts,
    known: Impairment,
}

impl Subject<'_> {
    fn stalled(&self, is_cluster_busy: bool) -> Option<String> {
        let (id, Impairment { lag, slow_for, is_held, veto, .. }) = (self.id, &self.known);
        let is_confirmed =
            (*is_held || veto.is_some()) && *lag >= self.config.broker_session_timeout;
        let is_slow = *slow_for >= 2 * patience(self.config) && !is_cluster_busy;
        if *lag < patience(self.config) && !is_confirmed && !is_slow {
            return None;
        }
        let failover = match veto {
            _ if *is_held => "It stays fenced until it catches up".to_owned(),
            Some(partition) => format!(
                "It is not fenced, because it has the last in-sync copy of {}, which allows unclean \
                 elections; stopping it starts one",
                partition_name(self.latest, *partition)
            ),
            None => self.failover(),
        };
        Some(format!(
            "broker {id} sends heartbeats, but has not kept up with the metadata log for {} s \
             (leaderships: {}). Check its disks, and restart it unless it is busy creating \
             partitions. {failover}",
            lag.max(slow_for).as_secs(),
            self.latest.leader_count(id)
        ))
    }

    fn replaced(&self) -> Option<String> {
        Some(format!(
            "broker {} has lost its leaderships, because no follower kept up with it. {CHECK_LINKS}. \
             It can lead again in {} s, or after a restart",
            self.id,
            self.known.demoted_until?.since(self.now).as_secs()
        ))
    }

    fn isolated(&self, incidents: &Incidents, counts: &Counts) -> Option<String> {
        let id = self.id;
        let alone = Some(&self.own.alone).filter(|it| it.count > 0)?;
        let followers = counts.brokers.iter().filter(|(follower, it)| {
            it.dropped_by == [id]
                && incidents.by_broker.get(follower).is_some_and(|it| !it.was_down)
        });
        (followers.count() >= 2).then(|| {
            format!(
                "broker {id} has dropped running followers that no other leader has dropped, and has \
                 the only in-sync copy of {}. {CHECK_LINKS}. A restart may help, but takes these \
                 partitions offline meanwhile. {}",
                partitions(alone),
                self.failover()
            )
        })
    }

    fn failed_directory(&self) -> Option<String> {
        let (id, lost) = (self.id, &self.own.lost);
        (self.own.is_active && lost.count > 0 || self.known.failed_directories > 0).then(|| {
            format!(
                "broker {id} has a failed log directory, with replicas of {}. Its log names the \
                 directory. Free space or replace the disk, and restart the broker after `quorate \
                 broker can-stop {id}`. A new disk first needs `kafka-storage.sh format \
                 --ignore-formatted`",
                partitions(lost)
            )
        })
    }

    fn under_replicated(&self, incidents: &Incidents) -> Option<String> {
        let (id, missing) = (self.id, &self.own.missing);
        let incident = incidents.by_broker.get(&id)?;
        let length = incident.whole_since.unwrap_or(self.now).since(incident.since);
        if length < 2 * patience(self.config) || incidents.is_restarting(self.now, id) {
            return None;
        }
        let symptom = match (incident.has_relapsed, missing.count) {
            (false, 0) => return None,
            (false, _) => "has been out of sync",
            (true, _) => "has kept falling out of sync",
        };
        let step = match (self.broker, &self.own.dropped_by[..]) {
            (None, _) => {
                format!("It is not registered; start it, or run `quorate broker drain {id}`")
            }
            (Some(it), _) if it.is_fenced() && !self.known.is_held => {
                "It is fenced; start it, or read its log".to_owned()
            }
            _ if self.own.lost.count > 0 => "Repair its failed log directory".to_owned(),
            _ if incident.was_down && !self.known.is_held => {
                "It has returned, and may still be catching up".to_owned()
            }
            (_, [leader]) => {
                format!("Check its disks, and its link to broker {leader}, which leads them")
            }
            _ => "Read its log, and check its disks and its links to the other brokers".to_owned(),
        };
        Some(format!(
            "broker {id} {symptom} for {} s, and is missing from {}. {step}. Stop no other broker \
             without `quorate broker can-stop`",
            length.as_secs(),
            partitions(missing)
        ))
    }

    fn failover(&self) -> String {
        let effect = match self.config.impaired_failover {
            true => " is on, but its conditions were not met",
            false => "=true fails over from such a broker",
        };
        format!("quorate.broker.impaired.failover.enable{effect}; see docs/operating/fencing.md")
    }
}

fn partitions(PartitionCount { count, examples, .. }: &PartitionCount) -> String {
    match (count, examples.first()) {
        (_, None) => "no partition at present".to_owned(),
        (1, Some(name)) => format!("partition {name}"),
        (_, Some(name)) => format!("{count} partitions, such as {name}"),
    }
}
