//! The decision of `broker can-stop`. It has no I/O and no clock, so the simulator runs it too.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_metadata::Metadata;
use quorate_wire::message::DescribeBrokersResponse;

use super::{Impact, QuorumLoss};
use crate::condition::{Condition, Permission};
use crate::links::Link;
use crate::min_isr::Files;
use crate::outlook::Outlook;

/// The most links that get a warning each.
const MAX_NAMED_LINKS: usize = 10;

/// The time for which a broker counts as silent, unless it registers again. After a
/// crash, its next process fetches while the old one is still in the ISRs. It is over two sessions.
const DISTRUST: Duration = Duration::from_secs(20);

/// What an operator wants to know.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The brokers that would stop together.
    pub ids: &'a [i32],
    /// Whether the operator waits until, where possible, two copies remain.
    pub waits: bool,
    /// Whether the operator accepts what follows from the replication factors, the minimum ISRs and
    /// the number of voters. Scripts always do, so this covers no fault.
    pub accepts_unavoidable: bool,
    /// The brokers whose lost copies the operator accepts.
    pub accepts_lost: &'a [i32],
    /// The minimum ISR in the brokers' files, if it is known.
    pub min_isr: Option<usize>,
}

/// The state of the cluster at one examination.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The committed metadata.
    pub metadata: &'a Metadata,
    /// The active controller's view of the brokers. A Java controller has none.
    pub view: Option<&'a DescribeBrokersResponse>,
    /// The result of [`Silences::distrusted`].
    pub silent: &'a [i32],
    /// The effect of the stop on the controller quorum.
    pub quorum: Option<QuorumLoss>,
}

/// The answer to a [`Question`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The brokers can stop now.
    CanStop,
    /// This many partitions need another replica in sync.
    AfterReplicas(u64),
    /// Other voters must return first.
    AfterVoters,
    /// No waiting helps.
    Never,
}

/// The result of [`examine`].
#[derive(Debug)]
pub struct Examination {
    /// The partitions that the stop would affect.
    pub impact: Impact,
    /// The loss of the quorum's majority, if any.
    pub quorum: Option<QuorumLoss>,
    /// The decision.
    pub decision: Decision,
    /// The brokers whose next heartbeats could improve the decision.
    pub undecided: Vec<i32>,
    /// The brokers whose lost copies matter, and have not been accepted.
    pub unaccepted: Vec<i32>,
    /// One line for each running broker that does not count as a copy, and for each broken link.
    pub warnings: Vec<String>,
    /// The next step, if the decision is to wait, but waiting may not be enough.
    pub advice: Option<String>,
}

/// The last time at which each incarnation did not fetch metadata, by broker id and epoch.
#[derive(Debug, Default)]
pub struct Silences(BTreeMap<(i32, i64), Duration>);

impl Silences {
    /// Notes the brokers that have not fetched. All times count from the start of the command.
    pub fn record(&mut self, now: Duration, metadata: &Metadata, silent: &[i32]) {
        for broker in metadata.brokers().filter(|broker| silent.contains(&broker.id())) {
            self.0.insert((broker.id(), broker.epoch()), now);
        }
    }

    /// Returns the brokers that still count as silent.
    pub fn distrusted(&mut self, now: Duration, metadata: &Metadata) -> Vec<i32> {
        self.0.retain(|(id, epoch), silent_at| {
            let is_same = metadata.broker(*id).is_some_and(|broker| broker.epoch() == *epoch);
            is_same && now.saturating_sub(*silent_at) < DISTRUST
        });
        self.0.keys().map(|(id, _)| *id).collect()
    }
}

/// Decides whether brokers can stop.
pub fn examine(question: &Question<'_>, evidence: Evidence<'_>) -> Examination {
    let Evidence { metadata, view, silent, quorum } = evidence;
    let mut outlook = Outlook::of_view(metadata, view);
    outlook.silence(silent);
    let files = Files::of_view(question.min_isr, view);
    let impact_under = |outlook: &Outlook| Impact::of(metadata, outlook, question.ids, files);

    let impact = impact_under(&outlook);
    let decision = decide(question, &impact, quorum.as_ref());

    // A heartbeat is worth the wait only if the best one could lead to a better approval.
    let mut undecided = outlook.undecided(Permission::Count);
    undecided.retain(|id| !question.ids.contains(id));
    if !undecided.is_empty() {
        let at_best = impact_under(&outlook.with_fit(&undecided));
        let is_better = at_best.blocking.count < impact.blocking.count
            || at_best.single_copies < impact.single_copies;
        if !is_better || decide(question, &at_best, quorum.as_ref()) != Decision::CanStop {
            undecided.clear();
        }
    }

    let mut advice = None;
    if let Decision::AfterReplicas(_) = decision {
        let is_stalled = |id: &&i32| outlook.condition(**id) == Some(Condition::Stalled);
        let mut stalled = question.ids.iter().filter(is_stalled);
        advice = stalled.find_map(|id| advise_beside_stall(metadata, *id));
    }
    let unaccepted = unaccepted_losses(question, &impact);
    let warnings = warnings(question, &outlook, &impact);
    Examination { impact, quorum, decision, undecided, unaccepted, warnings, advice }
}

/// Names all that the decision has not relied on.
fn warnings(question: &Question<'_>, outlook: &Outlook, impact: &Impact) -> Vec<String> {
    let mut warnings = Vec::new();
    let uncounted = outlook.lacking(Permission::Count);
    for (id, condition) in uncounted.filter(|(id, _)| !question.ids.contains(id)) {
        let consequence = if condition.permits(Permission::Learn) {
            "does not count as a copy of any other. Do not restart that broker, or its partitions \
             go offline; wait for its followers, or repair their links to it"
        } else {
            "does not count as a copy, and can delay a controlled shutdown"
        };
        warnings.push(format!("broker {id} {}, so it {consequence}", condition.phrase()));
    }
    for &link in impact.broken_links.iter().take(MAX_NAMED_LINKS) {
        let Link { leader, follower } = link;
        let step = if outlook.is_untried(link) {
            format!(
                "Repair their link, and let broker {leader} lead again to show that it works, as \
                 with `quorate broker promote {leader}`"
            )
        } else {
            "Wait until it has caught up, or repair their link".to_owned()
        };
        warnings.push(format!(
            "broker {follower} has not kept up with broker {leader}, so the two count as one copy \
             where one would follow the other. {step}. See \
             docs/operating/maintenance.md#beside-a-broken-link"
        ));
    }
    warnings.extend(outlook.not_checked());
    warnings
}

/// Returns the next step if a stalled broker itself keeps the awaited replicas out of sync.
fn advise_beside_stall(metadata: &Metadata, id: i32) -> Option<String> {
    const SEE_MANUAL: &str = "See docs/operating/maintenance.md#beside-a-stalled-broker";
    // Only a leader adds replicas to an ISR, and a stalled one may not learn of their return. A
    // demotion needs another replica in sync.
    let mut led = metadata.partitions(None).filter(|partition| partition.leader() == id);
    if led.any(|partition| (2..partition.replicas().len()).contains(&partition.isr().len())) {
        return Some(format!(
            "broker {id} is stalled, so the missing replicas may never rejoin the ISRs that it \
             leads. Start their brokers, move its leaderships with `quorate broker demote {id}`, ask again, and promote \
             it after its restart. {SEE_MANUAL}"
        ));
    }
    // A controlled shutdown waits until every active broker has applied its handover.
    let mut unfenced = metadata.brokers().filter(|broker| !broker.is_fenced());
    let other = unfenced.find(|broker| broker.in_controlled_shutdown())?.id();
    Some(format!(
        "broker {id} is stalled, so broker {other} may never finish its shutdown. If `quorate broker \
         can-stop {other}` agrees, end broker {other} with SIGKILL, and start it. {SEE_MANUAL}"
    ))
}

fn unaccepted_losses(question: &Question<'_>, impact: &Impact) -> Vec<i32> {
    let mut brokers = impact.lost_on.clone();
    if question.waits {
        brokers.extend(&impact.single_copies_lost_on);
    }
    brokers.into_iter().filter(|id| !question.accepts_lost.contains(id)).collect()
}

fn decide(question: &Question<'_>, impact: &Impact, quorum: Option<&QuorumLoss>) -> Decision {
    let mut lagging = impact.blocking.count;
    // With a minimum ISR of 1, a rolling restart must still wait for the previous broker.
    if question.waits {
        lagging += impact.single_copies;
    }
    let is_unavoidable =
        impact.unavoidable.count > 0 || quorum.is_some_and(|loss| loss.unavoidable);
    let lacks_consent = (is_unavoidable && !question.accepts_unavoidable)
        || !unaccepted_losses(question, impact).is_empty();
    if lacks_consent || quorum.is_some_and(|loss| loss.too_many) {
        Decision::Never
    } else if lagging > 0 {
        Decision::AfterReplicas(lagging)
    } else if quorum.is_some_and(|loss| !loss.unavoidable) {
        Decision::AfterVoters
    } else {
        Decision::CanStop
    }
}
