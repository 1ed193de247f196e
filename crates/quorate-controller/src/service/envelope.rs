//! Envelope (KIP-590): a client's request that a broker forwards to the active controller.

use std::net::IpAddr;

use bytes::{Buf, Bytes};
use quorate_driver::service::{Principal, RequestContext, ServiceRequest};
use quorate_wire::Message;
use quorate_wire::message::{DefaultPrincipalData, EnvelopeRequest};

use super::apis;
use crate::service::State;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};
use crate::turn::forwarded::Forwarded;
use crate::turn::kafka3::{OldVersion, has_only_kafka_3};
use crate::turn::request::Responder;

/// Handles the embedded request as if the client had sent it to this listener.
pub(crate) fn open(
    state: &mut State,
    turn: &mut Turn<'_, '_>,
    envelope: Responder<EnvelopeRequest>,
) {
    let (id, outer) = (envelope.reply.id, &envelope.reply.request);
    let frame = &envelope.request().request_data;
    let (old_version, upgraded) =
        OldVersion::upgrade(frame).filter(|_| has_only_kafka_3(turn.latest())).unzip();
    let forwarded = Forwarded { outer: outer.response_format(), old_version };
    let result = embedded_request(
        envelope.request(),
        upgraded.unwrap_or_else(|| frame.clone()),
        outer.context().clone(),
    )
    .and_then(|request| apis::dispatch(state, turn, id, request, Some(forwarded)));
    if let Err(code) = result {
        envelope.respond_now(turn, Err(ApiError::bare(code)));
    }
}

fn embedded_request(
    envelope: &EnvelopeRequest,
    frame: Bytes,
    mut context: RequestContext,
) -> Result<ServiceRequest, i16> {
    let client = principal(envelope).ok_or(code::PRINCIPAL_DESERIALIZATION_FAILURE)?;
    context.principal = Principal::new(&client.kind, &client.name);
    context.is_token_authenticated = client.token_authenticated;
    context.address = address(&envelope.client_host_address).ok_or(code::INVALID_REQUEST)?;
    ServiceRequest::parse(frame, context).map_err(|_| code::UNSUPPORTED_VERSION)
}

/// Reads the format of Kafka's default principal builder: a version, then the data.
fn principal(envelope: &EnvelopeRequest) -> Option<DefaultPrincipalData> {
    let mut bytes = envelope.request_principal.clone()?;
    let version = bytes.try_get_i16().ok()?;
    DefaultPrincipalData::decode(version, &mut bytes).ok()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
