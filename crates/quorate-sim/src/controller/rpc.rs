//! The requests of brokers and admin clients, and their encoding.

use bytes::{Bytes, BytesMut};
pub(super) use quorate_core::message::code;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::Message;
use quorate_wire::frame::{SIZE_LEN, encode_request};
use quorate_wire::message::{self as wire, ResponseHeader, response_header_version};

macro_rules! apis {
    ($($api:ident($request:ty),)*) => {
        #[derive(Debug)]
        pub(super) enum Body {
            $($api($request),)*
            /// Quorate's own request for the active controller's view.
            DescribeBrokers,
        }

        #[derive(Debug)]
        pub(super) enum Response {
            $($api(<$request as wire::Request>::Response),)*
            DescribeBrokers(Box<wire::DescribeBrokersResponse>),
            /// An Envelope response without an embedded response.
            EnvelopeError(i16),
        }

        impl Body {
            fn encode(&self, version: i16, id: i32) -> Bytes {
                match self {
                    $(Body::$api(request) => encode(request, version, id),)*
                    Body::DescribeBrokers => encode_describe_brokers(id),
                }
            }

            fn decode(&self, frame: Bytes, version: i16, id: i32) -> Result<Response, String> {
                match self {
                    $(Body::$api(_) => decode::<$request>(frame, version, id).map(Response::$api),)*
                    Body::DescribeBrokers => decode_describe_brokers(frame),
                }
            }
        }
    };
}

apis! {
    Register(wire::BrokerRegistrationRequest),
    Heartbeat(wire::BrokerHeartbeatRequest),
    AlterPartition(wire::AlterPartitionRequest),
    ProducerIds(wire::AllocateProducerIdsRequest),
    CreateTopics(wire::CreateTopicsRequest),
    DeleteTopics(wire::DeleteTopicsRequest),
    Reassign(wire::AlterPartitionReassignmentsRequest),
    ElectLeaders(wire::ElectLeadersRequest),
    AlterConfigs(wire::IncrementalAlterConfigsRequest),
    UpdateFeatures(wire::UpdateFeaturesRequest),
    AssignDirectories(wire::AssignReplicasToDirsRequest),
    DescribeQuorum(wire::DescribeQuorumRequest),
    RegisterController(wire::ControllerRegistrationRequest),
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) body: Body,
    pub(super) version: i16,
    /// Whether it is sent in an Envelope (KIP-590).
    pub(super) is_forwarded: bool,
}

impl Request {
    pub(super) fn new(version: i16, body: Body) -> Request {
        Request { body, version, is_forwarded: false }
    }

    /// Encodes a frame without its size. An embedded request gets another correlation id.
    pub(super) fn encode(&self, id: i32) -> Bytes {
        if !self.is_forwarded {
            return self.body.encode(self.version, id);
        }
        let (kind, name) = ("User".to_owned(), "admin".to_owned());
        let mut principal = BytesMut::zeroed(size_of::<i16>());
        let data = wire::DefaultPrincipalData { kind, name, ..Default::default() };
        data.encode(0, &mut principal).expect("the names are short");
        let envelope = wire::EnvelopeRequest {
            request_data: self.body.encode(self.version, id + 1),
            request_principal: Some(principal.freeze()),
            client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
            ..Default::default()
        };
        encode(&envelope, 0, id)
    }

    pub(super) fn decode_response(&self, id: i32, frame: Bytes) -> Result<Response, String> {
        if !self.is_forwarded {
            return self.body.decode(frame, self.version, id);
        }
        let envelope = decode::<wire::EnvelopeRequest>(frame, 0, id)?;
        if envelope.error_code != code::NONE {
            return Ok(Response::EnvelopeError(envelope.error_code));
        }
        let embedded = envelope.response_data.unwrap_or_default();
        let response = self.body.decode(embedded, self.version, id + 1)?;
        if response.has(code::NOT_CONTROLLER) {
            return Err("NOT_CONTROLLER is embedded, so the broker would not retry".to_owned());
        }
        Ok(response)
    }
}

impl Response {
    /// Whether this error code is that of the response, of a topic or of an ISR change.
    pub(super) fn has(&self, code: i16) -> bool {
        match self {
            Response::Register(it) => it.error_code == code,
            Response::Heartbeat(it) => it.error_code == code,
            Response::ProducerIds(it) => it.error_code == code,
            Response::DescribeQuorum(it) => it.error_code == code,
            Response::RegisterController(it) => it.error_code == code,
            Response::Reassign(it) => it.error_code == code,
            Response::ElectLeaders(it) => it.error_code == code,
            Response::AssignDirectories(it) => it.error_code == code,
            Response::UpdateFeatures(it) => it.error_code == code,
            Response::AlterConfigs(it) => it.responses.iter().any(|it| it.error_code == code),
            Response::DescribeBrokers(view) => view.error_code == code,
            Response::EnvelopeError(error) => *error == code,
            Response::CreateTopics(it) => it.topics.iter().any(|it| it.error_code == code),
            Response::DeleteTopics(it) => it.responses.iter().any(|it| it.error_code == code),
            Response::AlterPartition(it) => {
                let mut partitions = it.topics.iter().flat_map(|topic| &topic.partitions);
                it.error_code == code || partitions.any(|it| it.error_code == code)
            }
        }
    }
}

fn encode<R: wire::Request>(request: &R, version: i16, id: i32) -> Bytes {
    let parts = encode_request(version, id, "sim", request).expect("the version fits the request");
    Bytes::from(parts.concat()).split_off(SIZE_LEN)
}

const DESCRIBE_BROKERS: ExtensionRequest = ExtensionRequest::DescribeBrokers { only: None };

fn encode_describe_brokers(id: i32) -> Bytes {
    let parts = DESCRIBE_BROKERS.encode(id, "sim", None).expect("the client id is short");
    Bytes::from(parts.concat()).split_off(SIZE_LEN)
}

fn decode_describe_brokers(frame: Bytes) -> Result<Response, String> {
    let response = DESCRIBE_BROKERS.decode_response(frame).map_err(|error| error.to_string())?;
    let ExtensionResponse::DescribeBrokers(result) = response else {
        unreachable!("a response has the API of its request");
    };
    let view = result.unwrap_or_else(|error| wire::DescribeBrokersResponse {
        error_code: error.0,
        ..Default::default()
    });
    Ok(Response::DescribeBrokers(Box::new(view)))
}

fn decode<R: wire::Request>(
    mut frame: Bytes,
    version: i16,
    id: i32,
) -> Result<R::Response, String> {
    let header = ResponseHeader::decode(response_header_version(R::API, version), &mut frame);
    let found = header.map_err(|error| error.to_string())?.correlation_id;
    if found != id {
        return Err(format!("the correlation id is {found}, expected {id}"));
    }
    R::Response::decode_exact(version, frame).map_err(|error| error.to_string())
}
