//! The findings of one pass over a plan: progress, reasons for waiting, and used capacity.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_maintenance::condition::Condition;
use quorate_maintenance::links::Link;
use quorate_maintenance::outlook::Hindrance;
use quorate_maintenance::plans::{MAX_RECEIVED, Move, can_finish};
use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId};
use quorate_wire::message::{DescribedMove, DescribedPlan, DescribedWait};

use crate::health::partition_name;
use crate::turn::bounds::shorten;

/// The moves that one leader feeds. A leader's own throttle would stall them, because its in-sync
/// followers use up that rate.
const MAX_SENT: u32 = 10;
const MAX_DESCRIBED: usize = 100;
/// A burst of writes within this time of a move's start is no problem.
const SETTLING: Duration = Duration::from_secs(20);

const MAX_LARGEST: usize = 64;

/// The sizes of the largest moves that wait, by receiver.
pub(super) type Largest = BTreeMap<i32, BTreeSet<(u64, PartitionId)>>;

/// The reason why a move does not advance.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Wait {
    /// The normal queue.
    Turn,
    Leader,
    /// For a receiver that is not running, or is closed to new replicas.
    Receiver(i32),
    /// For a running receiver whose condition lets it receive nothing.
    Unfit(i32, Condition),
    Isr(i32),
    /// For a replica that stays, or a link, without which the move would stop the writes.
    Hindered(Hindrance),
    /// For earlier moves to free the space that the plan counts on.
    Space(i32),
    /// For space in a directory, as it is now.
    Disk(i32),
    Sizes(i32),
    Deletion(i32),
    Throttle,
    Election,
}

impl Wait {
    /// The name in RPCs, JSON and metrics.
    fn code(self) -> &'static str {
        match self {
            Wait::Turn => "queued",
            Wait::Leader => "offline",
            Wait::Receiver(_) | Wait::Unfit(..) => "receiver",
            Wait::Isr(_) => "under-replicated",
            Wait::Hindered(_) => "impaired",
            Wait::Space(_) => "space",
            Wait::Disk(_) => "disk",
            Wait::Sizes(_) => "sizes",
            Wait::Deletion(_) => "deletion",
            Wait::Throttle => "throttle",
            Wait::Election => "election",
        }
    }

    fn broker(self) -> Option<i32> {
        match self {
            Wait::Receiver(id) | Wait::Unfit(id, _) | Wait::Isr(id) | Wait::Space(id) => Some(id),
            Wait::Disk(id) | Wait::Sizes(id) | Wait::Deletion(id) => Some(id),
            Wait::Hindered(Hindrance::Condition(id, _)) => Some(id),
            Wait::Hindered(Hindrance::Link(_)) => None,
            Wait::Turn | Wait::Leader | Wait::Throttle | Wait::Election => None,
        }
    }

    /// The words that follow "waits for".
    fn describe(self, latest: &Metadata) -> String {
        match self {
            Wait::Turn => "its turn".to_owned(),
            Wait::Leader => "a leader".to_owned(),
            Wait::Receiver(id) => {
                let state = match latest.broker(id) {
                    None => "unregistered",
                    Some(broker) if broker.is_fenced() => "fenced",
                    Some(broker) if !broker.is_active() => "stopping",
                    Some(_) => "cordoned or draining",
                };
                format!("the {state} broker {id}")
            }
            Wait::Unfit(id, condition) | Wait::Hindered(Hindrance::Condition(id, condition)) => {
                format!("broker {id}, which {}", condition.phrase())
            }
            Wait::Hindered(Hindrance::Link(Link { leader, follower })) => {
                format!("broker {follower} to keep up with broker {leader}")
            }
            Wait::Isr(id) => format!("the lagging replica on broker {id}"),
            Wait::Space(id) => format!("free space on broker {id}"),
            Wait::Disk(id) => format!("free space in a log directory of broker {id}"),
            Wait::Sizes(id) => format!(
                "a new plan with sizes, or for the controller to read the disks of broker {id}"
            ),
            Wait::Deletion(id) => format!("the deletion of its earlier copy on broker {id}"),
            Wait::Throttle => "space in the topic's list of throttled followers".to_owned(),
            Wait::Election => "the election of its preferred leader".to_owned(),
        }
    }
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) status: DescribedPlan,
    /// The first wait behind each entry of `status.waits`.
    waits: Vec<Wait>,
    /// Whether any move has work left.
    pub(super) is_open: bool,
    /// Whether any move is about to start, copies, or is about to end.
    pub(super) advances: bool,
    /// Whether a broker has yet to delete a removed replica.
    pub(super) frees_space: bool,
    /// The brokers that moves wait for.
    pub(super) awaited: BTreeSet<i32>,
    pub(super) absent_receivers: BTreeSet<i32>,
    /// The receivers at which a move that can catch up waits for its turn.
    pub(super) queued: BTreeSet<i32>,
    /// The receivers of running moves whose writes are not known yet, as after a failover.
    pub(super) unmeasured: BTreeSet<i32>,
    pub(super) largest: Largest,
    pub(super) alarm: Option<String>,
    /// The brokers at which an under-replicated partition waits for its turn.
    pub(super) urgent: BTreeSet<i32>,
    /// The bytes that started moves add to each broker, less those that have been deleted there.
    pub(super) used: BTreeMap<i32, i64>,
    /// The bytes of the waiting moves so far. A later move must leave them their space.
    pub(super) reserved: BTreeMap<i32, i64>,
    received: BTreeMap<i32, u32>,
    sent: BTreeMap<i32, u32>,
    /// The bytes per second that are written to the partitions that each broker receives.
    writes: BTreeMap<i32, u64>,
}

impl Progress {
    /// Counts the admitted and running moves again. An offline partition copies nothing.
    pub(super) fn count_active<'a>(
        &mut self,
        latest: &Metadata,
        active: impl Iterator<Item = &'a Move>,
    ) {
        self.received.clear();
        self.sent.clear();
        self.writes.clear();
        for it in active {
            if let Some(partition) = latest.partition(it.id).filter(|it| it.leader() != NO_LEADER) {
                self.occupy(latest, it, partition);
            }
        }
    }

    /// Counts a move against the limits of its brokers. One whose receivers are down sends nothing.
    pub(super) fn occupy(&mut self, latest: &Metadata, it: &Move, partition: Partition<'_>) {
        let mut sends = false;
        for id in it.receivers().filter(|id| !partition.isr().contains(id)) {
            *self.received.entry(id).or_default() += 1;
            *self.writes.entry(id).or_default() += it.writes;
            sends |= latest.broker(id).is_some_and(|broker| broker.is_active());
        }
        *self.sent.entry(partition.leader()).or_default() += u32::from(sends);
    }

    /// Whether the sender or a receiver of this move has enough others. Writes may take half of a
    /// receiver's rate, unless they belong to a single move.
    pub(super) fn is_busy(&self, it: &Move, leader: i32) -> bool {
        let mut others = it.receivers().filter_map(|id| self.writes.get(&id));
        self.exceeds_limits(it, leader, 1)
            || others.any(|sum| sum + it.writes > self.status.rate.unsigned_abs() / 2)
    }

    /// Whether an admitted move no longer fits, because others have resumed or changed their leader.
    pub(super) fn is_overloaded(&self, planned: &Move, leader: i32) -> bool {
        // The counts include this move. A single move may have any writes.
        let is_outrun = |id: i32| {
            let is_shared = self.received.get(&id).is_some_and(|moves| *moves > 1);
            is_shared && !can_finish(self.writes[&id], self.status.rate.unsigned_abs())
        };
        self.exceeds_limits(planned, leader, 0) || planned.receivers().any(is_outrun)
    }

    fn exceeds_limits(&self, it: &Move, leader: i32, added: u32) -> bool {
        let with = |counts: &BTreeMap<i32, u32>, id: i32| counts.get(&id).unwrap_or(&0) + added;
        it.receivers().any(|id| {
            with(&self.received, id) > MAX_RECEIVED || with(&self.sent, leader) > MAX_SENT
        })
    }

    /// Whether the remaining moves wait for space that nothing will free, as after a skipped move.
    /// Healing does not wait for a full disk either, because its next plan can use other brokers.
    pub(super) fn lacks_space(&self, heals: bool) -> bool {
        let is_for_space = |wait: &Wait| match wait {
            Wait::Space(_) => true,
            Wait::Disk(_) | Wait::Sizes(_) => heals,
            _ => false,
        };
        !self.advances
            && !self.frees_space
            && !self.waits.is_empty()
            && self.waits.iter().all(is_for_space)
    }

    /// Returns the example of the first wait that passes `test`.
    pub(super) fn describe_wait(&self, test: impl Fn(Wait) -> bool) -> Option<&str> {
        let index = self.waits.iter().position(|wait| test(*wait))?;
        Some(&self.status.waits[index].example)
    }

    pub(super) fn add_running(&mut self, latest: &Metadata, it: &Move, age: Duration) {
        // Without a size, only a very long time is suspicious.
        let expected = match it.size {
            0 => 6 * 3600,
            size => size * u64::from(MAX_RECEIVED) / self.status.rate.unsigned_abs().max(1),
        };
        let is_overdue = age.as_secs() > 2 * expected + 300;
        let writes =
            it.receivers().filter_map(|id| self.writes.get(&id).copied()).max().unwrap_or(0);
        if age >= SETTLING && !can_finish(writes, self.status.rate.unsigned_abs()) {
            self.status.problem = format!(
                "the move of {} cannot catch up with the writes; run `quorate moves rate {}KiB`",
                partition_name(latest, it.id),
                writes.div_ceil(512)
            );
        } else if is_overdue && self.status.problem.is_empty() {
            self.status.problem = format!(
                "the move of {} is overdue; its writes may exceed the rate",
                partition_name(latest, it.id)
            );
        }
        self.status.running += 1;
        if self.status.moves.len() < MAX_DESCRIBED {
            let new = DescribedMove {
                topic: shorten(latest.topic(it.id.topic).map_or("", |topic| topic.name())),
                partition: it.id.index,
                from: it.from.clone(),
                to: it.to.clone(),
                size: it.size.cast_signed(),
                is_overdue,
                age_ms: age.as_millis().try_into().unwrap_or(i64::MAX),
                ..Default::default()
            };
            self.status.moves.push(new);
        }
    }

    pub(super) fn add_wait(&mut self, latest: &Metadata, planned: &Move, wait: Wait) {
        if planned.size > 0 && wait != Wait::Election {
            for id in planned.receivers() {
                let own = self.largest.entry(id).or_default();
                own.insert((planned.size, planned.id));
                if own.len() > MAX_LARGEST {
                    own.pop_first();
                }
            }
        }
        self.awaited.extend(wait.broker());
        match wait {
            Wait::Receiver(id) | Wait::Unfit(id, _) => self.absent_receivers.extend([id]),
            Wait::Leader => self.awaited.extend(&planned.from),
            _ => {}
        }
        assert_eq!(self.waits.len(), self.status.waits.len(), "each reported wait has its cause");
        if let Some(index) = self.waits.iter().position(|known| known.code() == wait.code()) {
            self.status.waits[index].count += 1;
            return;
        }
        let described = DescribedWait {
            reason: wait.code().to_owned(),
            count: 1,
            example: format!(
                "{} waits for {}",
                partition_name(latest, planned.id),
                wait.describe(latest)
            ),
            ..Default::default()
        };
        self.status.waits.push(described);
        self.waits.push(wait);
    }
}
