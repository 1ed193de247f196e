//! The server's side of a SASL login, without I/O or cryptography (KIP-43, KIP-152, KIP-368).
//!
//! A [`Handshake`] sees every frame of a client that has not authenticated. It permits one
//! ApiVersions request, then SaslHandshake, then the mechanism's tokens, and nothing else.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_wire::Message;
use quorate_wire::frame::encode_response;
use quorate_wire::message::{
    ApiKey, RequestHeader, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};

use crate::server::encode_rejection;
use crate::service::{Principal, ResponseFormat};

/// The listener does not offer the mechanism.
pub const UNSUPPORTED_SASL_MECHANISM: ErrorCode = ErrorCode::UNSUPPORTED_SASL_MECHANISM;
/// The request is not valid at this point, or the listener does not use SASL.
pub const ILLEGAL_SASL_STATE: ErrorCode = ErrorCode::ILLEGAL_SASL_STATE;
/// The credentials were rejected. A replica also reports this for a peer with which TLS failed.
pub const SASL_AUTHENTICATION_FAILED: ErrorCode = ErrorCode::SASL_AUTHENTICATION_FAILED;

/// The size limit of the frames before the mechanism's tokens.
const MAX_PREAMBLE_BYTES: usize = 4 << 10;
/// The most frames in one login. Kerberos needs the most: five.
pub const MAX_FRAMES: usize = 16;

/// The state of one login.
#[derive(Debug)]
pub struct Handshake {
    mechanisms: Vec<&'static str>,
    max_token_bytes: usize,
    /// The mechanism and principal that a re-authentication must keep.
    previous: Option<(&'static str, Principal)>,
    state: State,
    frames: usize,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Start {
        allows_versions: bool,
    },
    /// After SaslHandshake v0, tokens are bare frames.
    Tokens {
        mechanism: &'static str,
        is_bare: bool,
    },
    /// The caller is evaluating a token. A bare token has no response format.
    Evaluating {
        mechanism: &'static str,
        format: Option<ResponseFormat>,
    },
    Ended,
}

/// The action for a frame. Frames to send include their size prefix.
pub enum Step {
    /// Respond to the frame as to any ApiVersions request.
    ApiVersions,
    /// Send this frame.
    Respond(Vec<Bytes>),
    /// Give the token to the mechanism. Pass the result to [`Handshake::challenge`],
    /// [`Handshake::succeed`] or [`Handshake::fail`].
    Evaluate {
        /// The mechanism, which stays the same throughout a login.
        mechanism: &'static str,
        /// The client's message. It can contain a password.
        token: Bytes,
    },
}

/// The end of a failed login. Send the response, which may be empty, and close the connection.
#[derive(Debug)]
pub struct Rejection {
    /// The last frame.
    pub response: Vec<Bytes>,
    /// The reason, for the log. It quotes nothing from a token.
    pub reason: String,
}

impl Rejection {
    /// Creates a rejection without a response.
    pub fn silent(reason: impl Into<String>) -> Rejection {
        Rejection { response: Vec::new(), reason: reason.into() }
    }
}

impl Handshake {
    /// Starts a login. For a re-authentication, `previous` has the session's mechanism and
    /// principal.
    pub fn new(
        mechanisms: Vec<&'static str>,
        max_token_bytes: usize,
        previous: Option<(&'static str, Principal)>,
    ) -> Handshake {
        let state = State::Start { allows_versions: previous.is_none() };
        Handshake { mechanisms, max_token_bytes, previous, state, frames: 0 }
    }

    /// The size limit of the next frame.
    pub fn max_frame_bytes(&self) -> usize {
        match self.state {
            State::Tokens { .. } => self.max_token_bytes,
            _ => MAX_PREAMBLE_BYTES,
        }
    }

    /// Handles a frame, given without its size prefix.
    ///
    /// # Errors
    /// The frame is malformed or out of order. All later frames are rejected too.
    pub fn on_frame(&mut self, mut frame: Bytes) -> Result<Step, Rejection> {
        let state = std::mem::replace(&mut self.state, State::Ended);
        self.frames += 1;
        if self.frames > MAX_FRAMES {
            return Err(Rejection::silent("the SASL exchange has too many steps"));
        }
        if let State::Tokens { mechanism, is_bare: true } = state {
            return self.evaluate(mechanism, None, frame);
        }
        // A decoding error could quote a token that was sent in the wrong place.
        let malformed = || Rejection::silent("malformed request before authentication");
        let header = RequestHeader::read(&mut frame).map_err(|_| malformed())?;
        let api = ApiKey::from_code(header.request_api_key).ok_or_else(malformed)?;
        let version = header.request_api_version;
        let format = ResponseFormat { api, version, correlation_id: header.correlation_id };
        match (state, api) {
            (State::Start { allows_versions: true }, ApiKey::ApiVersions) => {
                // After UNSUPPORTED_VERSION, the client tries a lower version.
                self.state = State::Start { allows_versions: !api.versions().contains(&version) };
                Ok(Step::ApiVersions)
            }
            (State::Start { .. }, ApiKey::SaslHandshake) => {
                let request = SaslHandshakeRequest::decode(version, &mut frame);
                self.select(&request.map_err(|_| malformed())?.mechanism, format)
            }
            (State::Tokens { mechanism, .. }, ApiKey::SaslAuthenticate) => {
                let request = SaslAuthenticateRequest::decode(version, &mut frame);
                self.evaluate(mechanism, Some(format), request.map_err(|_| malformed())?.auth_bytes)
            }
            (State::Tokens { .. }, _) => Err(Rejection {
                response: match api {
                    ApiKey::SaslHandshake => handshake_response(format, ILLEGAL_SASL_STATE, &[]),
                    _ => encode_rejection(format, ILLEGAL_SASL_STATE).unwrap_or_default(),
                },
                reason: format!("unexpected {} request during the SASL exchange", api.name()),
            }),
            _ => Err(Rejection::silent(format!(
                "{} request without a SASL login; check the client's security protocol",
                api.name()
            ))),
        }
    }

    /// Returns the frame that carries the mechanism's next challenge.
    pub fn challenge(&mut self, challenge: Vec<u8>) -> Vec<Bytes> {
        let Some((mechanism, format)) = self.end_evaluation() else { return Vec::new() };
        self.state = State::Tokens { mechanism, is_bare: format.is_none() };
        token_response(format, challenge, Duration::ZERO)
    }

    /// Returns the last frame of a successful login. `lifetime` is the time until the client must
    /// authenticate again.
    ///
    /// # Errors
    /// A re-authentication has changed the principal, or no token was being evaluated.
    pub fn succeed(
        &mut self,
        response: Vec<u8>,
        principal: &Principal,
        lifetime: Option<Duration>,
    ) -> Result<Vec<Bytes>, Rejection> {
        if let Some((_, old)) = self.previous.as_ref().filter(|(_, old)| old != principal) {
            let [old, new] = [old, principal].map(|p| format!("{}.{}", p.kind(), p.name()));
            let message =
                format!("Cannot change principals during re-authentication from {old}: {new}");
            return Err(self.fail(&message));
        }
        let evaluated = self.end_evaluation();
        let (_, format) = evaluated.ok_or_else(|| Rejection::silent("the login has ended"))?;
        Ok(token_response(format, response, lifetime.unwrap_or_default()))
    }

    /// Ends the login with a message for the client.
    pub fn fail(&mut self, message: &str) -> Rejection {
        let body = SaslAuthenticateResponse {
            error_code: SASL_AUTHENTICATION_FAILED.0,
            error_message: Some(message.to_owned()),
            ..Default::default()
        };
        let format = self.end_evaluation().and_then(|(_, format)| format);
        let response = format.map(|format| encode(format, &body)).unwrap_or_default();
        Rejection { response, reason: message.to_owned() }
    }

    fn select(&mut self, name: &str, format: ResponseFormat) -> Result<Step, Rejection> {
        let respond = |error| handshake_response(format, error, &self.mechanisms);
        let Some(&mechanism) = self.mechanisms.iter().find(|mechanism| **mechanism == name) else {
            // RFC 4422 limits a name to 20 characters.
            let name: String = name.chars().take(20).collect();
            let reason = format!("the mechanism '{name}' is not in sasl.enabled.mechanisms");
            return Err(Rejection { response: respond(UNSUPPORTED_SASL_MECHANISM), reason });
        };
        self.state = State::Tokens { mechanism, is_bare: format.version == 0 };
        Ok(Step::Respond(respond(ErrorCode::NONE)))
    }

    fn evaluate(
        &mut self,
        mechanism: &'static str,
        format: Option<ResponseFormat>,
        token: Bytes,
    ) -> Result<Step, Rejection> {
        if let Some((old, _)) = self.previous.as_ref().filter(|(old, _)| *old != mechanism) {
            return Err(Rejection::silent(format!(
                "re-authentication cannot change the mechanism from {old} to {mechanism}"
            )));
        }
        self.state = State::Evaluating { mechanism, format };
        Ok(Step::Evaluate { mechanism, token })
    }

    fn end_evaluation(&mut self) -> Option<(&'static str, Option<ResponseFormat>)> {
        match std::mem::replace(&mut self.state, State::Ended) {
            State::Evaluating { mechanism, format } => Some((mechanism, format)),
            _ => None,
        }
    }
}

fn handshake_response(format: ResponseFormat, error: ErrorCode, mechanisms: &[&str]) -> Vec<Bytes> {
    let mechanisms = mechanisms.iter().map(|name| (*name).to_owned()).collect();
    encode(format, &SaslHandshakeResponse { error_code: error.0, mechanisms, ..Default::default() })
}

fn token_response(
    format: Option<ResponseFormat>,
    token: Vec<u8>,
    lifetime: Duration,
) -> Vec<Bytes> {
    let Some(format) = format else {
        let size = u32::try_from(token.len()).unwrap_or(u32::MAX);
        return vec![Bytes::copy_from_slice(&size.to_be_bytes()), token.into()];
    };
    let body = SaslAuthenticateResponse {
        auth_bytes: token.into(),
        session_lifetime_ms: i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
        ..Default::default()
    };
    encode(format, &body)
}

/// Only a rejection can fail to encode: its version is unsupported, or its message is too long.
fn encode<M: Message>(format: ResponseFormat, body: &M) -> Vec<Bytes> {
    encode_response(format.api, format.version, format.correlation_id, body).unwrap_or_default()
}
