//! The checks of clients' changes to the configs of a plan.

use std::borrow::Cow;

use quorate_maintenance::plans::{STATE, State, StoredPlan, is_plan_key};
use quorate_metadata::{BROKER_RESOURCE, Metadata};

use crate::turn::authorizer::{Access, Operation, Resource};
use crate::turn::error::{ApiError, code};

/// Checks that the client could write the throttles of the stored plan, or else of the new one.
pub(crate) fn authorize<'a>(
    latest: &Metadata,
    access: &Access,
    values: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ApiError> {
    let plan = StoredPlan::read(latest).or_else(|| StoredPlan::parse(values)).unwrap_or_default();
    let mut topics = plan.topics().into_iter().filter_map(|id| latest.topic(id));
    if topics.all(|topic| access.allows(Operation::AlterConfigs, Resource::Topic(topic.name()))) {
        return Ok(());
    }
    Err(ApiError::new(
        code::TOPIC_AUTHORIZATION_FAILED,
        "A plan needs ALTER_CONFIGS on each of its topics.",
    ))
}

/// Validates the updates of a broker resource. Deleting any part of a plan becomes a cancellation,
/// because the executor needs the plan to remove its throttles.
pub(crate) fn check<'a>(
    latest: &Metadata,
    resource: &str,
    updates: &mut Vec<(&'a str, Option<Cow<'a, str>>)>,
) -> Result<(), String> {
    let stored = |key| latest.config(BROKER_RESOURCE, "", key);
    let own = || updates.iter().filter(|(key, _)| is_plan_key(key));
    let values = || own().filter_map(|(key, value)| Some((*key, value.as_deref()?)));
    let state = values().find(|(key, _)| *key == STATE).map(|(_, text)| State::parse(text));
    let has_chunks = values().any(|(key, _)| key != STATE);
    let exists = latest.configs(BROKER_RESOURCE, "").any(|(key, _)| is_plan_key(key));
    let problem = if values().next().is_none() {
        None
    } else if !resource.is_empty() {
        Some("it must be a cluster default")
    } else if exists && values().any(|(key, value)| key != STATE && stored(key) != Some(value)) {
        Some("another plan is stored")
    } else if state.is_none_or(|it| it == State::Unknown) {
        Some("its state is missing or not known")
    } else if exists {
        (State::read(latest) == State::Cancelled && state != Some(State::Cancelled))
            .then_some("it is being cancelled")
    } else if has_chunks {
        StoredPlan::parse(values()).and_then(|plan| plan.damage)
    } else {
        Some("no plan is stored")
    };
    if let Some(problem) = problem {
        return Err(format!("Unable to change the plan of moves: {problem}."));
    }
    if resource.is_empty() && own().any(|(key, value)| value.is_none() && stored(key).is_some()) {
        updates.retain(|(key, _)| !is_plan_key(key));
        updates.push((STATE, State::Cancelled.record().value.map(Cow::Owned)));
    }
    Ok(())
}
