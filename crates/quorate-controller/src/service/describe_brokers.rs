//! DescribeBrokers, through which tools read the active controller's view of the brokers.

use std::time::Duration;

use bytes::Bytes;
use quorate_driver::service::ServiceRequest;
use quorate_wire::message::{
    DescribeBrokersRequest, DescribeBrokersResponse, DescribedBroker, DescribedFencing,
};

use super::active::Active;
use super::overview::BrokerOverview;
use crate::brokers::{EarlyFencing, Evidence};
use crate::health::census::{Census, Waiter};
use crate::health::{Health, format_partitions};
use crate::partitions::Updater;
use crate::service::State;
use crate::turn::Turn;
use crate::turn::bounds::count;
use crate::turn::error::ApiError;
use crate::turn::request::Reply;

/// The size limit of a request, which has one number.
pub(crate) const MAX_REQUEST_BYTES: usize = 64 << 10;
const MAX_BROKERS: usize = 10_000;

/// Handles DescribeBrokers. The response waits for the commit, so that a tool never takes an
/// uncommitted change of a leader for done.
pub(crate) fn handle(state: &mut State, turn: &mut Turn<'_, '_>, reply: Reply) {
    let request: DescribeBrokersRequest = match reply.request.decode() {
        Ok(request) => request,
        Err(error) => return reply.reject_malformed(turn, &error),
    };
    if state.role.active(turn).is_err() || state.health.census.is_current(turn.latest()) {
        return respond(state, turn, (reply, request.broker_id));
    }
    turn.requests.open.insert(reply.id, reply.clone());
    state.health.census.enqueue((reply, request.broker_id));
}

pub(crate) fn respond(state: &mut State, turn: &mut Turn<'_, '_>, (reply, only): Waiter) {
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
        response.brokers.push(broker(active, &health.census, turn, &view));
    }
    let early = &config.early_fencing;
    let relies_on_suspicion = early.is_enabled && early.silence_timeout.is_some();
    for broker in &mut response.brokers {
        if relies_on_suspicion
            && let Some(name) = broker.critical.as_ref().and_then(|it| it.examples.first())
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

fn broker(
    active: &Active,
    census: &Census,
    turn: &Turn<'_, '_>,
    view: &BrokerOverview,
) -> DescribedBroker {
    let mut described = DescribedBroker {
        broker_id: view.id,
        is_fenced: view.is_fenced,
        in_controlled_shutdown: view.in_controlled_shutdown,
        is_demoted: view.is_demoted,
        is_probed: view.is_probed,
        leaderships: count(view.led_partitions),
        critical: census.broker(view.id).map(|it| it.critical.clone()),
        replicas: view.replicas.map_or(-1, count),
        condition: view.condition.name().to_owned(),
        is_draining: view.is_draining,
        ..Default::default()
    };
    // The overview has only the beginning of a long rack.
    let rack = turn.latest().broker(view.id).and_then(|broker| broker.rack());
    described.rack = rack.unwrap_or_default().to_owned();
    // This visits each of the broker's partitions.
    if view.is_demoted && view.led_partitions > 0 {
        let movable = Updater::new(turn, active.brokers.removals()).movable_leaderships(view.id);
        described.movable_leaderships = count(movable);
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
