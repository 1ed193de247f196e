//! From a task and its evidence to a plan that can be stored, or a refusal.
//!
//! The commands and the simulator's operator both call [`propose`], so no rule exists twice.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{BrokerState, Layout, Plan};
use quorate_core::wording::join_ids;
use quorate_metadata::{Metadata, NO_LEADER};
use quorate_wire::message::DescribeBrokersResponse;

use super::{Task, partition_name, risks};
use crate::Refusal;
use crate::condition::Permission;
use crate::flags::is_demoted;
use crate::leaders::Reason;
use crate::min_isr::Files;
use crate::outlook::Outlook;
use crate::plans::{Hold, Placements, Sizes, StoredPlan, arrivals, hold};

/// The step that makes the preferred replicas the leaders. It overrules the brokers' conditions.
pub const ELECT: &str = "run `kafka-leader-election.sh --election-type preferred \
                         --all-topic-partitions` while `quorate doctor` names no broker";

/// The operator's task and its options.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The purpose of the plan.
    pub task: Task<'a>,
    /// A random number, from which the plan gets its id.
    pub seed: u64,
    /// The bytes per second for each receiving broker.
    pub rate: u64,
    /// The `min.insync.replicas` in the brokers' files, if it is known.
    pub min_isr: Option<usize>,
    /// The only topics that may move, if there is such a limit.
    pub topics: Option<&'a BTreeSet<&'a str>>,
    /// Whether to even out the writes that each broker leads, too.
    pub traffic: bool,
    /// Whether a rebalance may be stored although only some brokers have a rack.
    pub allows_mixed_racks: bool,
}

/// The state of the cluster.
#[derive(Debug)]
pub struct Evidence<'a> {
    /// The committed metadata.
    pub metadata: &'a Metadata,
    /// The active controller's view of the brokers. A Java controller has none.
    pub view: Option<&'a DescribeBrokersResponse>,
    /// The brokers' disks. Without them, the plan is by counts.
    pub disks: Option<&'a Findings>,
}

/// The outcome of a survey.
#[derive(Debug, Default)]
pub struct Findings {
    /// The disks that are known.
    pub sizes: Sizes,
    /// The other active brokers, each with the reason.
    pub unread: BTreeMap<i32, String>,
}

impl Findings {
    /// Returns one line for each broker that was not read, which ends with the `consequence`.
    pub fn warnings(&self, consequence: &str) -> Vec<String> {
        let describe = |(id, reason)| {
            format!("the disks of broker {id} cannot be read, so it {consequence}: {reason}")
        };
        self.unread.iter().map(describe).collect()
    }
}

/// The planner's result for a layout.
#[derive(Debug)]
pub struct Draft {
    /// The brokers and partitions before the moves.
    pub layout: Layout,
    /// The moves.
    pub plan: Plan,
    /// The log directories that the receivers must be told before the plan is stored.
    pub placements: Placements,
    /// The number of moves that would have to wait, and the reason of the first.
    pub held: Option<(usize, Hold)>,
}

/// The result of [`propose`].
#[derive(Debug)]
pub struct Proposal {
    /// The plan for a preview, or for Kafka's tool.
    pub draft: Draft,
    /// The plan for the controller, or the reason why it must not get this one.
    pub stored: Result<StoredPlan, Refusal>,
}

/// Plans a task. The `warnings` that it adds also explain a refusal.
pub fn propose(
    request: &Request<'_>,
    evidence: Evidence<'_>,
    warnings: &mut Vec<String>,
) -> Result<Proposal, Refusal> {
    let Evidence { metadata, view, disks } = evidence;
    let task = request.task;
    let outlook = Outlook::of_view(metadata, view);
    // A drain is how an operator gets rid of an unfit broker.
    let unfit = outlook.lacking(Permission::Receive);
    let unfit = Vec::from_iter(unfit.filter(|(id, _)| !task.drained().contains(id)));
    let mut held = Vec::from_iter(unfit.iter().map(|(id, _)| *id));
    held.extend(disks.iter().flat_map(|disks| disks.sizes.unread(metadata)));
    let files = Files::of_view(request.min_isr, view);
    let (mut layout, about_selection) = task.layout(metadata, files, &held)?;
    warnings.extend(about_selection);
    for (id, condition) in unfit {
        let phrase = condition.phrase();
        warnings.push(format!("broker {id} {phrase}, so it neither gains nor loses replicas"));
    }
    warnings.extend(outlook.not_checked());
    layout.traffic = request.traffic;
    if let Some(topics) = request.topics {
        pin_other_topics(&mut layout, topics);
    }
    match disks {
        Some(disks) => apply_sizes(metadata, task, disks, &mut layout, warnings)?,
        None => warnings.push(
            "planning by counts, without sizes or free space; --bootstrap-server reads them"
                .to_owned(),
        ),
    }
    warnings.extend(due_elections(metadata, &outlook));

    let unread = Findings::default();
    let disks = disks.unwrap_or(&unread);
    warnings.extend(spare_demoted(metadata, task, &disks.sizes, &mut layout));
    let mut draft = Draft::new(layout, disks, request.rate, warnings)?;
    let stored = draft.to_stored(metadata, request);
    draft.held = held_moves(metadata, &outlook, &stored);
    if let Some((count, hold)) = draft.held {
        let all = stored.moves.len();
        warnings.push(format!("{count} of {all} moves must wait; for the first, {hold}"));
    }
    let stored = draft.check(request).map(|()| stored);
    Ok(Proposal { draft, stored })
}

/// Keeps all partitions of the other topics where they are. They still count as load.
pub fn pin_other_topics(
    layout: &mut Layout,
    topics: &BTreeSet<impl std::borrow::Borrow<str> + Ord>,
) {
    for partition in &mut layout.partitions {
        partition.pinned |= !topics.contains(&*partition.topic);
    }
}

impl Draft {
    /// Runs the planner, and warns about the risks of its result.
    pub fn new(
        layout: Layout,
        disks: &Findings,
        rate: u64,
        warnings: &mut Vec<String>,
    ) -> Result<Draft, Refusal> {
        warnings.extend(risks::mixed_racks(&layout));
        let (plan, placements) = disks.sizes.plan(&layout).map_err(|error| {
            let refusal = Refusal::new(error);
            if disks.unread.is_empty() {
                return refusal;
            }
            refusal.next("the brokers whose disks cannot be read count as held; see above")
        })?;
        warnings.extend(risks::warnings(&layout, &plan, &placements));
        let draft = Draft { layout, plan, placements, held: None };
        warnings.extend(draft.too_busy(rate));
        Ok(draft)
    }

    fn too_busy(&self, rate: u64) -> Option<String> {
        let copied = arrivals(&self.layout, &self.plan).into_values().flatten();
        risks::too_busy(copied.map(|copy| (&*copy.topic, copy.partition, copy.write_rate)), rate)
    }

    /// Refuses a plan that would not end, or that a missing rack has distorted.
    fn check(&self, request: &Request<'_>) -> Result<(), Refusal> {
        let rebalances = matches!(request.task, Task::Rebalance) && !self.plan.moves.is_empty();
        if rebalances
            && !request.allows_mixed_racks
            && let Some(mix) = risks::mixed_racks(&self.layout)
        {
            return Err(Refusal::new(mix)
                .next("set broker.rack on all brokers, or pass --allow-mixed-racks"));
        }
        // A slow repair is better than none.
        if !matches!(request.task, Task::Repair)
            && let Some(reason) = self.too_busy(request.rate)
        {
            return Err(
                Refusal::new(reason).next("nothing was changed; repeat the command with that rate")
            );
        }
        Ok(())
    }

    fn to_stored(&self, metadata: &Metadata, request: &Request<'_>) -> StoredPlan {
        let kind = request.task.kind();
        let mut stored = StoredPlan::new(metadata, &self.layout, &self.plan, kind, request.seed);
        for (&id, placement) in &self.placements {
            stored.set_placed(id, metadata.broker(id).map(|broker| broker.epoch()), placement);
        }
        stored
    }
}

/// Gives the layout its sizes. A partition of unknown size could fill a disk, so it stays. That
/// refuses a task which must move it.
fn apply_sizes(
    metadata: &Metadata,
    task: Task<'_>,
    disks: &Findings,
    layout: &mut Layout,
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    warnings.extend(disks.warnings("gains no replicas"));
    disks.sizes.apply(layout);
    let unknown = disks.sizes.pin_unknown(metadata, layout);
    let Some(&first) = unknown.first() else { return Ok(()) };
    let subject = format!(
        "no in-sync replica has reported the size of {}, starting with {}",
        partitions(unknown.len()),
        partition_name(&layout.partitions[first])
    );
    if matches!(task, Task::Rebalance | Task::Repair) {
        warnings.push(format!("{subject}; they stay where they are"));
        return Ok(());
    }
    Err(Refusal::new(subject)
        .next("nothing was changed; repeat the command once their brokers can be read")
        .next("with only --bootstrap-controller, it plans by counts, and can fill a disk"))
}

/// Keeps a drain away from the demoted brokers, which may stop for maintenance, if the others can
/// take all of it. Returns a warning if such a broker can still gain replicas.
fn spare_demoted(
    metadata: &Metadata,
    task: Task<'_>,
    sizes: &Sizes,
    layout: &mut Layout,
) -> Option<String> {
    let active = layout.brokers.iter().filter(|broker| broker.state == BrokerState::Active);
    let demoted =
        Vec::from_iter(active.map(|broker| broker.id).filter(|id| is_demoted(metadata, *id)));
    if demoted.is_empty() {
        return None;
    }
    if let Task::Drain(_) = task {
        let mut spared = layout.clone();
        hold(&mut spared, &demoted);
        if sizes.plan(&spared).is_ok() {
            *layout = spared;
            return None;
        }
    }
    let ids = join_ids(demoted);
    Some(format!(
        "demoted brokers can gain replicas, and those moves wait while they are stopped: {ids}"
    ))
}

fn held_moves(metadata: &Metadata, outlook: &Outlook, plan: &StoredPlan) -> Option<(usize, Hold)> {
    let mut holds = plan
        .moves
        .iter()
        .filter_map(|planned| planned.hold(metadata, outlook, metadata.partition(planned.id)?));
    let first = holds.next()?;
    Some((1 + holds.count(), first))
}

/// Explains why the preview's leaders, which are the preferred ones, differ from the current ones.
fn due_elections(metadata: &Metadata, outlook: &Outlook) -> Option<String> {
    let mut due = 0;
    let mut is_tool_harmless = true;
    for partition in metadata.partitions(None) {
        let preferred = partition.replicas().first().copied().unwrap_or(NO_LEADER);
        if [preferred, NO_LEADER].contains(&partition.leader()) {
            continue;
        }
        let wins = |reason| outlook.predict(reason, partition, &[]).leader() == preferred;
        due += usize::from(wins(Reason::Rebalance));
        if wins(Reason::Preferred) {
            let members = partition.isr().iter().copied();
            let hindrance = outlook.hindrance(preferred, members, Permission::Stay);
            is_tool_harmless &= wins(Reason::Plan) && hindrance.is_none();
        }
    }
    if due == 0 {
        return None;
    }
    let mut warning = format!(
        "Leaders counts the preferred leaders, and their election is due in {}; wait for \
         auto.leader.rebalance.enable",
        partitions(due)
    );
    if is_tool_harmless {
        warning += &format!(", or {ELECT}");
    }
    Some(warning)
}

fn partitions(count: usize) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}
