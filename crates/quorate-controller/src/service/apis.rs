//! The table of APIs, which routes each request to its handler.

mod error_responses;

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_driver::service::{ApiSpec, ReplyId, ServiceRequest};
use quorate_wire::message::*;

use super::activation::Role;
use super::active::Active;
use super::{describe_brokers, envelope};
use crate::brokers::{self, Brokers, producer_ids};
use crate::configs::{self, Alteration};
use crate::security::tokens::{self, Tokens};
use crate::security::{acls, quotas, scram};
use crate::service::State;
use crate::turn::audit::Requester;
use crate::turn::error::{ApiError, code};
use crate::turn::forwarded::Forwarded;
use crate::turn::request::{Api, Postponed, Reply, Responder};
use crate::turn::{Turn, quorum};
use crate::{controllers, features, partitions, topics};

/// The APIs of a Java controller's listener, by key, except those that only the Raft layer sees,
/// and then Quorate's own. A broker hides a forwarded API from its clients unless the controller
/// lists it.
static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    vec![
        refused::<SaslHandshakeRequest>(ApiError::bare(code::ILLEGAL_SASL_STATE)),
        deferred(create_topics).forwardable(),
        deferred(|_, turn, responder| topics::delete(turn, responder)).forwardable(),
        any_node(acls::describe),
        acl_change(acls::create).forwardable(),
        acl_change(acls::delete).forwardable(),
        any_node(configs::describe),
        Route::new(alter_configs::<AlterConfigsRequest>).forwardable(),
        refused::<SaslAuthenticateRequest>(ApiError::new(
            code::ILLEGAL_SASL_STATE,
            "SaslAuthenticate request received after successful authentication",
        )),
        with_brokers(|brokers, turn, responder| {
            topics::create_partitions(brokers, turn, responder)
        })
        .forwardable(),
        with_tokens(tokens::create).forwardable(),
        with_tokens(tokens::renew).forwardable(),
        with_tokens(tokens::expire).forwardable(),
        refused::<DescribeDelegationTokenRequest>(ApiError::bare(code::UNKNOWN_SERVER_ERROR)),
        with_brokers(partitions::elect_leaders).forwardable(),
        Route::new(alter_configs::<IncrementalAlterConfigsRequest>).forwardable(),
        deferred(reassign).forwardable(),
        stateless(partitions::list_reassignments).forwardable(),
        stateless(quotas::alter).forwardable(),
        refused::<DescribeUserScramCredentialsRequest>(ApiError::bare(code::UNKNOWN_SERVER_ERROR)),
        stateless(scram::alter).forwardable(),
        raft::<DescribeQuorumRequest>(),
        with_brokers(partitions::alter_partition),
        deferred(|active, turn, responder| {
            features::update(&mut active.brokers, &mut active.feature_updates, turn, responder)
        })
        .forwardable(),
        Route::new(envelope::open),
        any_node(controllers::describe_cluster),
        with_brokers(brokers::register),
        Route::new(heartbeat).priority(),
        with_brokers(brokers::unregister).forwardable(),
        active(|active, turn, request| producer_ids::allocate(&mut active.brokers, turn, request))
            .forwardable(),
        stateless(controllers::register),
        active(|active, turn, request| {
            partitions::assign_directories(&mut active.brokers, turn, request)
        }),
        raft::<AddRaftVoterRequest>(),
        raft::<RemoveRaftVoterRequest>(),
        stateless(controllers::unregister).forwardable(),
        Route {
            spec: ApiSpec::new(ApiKey::DescribeBrokers).limit(describe_brokers::MAX_REQUEST_BYTES),
            handle: Box::new(describe_brokers::handle),
            encode_error: describe_brokers::encode_error,
            is_direct: true,
            is_forwardable: false,
        },
    ]
});

/// Lists the APIs that the listener routes to the controller.
pub(crate) fn specs() -> Vec<ApiSpec> {
    ROUTES.iter().filter(|route| route.is_direct).map(|route| route.spec.clone()).collect()
}

/// Runs the handler of a request. If there is none, it returns the error code for an Envelope.
pub(crate) fn dispatch(
    state: &mut State,
    turn: &mut Turn<'_, '_>,
    id: ReplyId,
    request: ServiceRequest,
    envelope: Option<Forwarded>,
) -> Result<(), i16> {
    let route = ROUTES
        .iter()
        .find(|route| route.spec.api == request.api())
        .filter(|route| if envelope.is_some() { route.is_forwardable } else { route.is_direct })
        .ok_or(code::INVALID_REQUEST)?;
    if !route.spec.versions.contains(&request.version()) {
        return Err(code::UNSUPPORTED_VERSION);
    }
    // Only an Envelope dispatches a second request in the same event.
    let forwarder = turn.requester.take().map(|outer| outer.context.principal);
    turn.requester = Some(Requester { context: request.context().clone(), forwarder });
    let reply =
        Reply { id, request, envelope, encode_error: route.encode_error, was_postponed: false };
    if let Some(reply) = reply.authorize(turn) {
        (route.handle)(state, turn, reply);
    }
    Ok(())
}

/// Runs the handlers of the postponed requests whose wait has ended.
pub(crate) fn resume(state: &mut State, turn: &mut Turn<'_, '_>) {
    for Postponed { reply, requester } in std::mem::take(&mut turn.requests.resumed) {
        if reply.request.is_abandoned() {
            turn.requests.open.remove(&reply.id);
            turn.cx.close(reply.id);
            continue;
        }
        let route = ROUTES.iter().find(|route| route.spec.api == reply.request.api());
        let route = route.expect("a route has postponed the request");
        turn.requester = requester;
        (route.handle)(state, turn, reply);
        turn.requester = None;
    }
}

type Handler = Box<dyn Fn(&mut State, &mut Turn<'_, '_>, Reply) + Send + Sync>;

struct Route {
    spec: ApiSpec,
    handle: Handler,
    encode_error: fn(&ServiceRequest, &ApiError) -> Option<Bytes>,
    is_direct: bool,
    is_forwardable: bool,
}

impl Route {
    fn new<R: Api>(
        handle: impl Fn(&mut State, &mut Turn<'_, '_>, Responder<R>) + Send + Sync + 'static,
    ) -> Route {
        Route {
            spec: ApiSpec::new(R::API),
            handle: Box::new(move |state, turn, reply| {
                if let Some(responder) = reply.decode(turn) {
                    handle(state, turn, responder);
                }
            }),
            encode_error: R::encode_error,
            is_direct: true,
            is_forwardable: false,
        }
    }

    /// Also accepts the API inside an Envelope.
    fn forwardable(self) -> Route {
        Route { is_forwardable: true, ..self }
    }

    /// Lets the API's requests overtake others.
    fn priority(self) -> Route {
        Route { spec: self.spec.priority(), ..self }
    }
}

/// An API of the active controller. The result is sent once all appends so far are committed.
fn active<R: Api, F>(handle: F) -> Route
where
    F: Fn(&mut Active, &mut Turn<'_, '_>, &R) -> Result<R::Response, ApiError>,
    F: Send + Sync + 'static,
{
    deferred(move |active, turn, responder| {
        let result = handle(active, turn, responder.request());
        responder.respond(turn, result);
    })
}

/// An API of the active controller whose handler responds by itself, possibly in a later event.
fn deferred<R: Api>(
    handle: impl Fn(&mut Active, &mut Turn<'_, '_>, Responder<R>) + Send + Sync + 'static,
) -> Route {
    Route::new(move |state, turn, responder| {
        if let Some((active, responder)) = accept(&mut state.role, turn, responder) {
            handle(active, turn, responder);
        }
    })
}

/// Fails a request unless this node is the active controller. An accepted request fails later if
/// the leadership ends before its response.
fn accept<'a, R: Api>(
    role: &'a mut Role,
    turn: &mut Turn<'_, '_>,
    responder: Responder<R>,
) -> Option<(&'a mut Active, Responder<R>)> {
    match role.active(turn) {
        Ok(active) => {
            turn.requests.open.insert(responder.reply.id, responder.reply.clone());
            Some((active, responder))
        }
        Err(error) => {
            responder.respond_now(turn, Err(error));
            None
        }
    }
}

/// Like [`active`], for a handler that needs only the metadata.
fn stateless<R: Api>(handle: fn(&mut Turn<'_, '_>, &R) -> Result<R::Response, ApiError>) -> Route {
    active(move |_, turn, request| handle(turn, request))
}

/// Like [`deferred`], for a handler that needs the soft state of the brokers.
fn with_brokers<R: Api>(handle: fn(&mut Brokers, &mut Turn<'_, '_>, Responder<R>)) -> Route {
    deferred(move |active, turn, responder| handle(&mut active.brokers, turn, responder))
}

/// A handler that checks its request before it needs the active controller's state, as Kafka does.
/// On any other node, it gets the error in place of that state.
type LateHandler<T, R> = fn(Result<&mut T, ApiError>, &mut Turn<'_, '_>, Responder<R>);

fn with_tokens<R: Api>(handle: LateHandler<Tokens, R>) -> Route {
    Route::new(move |state, turn, responder| {
        let tokens = state.role.active(turn).map(|active| &mut active.tokens);
        handle(tokens, turn, responder);
    })
}

fn acl_change<R: Api>(handle: fn(Result<(), ApiError>, &mut Turn<'_, '_>, Responder<R>)) -> Route {
    Route::new(move |state, turn, responder| {
        let activity = state.role.active(turn).map(drop);
        handle(activity, turn, responder);
    })
}

fn create_topics(
    active: &mut Active,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreateTopicsRequest>,
) {
    topics::create(&active.brokers, &mut active.topic_defaults, turn, responder);
}

fn reassign(
    active: &mut Active,
    turn: &mut Turn<'_, '_>,
    responder: Responder<AlterPartitionReassignmentsRequest>,
) {
    partitions::reassign(&mut active.brokers, &mut active.balancer, turn, responder);
}

fn alter_configs<R: Alteration>(
    state: &mut State,
    turn: &mut Turn<'_, '_>,
    responder: Responder<R>,
) {
    match state.role.active(turn) {
        Ok(Active { brokers, balancer, .. }) => {
            configs::alter(Ok(brokers), |turn| balancer.on_configs_changed(turn), turn, responder);
        }
        Err(error) => configs::alter(Err(error), |_| {}, turn, responder),
    }
}

fn heartbeat(
    state: &mut State,
    turn: &mut Turn<'_, '_>,
    responder: Responder<BrokerHeartbeatRequest>,
) {
    let State { role, health } = state;
    let Some((active, responder)) = accept(role, turn, responder) else { return };
    let counts = health.census.broker(responder.request().broker_id);
    let replicas = counts.map(|counts| counts.replicas);
    let ranking: brokers::Ranking<'_> = &|turn, brokers| health.rank(turn, brokers);
    brokers::heartbeat(&mut active.brokers, replicas, ranking, turn, responder);
}

/// An API that standby controllers serve too.
fn any_node<R: Api>(handle: fn(&mut Turn<'_, '_>, Responder<R>)) -> Route {
    Route::new(move |_, turn, responder| handle(turn, responder))
}

/// An API of the Raft layer, which reaches the controller only inside an Envelope.
fn raft<R: Api>() -> Route {
    Route { is_direct: false, ..any_node(quorum::call::<R>).forwardable() }
}

/// An API that a Java controller advertises, but always fails on a listener without SASL.
fn refused<R: Api>(error: ApiError) -> Route {
    Route::new(move |_, turn, responder: Responder<R>| responder.reply.fail(turn.cx, &error))
}
