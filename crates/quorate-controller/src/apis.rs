//! The table of APIs, which routes each request to its handler.

mod error_responses;

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_driver::service::{ApiSpec, ReplyId, ServiceRequest};
use quorate_wire::message::*;

use crate::activation::Role;
use crate::active::Active;
use crate::audit::Requester;
use crate::error::{ApiError, code};
use crate::request::{Api, Reply, Responder};
use crate::turn::Turn;
use crate::{
    acls, brokers, configs, controllers, describe_brokers, envelope, features, partitions,
    producer_ids, quorum, quotas, scram, tokens, topics,
};

/// The APIs of a Java controller's listener, by key, except those that only the Raft layer sees,
/// and then Quorate's own. A broker hides a forwarded API from its clients unless the controller
/// lists it.
static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    vec![
        refused::<SaslHandshakeRequest>(ApiError::bare(code::ILLEGAL_SASL_STATE)),
        deferred(topics::create).forwardable(),
        deferred(topics::delete).forwardable(),
        any_node(acls::describe),
        Route::new(acls::create).forwardable(),
        Route::new(acls::delete).forwardable(),
        any_node(configs::describe),
        Route::new(configs::alter::<AlterConfigsRequest>).forwardable(),
        refused::<SaslAuthenticateRequest>(ApiError::new(
            code::ILLEGAL_SASL_STATE,
            "SaslAuthenticate request received after successful authentication",
        )),
        deferred(topics::create_partitions).forwardable(),
        Route::new(tokens::create).forwardable(),
        Route::new(tokens::renew).forwardable(),
        Route::new(tokens::expire).forwardable(),
        refused::<DescribeDelegationTokenRequest>(ApiError::bare(code::UNKNOWN_SERVER_ERROR)),
        deferred(partitions::elect_leaders).forwardable(),
        Route::new(configs::alter::<IncrementalAlterConfigsRequest>).forwardable(),
        deferred(partitions::reassign).forwardable(),
        active(partitions::list_reassignments).forwardable(),
        active(quotas::alter).forwardable(),
        refused::<DescribeUserScramCredentialsRequest>(ApiError::bare(code::UNKNOWN_SERVER_ERROR)),
        active(scram::alter).forwardable(),
        raft::<DescribeQuorumRequest>(),
        deferred(partitions::alter_partition),
        deferred(features::update).forwardable(),
        Route::new(envelope::open),
        any_node(controllers::describe_cluster),
        deferred(brokers::register),
        deferred(brokers::heartbeat).priority(),
        deferred(brokers::unregister).forwardable(),
        active(producer_ids::allocate).forwardable(),
        active(controllers::register),
        active(partitions::assign_directories),
        raft::<AddRaftVoterRequest>(),
        raft::<RemoveRaftVoterRequest>(),
        active(controllers::unregister).forwardable(),
        Route {
            spec: ApiSpec::extension(ExtensionApi::DescribeBrokers)
                .limit(describe_brokers::MAX_REQUEST_BYTES),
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
    role: &mut Role,
    turn: &mut Turn<'_, '_>,
    id: ReplyId,
    request: ServiceRequest,
    envelope: Option<envelope::Forwarded>,
) -> Result<(), i16> {
    let route = ROUTES
        .iter()
        .find(|route| route.spec.key() == request.key())
        .filter(|route| if envelope.is_some() { route.is_forwardable } else { route.is_direct })
        .ok_or(code::INVALID_REQUEST)?;
    if !route.spec.versions.contains(&request.version()) {
        return Err(code::UNSUPPORTED_VERSION);
    }
    // Only an Envelope dispatches a second request in the same event.
    let forwarder = turn.requester.take().map(|outer| outer.context.principal);
    turn.requester = Some(Requester { context: request.context().clone(), forwarder });
    let reply = Reply { id, request, envelope, encode_error: route.encode_error };
    if let Some(reply) = reply.authorize(turn) {
        (route.handle)(role, turn, reply);
    }
    Ok(())
}

type Handler = Box<dyn Fn(&mut Role, &mut Turn<'_, '_>, Reply) + Send + Sync>;

struct Route {
    spec: ApiSpec,
    handle: Handler,
    encode_error: fn(&ServiceRequest, &ApiError) -> Option<Bytes>,
    is_direct: bool,
    is_forwardable: bool,
}

impl Route {
    fn new<R: Api>(
        handle: impl Fn(&mut Role, &mut Turn<'_, '_>, Responder<R>) + Send + Sync + 'static,
    ) -> Route {
        Route {
            spec: ApiSpec::new(R::API),
            handle: Box::new(move |role, turn, reply| {
                if let Some(responder) = reply.decode(turn) {
                    handle(role, turn, responder);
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
    Route::new(move |role, turn, responder: Responder<R>| match role.active(turn) {
        Ok(active) => {
            turn.requests.open.insert(responder.reply.id, responder.reply.clone());
            handle(active, turn, responder);
        }
        Err(error) => responder.respond_now(turn, Err(error)),
    })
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
