//! DescribeBrokers, through which tools read the active controller's view of the brokers.

use std::time::Duration;

use bytes::Bytes;
use quorate_driver::service::ServiceRequest;
use quorate_maintenance::links::Link;
use quorate_wire::message::{
    BrokenLink, DescribeBrokersRequest, DescribeBrokersResponse, DescribedBroker, DescribedFencing,
    KeptLeaderships,
};

use super::active::Active;
use super::overview::BrokerOverview;
use crate::brokers::{EarlyFencing, Evidence};
use crate::configs;
use crate::health::census::{Census, Waiter};
use crate::health::{Health, Judge, format_partitions};
use crate::service::State;
use crate::turn::Turn;
use crate::turn::bounds::count;
use crate::turn::error::ApiError;
use crate::turn::request::Reply;

/// The size limit of a request, which has one number.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 10;
const MAX_BROKERS: usize = 10_000;
/// The most reasons why one demoted broker keeps leaderships.
const MAX_SUCCESSORS: usize = 10;

/// Handles DescribeBrokers. The response waits for the commit, so that a tool never takes an
/// uncommitted change of a leader for done.
pub(crate) fn handle(state: &mut State, turn: &mut Turn<'_, '_>, reply: Reply) {
    let request: DescribeBrokersRequest = match reply.request.decode() {
        Ok(request) => request,
        Err(error) => return reply.reject_malformed(turn, &error),
    };
    if state.role.active(turn).is_err() || state.health.census.is_current(turn.latest()) {
        return on_counted(state, turn, (reply, request.broker_id));
    }
    turn.requests.open.insert(reply.id, reply.clone());
    state.health.census.enqueue((reply, request.broker_id));
}

/// Responds once the forecast is current too. It needs the conditions, and so the census.
pub(crate) fn on_counted(state: &mut State, turn: &mut Turn<'_, '_>, waiter: Waiter) {
    let Ok(active) = state.role.active(turn) else { return respond(state, turn, waiter) };
    let outlook = state.health.judge(turn, &active.brokers).outlook();
    if state.health.forecast.is_current(turn.latest(), &outlook) {
        return respond(state, turn, waiter);
    }
    turn.requests.open.insert(waiter.0.id, waiter.0.clone());
    state.health.forecast.enqueue(waiter);
}

/// Runs one step of the forecast, if a request waits for it.
pub(crate) fn step_forecast(state: &mut State, turn: &mut Turn<'_, '_>) {
    if state.health.forecast.is_waiting() {
        let brokers = state.role.active(turn).ok().map(|active| &active.brokers);
        let judge = Judge::new(turn.now(), turn.config, turn.latest(), &state.health, brokers);
        let outlook = judge.outlook();
        state.health.forecast.begin(turn.latest(), outlook);
    }
    for waiter in state.health.forecast.step(turn) {
        respond(state, turn, waiter);
    }
}

fn respond(state: &mut State, turn: &mut Turn<'_, '_>, (reply, only): Waiter) {
    turn.requests.open.remove(&reply.id);
    let response = match state.role.active(turn) {
        Ok(active) => describe(active, &state.health, turn, only),
        Err(error) => return reply.fail(turn.cx, &error),
    };
    match reply.request.response_format().encode(&response) {
        Ok(frame) => turn.cx.reply_when_committed(reply.id, frame, move || {
            encode_error(&reply.request, &ApiError::not_controller(None))
        }),
        Err(_) => turn.cx.close(reply.id),
    }
}

pub(crate) fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
    let response = DescribeBrokersResponse { error_code: error.code, ..Default::default() };
    request.response_format().encode(&response).ok()
}

fn describe(
    active: &Active,
    health: &Health,
    turn: &mut Turn<'_, '_>,
    only: i32,
) -> DescribeBrokersResponse {
    turn.requests.rejections.collect(turn.cx.now());
    let turn = &*turn;
    let config = turn.config();
    let latest = turn.latest();
    let judge = health.judge(turn, &active.brokers);
    let mut response = DescribeBrokersResponse::default();
    let selected = if only == -1 {
        let mut described = health.describe(&judge, &turn.requests.rejections);
        active.describe_moves(&judge, &mut described);
        described.information.extend(describe_wait_for_sessions(turn, &health.census));
        response.health = Some(described);
        judge.list(MAX_BROKERS)
    } else {
        Vec::from_iter(latest.broker(only).map(|broker| (broker, judge.condition(broker))))
    };
    response.probes_enabled = config.early_fencing.is_enabled && config.early_fencing.probes;
    response.auto_rebalance_enabled = config.auto_leader_rebalance_enable;
    response.false_fencings = count(turn.requests.counters.false_fencings);
    response.broker_count = count(latest.brokers().count());
    for (registered, condition) in selected {
        let view = BrokerOverview::new(&judge, Some(active), registered, condition);
        response.brokers.push(broker(health, &judge, &view));
    }
    let link = |Link { leader, follower }| BrokenLink { leader, follower, ..Default::default() };
    response.broken_links = Some(health.links.iter().map(link).collect());
    response.own_min_isr = configs::files(turn).controller.map_or(-1, count);
    let early = &config.early_fencing;
    let relies_on_suspicion = early.is_enabled && early.silence_timeout.is_some();
    for broker in &mut response.brokers {
        if relies_on_suspicion
            && let Some(own) = health.census.broker(broker.broker_id)
            && let Some(name) = own.at_minimum.examples.first()
        {
            broker.needed_by.clone_from(name);
            break;
        }
    }
    response
}

/// Names a partition for whose sake a dead broker would not be fenced early. This is no finding,
/// because a healthy cluster can have an unreplicated topic.
fn describe_wait_for_sessions(turn: &Turn<'_, '_>, census: &Census) -> Option<String> {
    if !turn.config.early_fencing.is_enabled || Evidence::Refused.floor(turn.latest()).is_none() {
        return None;
    }
    let counts = census.counts.as_ref()?;
    let mut needed = counts.brokers.iter().filter(|(_, own)| own.last_in_sync.count > 0);
    let (id, own) = needed.next()?;
    Some(format!(
        "broker {id} has the last in-sync replica of {}, and the cluster has transactions. If such \
         a broker crashes, all its partitions wait for its session to end, as under Kafka (such \
         brokers: {}). For early fencing, give each partition a second in-sync replica, as with \
         `quorate topic replicas`. See docs/operating/fencing.md",
        format_partitions(&own.last_in_sync),
        1 + needed.count()
    ))
}

fn broker(health: &Health, judge: &Judge<'_>, view: &BrokerOverview) -> DescribedBroker {
    let forecast = health.forecast.broker(view.id);
    let mut described = DescribedBroker {
        broker_id: view.id,
        is_fenced: view.is_fenced,
        in_controlled_shutdown: view.in_controlled_shutdown,
        is_demoted: view.is_demoted,
        is_probed: view.is_probed,
        leaderships: count(view.led_partitions),
        critical: Some(forecast.map(|own| own.critical.clone()).unwrap_or_default()),
        replicas: view.replicas.map_or(-1, count),
        condition: view.condition.name().to_owned(),
        is_draining: view.is_draining,
        ..Default::default()
    };
    // The overview has only the beginning of a long rack.
    let rack = judge.latest.broker(view.id).and_then(|broker| broker.rack());
    described.rack = rack.unwrap_or_default().to_owned();
    described.movable_leaderships = count(forecast.map_or(0, |own| own.movable));
    for (hindrance, partitions) in
        forecast.iter().flat_map(|own| own.kept.values()).take(MAX_SUCCESSORS)
    {
        described.kept.push(KeptLeaderships {
            reason: hindrance.to_string(),
            partitions: partitions.clone(),
            ..Default::default()
        });
    }
    described.early_fencing = view.early_fencing.map(fencing);
    described
}

fn fencing(fencing: EarlyFencing) -> DescribedFencing {
    let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    DescribedFencing {
        evidence: fencing.evidence.name().to_owned(),
        age_ms: millis(fencing.age),
        was_false: fencing.was_false,
        backoff_ms: millis(fencing.backoff),
        ..Default::default()
    }
}
