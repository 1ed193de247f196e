//! The frames that a listener accepts before a SASL login.
//!
//! Each step is a frame, either raw or well-formed, and the mechanism's verdict on it. Only
//! ApiVersions and the SASL exchange get through, in order, and nothing does after the end.

use bytes::Bytes;
use quorate_rpc::sasl::{Handshake, MAX_FRAMES, Step};
use quorate_rpc::service::Principal;
use quorate_wire::frame::encode_request;
use quorate_wire::message::{ApiKey, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::source::{DECODER, Source, within_bounds};

const MECHANISMS: [&str; 2] = ["PLAIN", "SCRAM-SHA-256"];

pub(super) fn run(data: &[u8]) {
    let mut source = Source::new(data);
    let user = |name| Principal::new("User", name);
    let previous = source.flag().then(|| (MECHANISMS[0], user("a")));
    let is_renewal = previous.is_some();
    let mut handshake = Handshake::new(MECHANISMS.to_vec(), 1 << 16, previous);
    let (mut frames, mut is_selected, mut has_ended) = (0, false, false);
    while !source.is_empty() {
        let frame = next_frame(&mut source);
        let is = |api: ApiKey| frame.starts_with(&api.code().to_be_bytes());
        assert!(is_selected || handshake.max_frame_bytes() <= 4096);
        let step = within_bounds(frame.len(), DECODER, || handshake.on_frame(frame.clone()));
        frames += 1;
        assert!(step.is_err() || (!has_ended && frames <= MAX_FRAMES));
        let response = match step {
            Err(rejection) => {
                has_ended = true;
                rejection.response
            }
            Ok(Step::Respond(response)) => {
                assert!(is(ApiKey::SaslHandshake) && !is_selected && !response.is_empty());
                is_selected = true;
                response
            }
            Ok(Step::Evaluate { mechanism, .. }) => {
                assert!(is_selected && (!is_renewal || mechanism == MECHANISMS[0]));
                let verdict = source.below(4);
                has_ended = verdict > 0;
                match verdict {
                    0 => handshake.challenge(vec![1]),
                    1 => handshake.fail("no").response,
                    _ => {
                        let name = if verdict == 2 { "a" } else { "b" };
                        let result = handshake.succeed(vec![2], &user(name), None);
                        assert_eq!(result.is_ok(), !is_renewal || name == "a");
                        result.unwrap_or_else(|rejection| rejection.response)
                    }
                }
            }
            Ok(_) => {
                assert!(is(ApiKey::ApiVersions) && !is_selected && !is_renewal);
                Vec::new()
            }
        };
        if let Some((size, body)) = response.concat().split_first_chunk() {
            assert_eq!(u32::from_be_bytes(*size) as usize, body.len());
        }
        // Success needs a token that is being evaluated.
        assert!(!has_ended || handshake.succeed(Vec::new(), &user("a"), None).is_err());
    }
}

fn next_frame(source: &mut Source<'_>) -> Bytes {
    let version = i16::from(source.flag());
    let parts = match source.below(3) {
        0 => {
            let mechanism = source.pick(&[MECHANISMS[0], MECHANISMS[1], "other"]).to_owned();
            encode_request(
                version,
                1,
                "",
                &SaslHandshakeRequest { mechanism, ..Default::default() },
            )
        }
        1 => {
            let auth_bytes = Bytes::copy_from_slice(source.take_counted());
            let request = SaslAuthenticateRequest { auth_bytes, ..Default::default() };
            encode_request(version + 1, 2, "", &request)
        }
        _ => return Bytes::copy_from_slice(source.take_counted()),
    };
    Bytes::from(parts.expect("the request is valid").concat()).slice(4..)
}
