//! The findings about single brokers.
//!
//! The symptoms decide whether there is a finding. What is known about the cause only adds advice.

use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_maintenance::condition::{Condition, Permission};
use quorate_maintenance::flags::DRAINING;
use quorate_maintenance::plans::Memory;
use quorate_metadata::Broker;
use quorate_rpc::diagnostics::describe_alarm;
use quorate_wire::message::DescribedAlarm;

use super::census::{BrokerCounts, Counts};
use super::incidents::Replicas;
use super::{Judge, format_partitions, partition_name};
use crate::brokers::{Impairment, Veto, lag_timeout};

const MAX_ALARMS: usize = 100;

pub(super) fn alarms(judge: &Judge<'_>, counts: &Counts) -> Vec<DescribedAlarm> {
    let mut found = Vec::new();
    let healed = Memory::read(judge.latest).healed;
    for (&id, own) in &counts.brokers {
        let subject = Subject::new(judge, id, own);
        if healed.contains(&id) {
            found.extend(subject.healed());
        }
        found.extend(subject.stalled());
        found.extend(subject.isolated());
        found.extend(subject.failed_directory());
        found.extend(subject.under_replicated());
        found.extend(subject.unstable());
    }
    found.sort_by_key(|alarm| alarm.kind);
    found.truncate(MAX_ALARMS);
    found.into_iter().map(describe_alarm).collect()
}

fn is_shutting_down(broker: &Broker) -> bool {
    broker.in_controlled_shutdown() && !broker.is_fenced()
}

/// One broker under examination. Each finding is a method that returns its alarm, if it applies.
struct Subject<'a> {
    judge: &'a Judge<'a>,
    id: i32,
    /// Absent if the broker has replicas, but is not registered.
    broker: Option<&'a Broker>,
    condition: Condition,
    own: &'a BrokerCounts,
    impairment: Impairment,
}

impl<'a> Subject<'a> {
    fn new(judge: &'a Judge<'a>, id: i32, own: &'a BrokerCounts) -> Subject<'a> {
        let broker = judge.latest.broker(id);
        let condition = broker.map_or(Condition::Down, |broker| judge.condition(broker));
        let impairment = broker.and_then(|broker| judge.impairment(broker)).unwrap_or_default();
        Subject { judge, id, broker, condition, own, impairment }
    }

    fn alarm(&self, kind: AlarmKind, cause: String, step: impl Into<String>) -> Alarm {
        Alarm::new(kind, NodeId(self.id), cause, step)
    }

    fn stalled(&self) -> Option<Alarm> {
        if self.condition != Condition::Stalled {
            return None;
        }
        let id = self.id;
        let impairment = &self.impairment;
        // A restart would only hand the same work to the next broker.
        let step = if impairment.slow_for < impairment.time_for_changes {
            format!(
                "It has up to {} partition changes to apply, which can take {} s in all on a slow \
                 disk. Check its disks, but do not restart it before then unless they have failed",
                impairment.pending_changes,
                impairment.time_for_changes.as_secs()
            )
        } else {
            format!(
                "Check its disks. Unless its log shows that it is still applying changes, restart \
                 it after `quorate broker can-stop {id}`"
            )
        };
        let failover = match impairment.veto {
            _ if impairment.is_held => "It stays fenced until it catches up".to_owned(),
            Some(Veto::UncleanElection(partition)) => format!(
                "It is not fenced, because it has the last in-sync copy of {}, which allows unclean \
                 elections; stopping it starts one",
                partition_name(self.judge.latest, partition)
            ),
            Some(Veto::Transactions(partition)) => format!(
                "It is not fenced, because it has the last in-sync copy of {}, and the cluster has \
                 transactions",
                partition_name(self.judge.latest, partition)
            ),
            None => self.failover(),
        };
        let cause = format!(
            "broker {id} sends heartbeats, but has not kept up with the metadata log for {} s \
             (leaderships: {}){}",
            impairment.lag.max(impairment.slow_for).as_secs(),
            self.judge.latest.leader_count(id),
            self.delayed_shutdown().unwrap_or_default(),
        );
        let step = format!("{step}. {failover}");
        Some(self.alarm(AlarmKind::StalledBroker, cause, step))
    }

    /// A controlled shutdown ends only once every active broker has applied its handover.
    fn delayed_shutdown(&self) -> Option<String> {
        if !self.broker?.is_active() {
            return None;
        }
        let stopping = self.judge.latest.brokers().find(|other| is_shutting_down(other))?;
        Some(format!(", which can keep broker {} from finishing its shutdown", stopping.id()))
    }

    fn isolated(&self) -> Option<Alarm> {
        let id = self.id;
        if self.own.alone.count == 0 || !self.condition.permits(Permission::Blame) {
            return None;
        }
        let accusers = self.judge.lost_followers(id).filter(|(follower, condition)| {
            condition.permits(Permission::Accuse) && self.has_seen_drop(*follower)
        });
        // A single follower is as likely to be at fault as its leader.
        if accusers.count() < 2 {
            return None;
        }
        let cause = format!(
            "broker {id} has dropped running followers that no other leader has dropped, and has \
             the only in-sync copy of {}",
            format_partitions(&self.own.alone),
        );
        let step = "Let the other brokers reach it at its advertised address again (firewall, \
                    DNS, TLS or SASL), or slow its producers if they outrun the followers. The \
                    followers then catch up, and no message is lost. A restart may help, but takes \
                    these partitions offline meanwhile, and loses messages of a topic that allows \
                    unclean elections";
        Some(self.alarm(AlarmKind::IsolatedLeader, cause, step))
    }

    /// Whether this controller has seen a follower leave an ISR while it was in service.
    fn has_seen_drop(&self, follower: i32) -> bool {
        let history = self.judge.incidents.history(follower);
        history.is_some_and(|history| history.replicas == Replicas::Dropped)
    }

    fn failed_directory(&self) -> Option<Alarm> {
        let id = self.id;
        // Only a heartbeat shows a failed directory that has no replicas.
        let has_lost_replicas = self.own.is_active && self.own.lost.count > 0;
        if !has_lost_replicas && self.impairment.failed_directories == 0 {
            return None;
        }
        let mut cause = format!(
            "broker {id} has a failed log directory, with replicas of {}",
            format_partitions(&self.own.lost),
        );
        // A broker that registers without a directory does not say why.
        if self.impairment.failed_directories == 0 {
            cause += ", or has not yet created them again on a new disk";
        }
        let step = format!(
            "Its log names the directory. Free space or replace the disk, and restart the broker \
             after `quorate broker can-stop {id}`. A new disk first needs `kafka-storage.sh \
             format --ignore-formatted`",
        );
        Some(self.alarm(AlarmKind::FailedDirectory, cause, step))
    }

    fn under_replicated(&self) -> Option<Alarm> {
        let now = self.judge.now;
        let history = self.judge.incidents.history(self.id)?;
        let incident = history.incident.as_ref()?;
        let length = match history.replicas {
            Replicas::Whole(since) => since.since(incident.since),
            _ => now.since(incident.since),
        };
        if length < 2 * lag_timeout(self.judge.config) || incident.is_restart(now) {
            return None;
        }
        let symptom = if incident.has_relapsed {
            "has kept falling out of sync"
        } else if self.own.missing.count > 0 {
            "has been out of sync"
        } else {
            return None;
        };
        let throttle = self.own.throttled_topic.as_ref().map(|topic| {
            format!(
                ". A replication throttle on topic {topic} slows it; `kafka-reassign-partitions.sh \
                 --verify` removes that of a finished reassignment"
            )
        });
        let cause = format!(
            "broker {} {symptom} for {} s, and is missing from {}",
            self.id,
            length.as_secs(),
            format_partitions(&self.own.missing),
        );
        let step = format!(
            "{}{}. Stop no other broker without `quorate broker can-stop`",
            self.step_towards_sync(history.replicas),
            throttle.unwrap_or_default(),
        );
        Some(self.alarm(AlarmKind::UnderReplicated, cause, step))
    }

    fn step_towards_sync(&self, replicas: Replicas) -> String {
        let id = self.id;
        let Some(broker) = self.broker else {
            return format!("It is not registered; start it, or run `quorate broker drain {id}`");
        };
        let is_stalled = self.condition == Condition::Stalled;
        if broker.is_fenced() && !is_stalled {
            return "It is fenced; start it, or read its log".to_owned();
        }
        if is_shutting_down(broker) && !is_stalled {
            return "It has not finished its shutdown; cure any stalled broker, or read its log"
                .to_owned();
        }
        if self.own.lost.count > 0 {
            return "Repair its failed log directory".to_owned();
        }
        if replicas == Replicas::Interrupted && !is_stalled {
            return "It has returned, and may still be catching up".to_owned();
        }
        match self.own.dropped_by[..] {
            [leader] => {
                format!("Check its disks, and its link to broker {leader}, which leads them")
            }
            _ => "Read its log, and check its disks and its links to the other brokers".to_owned(),
        }
    }

    /// The finding also lasts while the broker is down or starting, or no alert would ever fire.
    fn unstable(&self) -> Option<Alarm> {
        let instability = self.judge.incidents.instability(self.id)?;
        let cause = format!(
            "broker {} keeps failing, unlike most others: it has been stopped or out of sync {} \
             times in {} s",
            self.id,
            instability.outages,
            self.judge.now.since(instability.since).as_secs(),
        );
        let step = "Read its log, and check its liveness probe, memory, disks and links. It \
                    gets its leaderships back once it has stayed in sync";
        Some(self.alarm(AlarmKind::UnstableBroker, cause, step))
    }

    /// Without its replicas, a dead broker is no other finding, but the cluster still lacks it.
    fn healed(&self) -> Option<Alarm> {
        let id = self.id;
        if self.condition != Condition::Retired || DRAINING.is_set(self.judge.latest, id) {
            return None;
        }
        let cause =
            format!("broker {id} is down, and healing has moved its replicas to the others");
        let step = format!(
            "Start it, and fill it with `quorate rebalance`. If it will not return, run `quorate \
             broker unregister {id}`"
        );
        Some(self.alarm(AlarmKind::HealedBroker, cause, step))
    }

    fn failover(&self) -> String {
        let effect = if self.judge.config.impaired_failover {
            " is on, but its conditions were not met"
        } else {
            "=true fails over from such a broker"
        };
        format!("quorate.broker.impaired.failover.enable{effect}; see docs/operating/fencing.md")
    }
}
