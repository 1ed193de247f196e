//! Controller registrations, and DescribeCluster, through which tools find them (KIP-919).

mod registrar;

use quorate_wire::UnknownTags;
use quorate_wire::message::{
    ControllerRegistrationRequest, ControllerRegistrationResponse, DescribeClusterBroker,
    DescribeClusterRequest, DescribeClusterResponse, UnregisterControllerRequest,
    UnregisterControllerResponse,
};
use quorate_wire::metadata::{
    MetadataRecord, RegisterControllerRecord, UnregisterControllerRecord,
};

pub(crate) use self::registrar::Registrar;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::unusable_error;
use crate::turn::error::{ApiError, code};
use crate::turn::request::Responder;

const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;

/// Handles ControllerRegistration. It replaces any earlier registration of the node.
pub(crate) fn register(
    turn: &mut Turn<'_, '_>,
    request: &ControllerRegistrationRequest,
) -> Result<ControllerRegistrationResponse, ApiError> {
    if !turn.metadata_version().supports_controller_registration() {
        let message = "The version of API is not supported.";
        return Err(ApiError::new(code::UNSUPPORTED_VERSION, message));
    }
    check_registration(request).map_err(|text| ApiError::new(code::INVALID_REGISTRATION, text))?;
    let mut record = RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        end_points: request.listeners.clone(),
        features: request.features.clone(),
        ..Default::default()
    };
    // A tag of the request schema can mean something else in the record schema.
    record.end_points.iter_mut().for_each(|listener| listener.unknown = UnknownTags::default());
    record.features.iter_mut().for_each(|feature| feature.unknown = UnknownTags::default());
    turn.append_atomic([MetadataRecord::RegisterController(record)])?;
    Ok(ControllerRegistrationResponse::default())
}

/// Differs from Kafka, which checks nothing: Java nodes must be able to use the record.
fn check_registration(request: &ControllerRegistrationRequest) -> Result<(), String> {
    if request.controller_id < 0 {
        return Err(format!("The controller id {} is negative.", request.controller_id));
    }
    for listener in &request.listeners {
        let (name, protocol) = (&listener.name, listener.security_protocol);
        if name.is_empty() {
            return Err("A listener has no name.".to_owned());
        }
        if !(0..=3).contains(&protocol) {
            return Err(format!("Listener {name} has the unknown security protocol {protocol}."));
        }
    }
    Ok(())
}

/// Handles UnregisterController (KIP-1312). A controller that is still running registers again.
pub(crate) fn unregister(
    turn: &mut Turn<'_, '_>,
    request: &UnregisterControllerRequest,
) -> Result<UnregisterControllerResponse, ApiError> {
    let controller_id = request.controller_id;
    if controller_id == turn.config.node.0 {
        let message = "Controller cannot unregister itself while it is active.";
        return Err(ApiError::new(code::INVALID_REQUEST, message));
    }
    if !turn.metadata_version().supports_controller_unregistration() {
        let message =
            "The current MetadataVersion is too old to support controller unregistration.";
        return Err(ApiError::new(code::UNSUPPORTED_VERSION, message));
    }
    if turn.latest().controller(controller_id).is_none() {
        let message = format!("Controller ID {controller_id} is not currently registered.");
        return Err(ApiError::new(code::CONTROLLER_ID_NOT_REGISTERED, message));
    }
    let record = UnregisterControllerRecord { controller_id, ..Default::default() };
    turn.append_atomic([MetadataRecord::UnregisterController(record)])?;
    audit!(turn, controller = controller_id, "unregistered controller");
    Ok(UnregisterControllerResponse::default())
}

/// Handles DescribeCluster, from the committed registrations.
pub(crate) fn describe_cluster(
    turn: &mut Turn<'_, '_>,
    responder: Responder<DescribeClusterRequest>,
) {
    let result = check_describe(turn, &responder).map(|()| describe(turn, &responder));
    responder.respond_now(turn, result);
}

fn check_describe(
    turn: &Turn<'_, '_>,
    responder: &Responder<DescribeClusterRequest>,
) -> Result<(), ApiError> {
    if let Some(failure) = turn.image.failure() {
        return Err(unusable_error(turn.config, &format!("cannot replay {failure}")));
    }
    let unsupported = |message| Err(ApiError::new(code::UNSUPPORTED_VERSION, message));
    let Some(version) = turn.image.committed_summary().metadata_version() else {
        return unsupported(
            "There is no finalized MetadataVersion, so direct-to-controller communication is not \
             supported.",
        );
    };
    if !version.supports_controller_registration() {
        return unsupported(
            "Direct-to-controller communication is not supported with the current MetadataVersion.",
        );
    }
    match responder.request().endpoint_type {
        CONTROLLER_ENDPOINTS => Ok(()),
        BROKER_ENDPOINTS => Err(ApiError::new(
            match responder.version() {
                0 => code::INVALID_REQUEST,
                _ => code::MISMATCHED_ENDPOINT_TYPE,
            },
            "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of \
             type BROKER",
        )),
        other => Err(ApiError::new(
            code::UNSUPPORTED_ENDPOINT_TYPE,
            format!("Unsupported endpoint type {other}"),
        )),
    }
}

/// Lists the controllers that have the listener on which the request arrived.
fn describe(
    turn: &Turn<'_, '_>,
    responder: &Responder<DescribeClusterRequest>,
) -> DescribeClusterResponse {
    let listener = responder.reply.request.context().listener.as_str();
    let mut response = DescribeClusterResponse {
        endpoint_type: CONTROLLER_ENDPOINTS,
        cluster_id: turn.config.cluster_id.clone(),
        ..Default::default()
    };
    for controller in turn.image.committed_summary().controllers() {
        let mut endpoints = controller.end_points.iter();
        let endpoint = endpoints.find(|endpoint| endpoint.name.eq_ignore_ascii_case(listener));
        let Some(endpoint) = endpoint else { continue };
        response.brokers.push(DescribeClusterBroker {
            broker_id: controller.controller_id,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            ..Default::default()
        });
        if turn.leader == Some(controller.controller_id) {
            response.controller_id = controller.controller_id;
        }
    }
    if responder.request().include_cluster_authorized_operations {
        response.cluster_authorized_operations = responder.access(turn).cluster_operations();
    }
    response
}
