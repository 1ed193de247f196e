//! A request as JSON, and its encoding. Strings such as `@epoch:11` stand for values that differ
//! between the controllers.

use std::fmt;

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use quorate_wire::Message;
use quorate_wire::frame::{SIZE_LEN, encode_request};
use quorate_wire::json::{JsonError, from_json, to_json};
use quorate_wire::message::*;
use serde_json::{Value, json};

use super::mask::Symbols;

/// The client for which a broker forwards a request.
#[derive(Clone, Debug)]
pub(super) struct Client {
    /// `None` is a malformed principal.
    pub user: Option<String>,
    pub address: Vec<u8>,
    pub has_token: bool,
}

impl Client {
    pub(super) fn new(user: &str) -> Client {
        Client { user: Some(user.to_owned()), address: vec![127, 0, 0, 1], has_token: false }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Call {
    pub api: ApiKey,
    pub version: i16,
    pub body: Value,
    /// Set if the request is sent in an Envelope.
    pub client: Option<Client>,
}

impl Call {
    /// Creates a direct request of the newest version.
    pub(super) fn new(api: ApiKey, body: Value) -> Call {
        Call { api, version: *api.versions().end(), body, client: None }
    }

    /// Removes the fields that the request's version lacks.
    pub(super) fn trimmed(mut self) -> Result<Call> {
        while let Err(error) = self.encode(&Symbols::default()) {
            let surplus = error.downcast_ref::<JsonError>();
            let Some(surplus) = surplus.filter(|it| it.reason == "is not in this version") else {
                return Err(error.context(format!("cannot encode {self}")));
            };
            let path = format!("/{}", surplus.field.replace(['.', '['], "/").replace(']', ""));
            let removed = path.rsplit_once('/').and_then(|(parent, name)| {
                self.body.pointer_mut(parent)?.as_object_mut()?.shift_remove(name)
            });
            removed.with_context(|| format!("{path} is not in {self}"))?;
        }
        Ok(self)
    }

    pub(super) fn encode(&self, symbols: &Symbols) -> Result<Bytes> {
        let mut body = self.body.clone();
        symbols.resolve(&mut body);
        let frame = Bytes::from(encode(self.api, self.version, &body)?.concat());
        let Some(client) = &self.client else { return Ok(frame) };
        let mut principal = BytesMut::zeroed(2);
        if let Some(name) = client.user.clone() {
            let (kind, token_authenticated) = ("User".to_owned(), client.has_token);
            DefaultPrincipalData { kind, name, token_authenticated, ..Default::default() }
                .encode(0, &mut principal)?;
        }
        let envelope = EnvelopeRequest {
            request_data: frame.slice(SIZE_LEN..),
            request_principal: Some(principal.freeze()),
            client_host_address: client.address.clone().into(),
            ..Default::default()
        };
        Ok(encode_request(0, 1, "broker", &envelope)?.concat().into())
    }

    /// Decodes the response to this request.
    pub(super) fn decode(&self, mut frame: Bytes) -> Result<Value> {
        if self.client.is_some() {
            ResponseHeader::decode(response_header_version(ApiKey::Envelope, 0), &mut frame)?;
            let envelope = EnvelopeResponse::decode_exact(0, frame)?;
            match envelope.response_data {
                Some(data) if envelope.error_code == 0 => frame = data,
                _ => return Ok(json!({"envelope": to_json(&envelope, 0)})),
            }
        }
        ResponseHeader::decode(response_header_version(self.api, self.version), &mut frame)?;
        decode(self.api, self.version, frame)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} v{} {}", self.api.name(), self.version, self.body)?;
        self.client.iter().try_for_each(|client| write!(f, " for {client:?}"))
    }
}

macro_rules! codecs {
    ($($request:ident)*) => {
        /// The APIs of a controller's listener, except for Envelope.
        pub(super) const APIS: &[ApiKey] = &[$($request::API),*];

        fn encode(api: ApiKey, version: i16, body: &Value) -> Result<Vec<Bytes>> {
            Ok(match api {
                $($request::API => {
                    encode_request(version, 2, "oracle", &from_json::<$request>(version, body)?)?
                })*
                _ => bail!("a controller does not serve {api:?}"),
            })
        }

        fn decode(api: ApiKey, version: i16, body: Bytes) -> Result<Value> {
            Ok(match api {
                $($request::API => {
                    to_json(&<$request as Request>::Response::decode_exact(version, body)?, version)
                })*
                _ => bail!("a controller does not serve {api:?}"),
            })
        }
    };
}

codecs! {
    FetchRequest SaslHandshakeRequest ApiVersionsRequest CreateTopicsRequest DeleteTopicsRequest
    DescribeAclsRequest CreateAclsRequest DeleteAclsRequest DescribeConfigsRequest
    AlterConfigsRequest SaslAuthenticateRequest CreatePartitionsRequest CreateDelegationTokenRequest
    RenewDelegationTokenRequest ExpireDelegationTokenRequest DescribeDelegationTokenRequest
    ElectLeadersRequest IncrementalAlterConfigsRequest AlterPartitionReassignmentsRequest
    ListPartitionReassignmentsRequest AlterClientQuotasRequest DescribeUserScramCredentialsRequest
    AlterUserScramCredentialsRequest VoteRequest BeginQuorumEpochRequest EndQuorumEpochRequest
    DescribeQuorumRequest AlterPartitionRequest UpdateFeaturesRequest FetchSnapshotRequest
    DescribeClusterRequest BrokerRegistrationRequest BrokerHeartbeatRequest UnregisterBrokerRequest
    AllocateProducerIdsRequest ControllerRegistrationRequest AssignReplicasToDirsRequest
    AddRaftVoterRequest RemoveRaftVoterRequest UpdateRaftVoterRequest UnregisterControllerRequest
}
