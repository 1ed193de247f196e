//! Removes the names of topics from what the listeners report. With an authorizer, a name needs a
//! permission, and the listeners have no login.
//!
//! The controller's free text is replaced as a whole, so that a new message cannot reveal a name.

use quorate_admin::FindingKind;
use quorate_controller::Overview;
use quorate_core::NodeId;
use quorate_core::alarms::Alarm;
use quorate_rpc::diagnostics::describe_alarm;
use quorate_wire::message::{ClusterHealth, DescribedAlarm, DescribedPlan};

use crate::text::HIDDEN;

/// The controller's alarms that are about no partition, and so keep their message.
const WITHOUT_NAMES: [FindingKind; 2] =
    [FindingKind::FrequentElections, FindingKind::UnstableBroker];

/// Returns the same counts, brokers and faults, without the name of any topic.
pub(super) fn hide(overview: &Overview) -> Overview {
    let mut overview = overview.clone();
    for partition in &mut overview.offline_partitions {
        partition.topic = HIDDEN.to_owned();
    }
    hide_in_health(&mut overview.health);
    overview
}

fn hide_in_health(health: &mut ClusterHealth) {
    health.offline.clear();
    health.suspended.clear();
    health.information.clear();
    // Such partitions need other advice than the rest of the offline ones.
    if !health.without_candidate.is_empty() {
        health.without_candidate = vec!["at least one partition".to_owned()];
    }
    let counts = [&mut health.under_min_isr, &mut health.under_replicated, &mut health.single_copy];
    for partitions in counts.into_iter().flatten() {
        partitions.examples.clear();
    }
    health.alarms.iter_mut().for_each(hide_in_alarm);
    if let Some(plan) = &mut health.moves {
        hide_in_plan(plan);
    }
}

fn hide_in_alarm(alarm: &mut DescribedAlarm) {
    if WITHOUT_NAMES.contains(&FindingKind::from_code(&alarm.code)) {
        return;
    }
    let subject = match alarm.node_id {
        ..0 => "the cluster".to_owned(),
        id => format!("broker {id}"),
    };
    let kind = FindingKind::from_code(&alarm.code);
    let cause = format!("{subject} has this fault");
    let step = "Run `quorate doctor` for the details and the next step";
    let hidden = describe_alarm(Alarm::new(kind, NodeId(alarm.node_id), cause, step));
    (alarm.message, alarm.cause_bytes) = (hidden.message, hidden.cause_bytes);
}

fn hide_in_plan(plan: &mut DescribedPlan) {
    plan.notes.clear();
    if !plan.problem.is_empty() {
        plan.problem = "an operator is needed, and `quorate doctor` has the reason".to_owned();
    }
    for running in &mut plan.moves {
        running.topic = HIDDEN.to_owned();
    }
    for wait in &mut plan.waits {
        wait.example = format!("{}; `quorate moves` has the details", wait.reason);
    }
}
