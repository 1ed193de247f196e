//! Replaces the endpoints in request frames with a closed loopback port.
//!
//! This runs after a mutation and uses the node's own decoders, so they still see every damaged
//! endpoint. Bytes that do not decode pass unchanged, because the node rejects them too.

use bytes::{Bytes, BytesMut};
use quorate_wire::Message;
use quorate_wire::frame::next_frame;
use quorate_wire::message::{self as wire, ApiKey, RequestHeader};

use crate::closed_port;

const HOST: &str = "127.0.0.1";

/// Confines every frame in `stream`. A damaged size prefix can split a frame into several.
pub(super) fn confine(stream: &[u8]) -> Vec<u8> {
    let (mut rest, mut confined) = (BytesMut::from(stream), Vec::new());
    while let Ok(Some(frame)) = next_frame(&mut rest, usize::MAX) {
        let frame = confine_request(frame);
        confined.extend(i32::try_from(frame.len()).expect("a small frame").to_be_bytes());
        confined.extend(frame);
    }
    confined.extend(rest);
    confined
}

fn confine_request(frame: Bytes) -> Bytes {
    let mut body = frame.clone();
    let Ok(header) = RequestHeader::read(&mut body) else { return frame };
    let version = header.request_api_version;
    macro_rules! replace {
        ($request:ident.$field:ident) => {
            rewrite(frame, body, version, |request: &mut wire::$request| {
                for listener in &mut request.$field {
                    (listener.host, listener.port) = (HOST.to_owned(), closed_port());
                }
            })
        };
    }
    match ApiKey::from_code(header.request_api_key) {
        Some(ApiKey::Fetch) => replace!(FetchRequest.listeners),
        Some(ApiKey::BeginQuorumEpoch) => replace!(BeginQuorumEpochRequest.leader_endpoints),
        Some(ApiKey::EndQuorumEpoch) => replace!(EndQuorumEpochRequest.leader_endpoints),
        Some(ApiKey::AddRaftVoter) => replace!(AddRaftVoterRequest.listeners),
        Some(ApiKey::UpdateRaftVoter) => replace!(UpdateRaftVoterRequest.listeners),
        Some(ApiKey::BrokerRegistration) => replace!(BrokerRegistrationRequest.listeners),
        Some(ApiKey::ControllerRegistration) => replace!(ControllerRegistrationRequest.listeners),
        Some(ApiKey::Envelope) => {
            rewrite(frame, body, version, |request: &mut wire::EnvelopeRequest| {
                request.request_data = confine_request(request.request_data.clone());
            })
        }
        _ => frame,
    }
}

/// Changes the message in `body`, a suffix of `frame`. Keeps the header and any trailing bytes.
fn rewrite<M: Message + Clone + PartialEq>(
    frame: Bytes,
    mut body: Bytes,
    version: i16,
    change: impl FnOnce(&mut M),
) -> Bytes {
    let mut rewritten = BytesMut::from(&frame[..frame.len() - body.len()]);
    let Ok(original) = M::decode(version, &mut body) else { return frame };
    let mut message = original.clone();
    change(&mut message);
    if message == original {
        return frame;
    }
    message.encode(version, &mut rewritten).expect("a decoded message encodes");
    rewritten.extend(body);
    rewritten.freeze()
}

#[cfg(test)]
mod tests {
    use quorate_wire::frame::encode_request;

    use super::*;

    #[test]
    fn endpoints_are_replaced_in_envelopes_and_later_frames_and_other_bytes_stay() {
        let stream = |host: &str, port| {
            let listener = wire::Listener { host: host.to_owned(), port, ..Default::default() };
            let add = wire::AddRaftVoterRequest { listeners: vec![listener], ..Default::default() };
            let add = encode_request(1, 1, "test", &add).unwrap().concat();
            let request_data = [&add[4..], b"trailing"].concat().into();
            let envelope = wire::EnvelopeRequest { request_data, ..Default::default() };
            let envelope = encode_request(0, 1, "test", &envelope).unwrap().concat();
            [envelope, vec![0, 0, 0, 1, 9], add, vec![0, 0, 1]].concat()
        };
        assert_eq!(confine(&stream("other.invalid", 1)), stream(HOST, closed_port()));
    }
}
