//! The decision of `broker can-stop`. It has no I/O and no clock, so the simulator runs it too.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_metadata::Metadata;
use quorate_wire::message::DescribeBrokersResponse;

use super::{Impact, QuorumLoss};
use crate::condition::Permission;
use crate::unfit::Unfit;

/// The time for which a broker that was silent counts as down, unless it registers again. After a
/// crash, its next process fetches while the old one is still in the ISRs. It is over two sessions.
const DISTRUST: Duration = Duration::from_secs(20);

/// What an operator wants to know.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The brokers that would stop together.
    pub ids: &'a [i32],
    /// Whether the operator waits until, where possible, two copies remain.
    pub waits: bool,
    /// Whether the operator accepts what waiting cannot cure.
    pub accepts_unavoidable: bool,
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
    /// One line for each running broker that does not count as a copy.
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

    /// Returns the brokers that still count as down.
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
    let mut unfit = Unfit::new(view, metadata, Permission::Count);
    unfit.ignore(silent);
    let mut stalled_and_stopping = unfit.stalled();
    stalled_and_stopping.retain(|id| question.ids.contains(id));
    unfit.ignore(question.ids);
    let impact_beside = |unfit: &Unfit| {
        let stalled = unfit.lacking(Permission::Learn);
        Impact::beside_stalled(
            metadata,
            question.ids,
            silent,
            &stalled,
            &unfit.ids(),
            question.min_isr,
        )
    };
    let impact = impact_beside(&unfit);
    let decision = decide(question, &impact, quorum.as_ref());

    let mut undecided = unfit.undecided();
    if !undecided.is_empty() {
        let mut decided = unfit.clone();
        decided.ignore(&undecided);
        let at_best = impact_beside(&decided);
        let is_better = at_best.blocking.count < impact.blocking.count
            || at_best.single_copies < impact.single_copies;
        if !is_better || decide(question, &at_best, quorum.as_ref()) != Decision::CanStop {
            undecided.clear();
        }
    }

    let warning = |id| format!("broker {id} has stopped fetching metadata, so it counts as down");
    let mut warnings = Vec::from_iter(silent.iter().map(warning));
    let mut current = unfit.clone();
    current.ignore(&unfit.lacking(Permission::Learn));
    unfit.ignore(&current.ids());
    warnings
        .extend(unfit.warnings("does not count as a copy, and can delay a controlled shutdown"));
    if !current.ids().is_empty() {
        warnings.extend(current.warnings(
            "does not count as a copy of any other. Do not restart that broker, or its partitions \
             go offline; wait for its followers, or repair their links to it",
        ));
    }
    let mut advice = None;
    if let Decision::AfterReplicas(_) = decision {
        advice = stalled_and_stopping.iter().find_map(|id| advise_beside_stall(metadata, *id));
    }
    Examination { impact, quorum, decision, undecided, warnings, advice }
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
             leads. Move its leaderships with `quorate broker demote {id}`, ask again, and promote \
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

fn decide(question: &Question<'_>, impact: &Impact, quorum: Option<&QuorumLoss>) -> Decision {
    let mut lagging = impact.blocking.count;
    let mut unavoidable = impact.unavoidable.count;
    // With a minimum ISR of 1, a rolling restart must still wait for the previous broker.
    if question.waits {
        lagging += impact.single_copies;
        unavoidable += impact.lasting_single_copies;
    }
    let is_unavoidable = unavoidable > 0 || quorum.is_some_and(|loss| loss.unavoidable);
    let is_too_many = quorum.is_some_and(|loss| loss.too_many);
    if (is_unavoidable && !question.accepts_unavoidable) || is_too_many {
        Decision::Never
    } else if lagging > 0 {
        Decision::AfterReplicas(lagging)
    } else if quorum.is_some_and(|loss| !loss.unavoidable) {
        Decision::AfterVoters
    } else {
        Decision::CanStop
    }
}
