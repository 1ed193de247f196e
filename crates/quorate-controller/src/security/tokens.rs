//! Delegation tokens (KIP-48, KIP-373). A token's password is the HMAC of its id, which every node
//! computes from `delegation.token.secret.key`. The log does not contain it.

use std::collections::BTreeMap;

use bytes::Bytes;
use hmac::Hmac;
use quorate_core::Instant;
use quorate_driver::service::Principal;
use quorate_wire::message::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use quorate_wire::metadata::{DelegationTokenRecord, MetadataRecord, RemoveDelegationTokenRecord};
use sha2::{Digest, Sha256, Sha512};
use tracing::warn;

use super::scram::sign;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::authorizer::{Operation, Resource, principal_text};
use crate::turn::error::{ApiError, code};
use crate::turn::records::Records;
use crate::turn::request::{Reply, Responder};

/// The number of tokens that one step of the expiry check reads.
const STEP_TOKENS: usize = 1000;

/// The timestamps in the response to a client that may not make the request.
const NO_TIMESTAMP: i64 = -1;

/// The active controller's token index and expiry check.
pub(crate) struct Tokens {
    /// Token ids by the digest of their HMAC, so that the time of a lookup reveals nothing about
    /// the HMAC. It is built on first use.
    ids: Option<BTreeMap<[u8; 32], String>>,
    next_check: Option<Instant>,
    /// The last token read, while a check is in progress.
    cursor: Option<String>,
}

impl Tokens {
    pub(crate) fn new(turn: &Turn<'_, '_>) -> Tokens {
        let settings = &turn.config.security;
        let next_check = turn.now() + settings.token_check_interval;
        let next_check = settings.token_secret.is_some().then_some(next_check);
        Tokens { ids: None, next_check, cursor: None }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.next_check
    }

    /// Runs one step of the expiry check, if it is due.
    pub(crate) fn on_tick(&mut self, turn: &mut Turn<'_, '_>) {
        if self.next_check.is_none_or(|due| due > turn.now()) {
            return;
        }
        let (now, after, mut expired) = (turn.cx.wall_ms(), self.cursor.take(), Vec::new());
        for token in turn.latest().delegation_tokens(after.as_deref()).take(STEP_TOKENS) {
            if has_expired(&token, now) {
                expired.push(token.token_id.clone());
            }
            self.cursor = Some(token.token_id);
        }
        if self.cursor.is_none() {
            self.next_check = Some(turn.now() + turn.config.security.token_check_interval);
        }
        if !expired.is_empty()
            && let Err(error) = self.remove(turn, &expired)
        {
            warn!(error = error.message, "cannot remove expired delegation tokens");
        }
    }

    fn remove(&mut self, turn: &mut Turn<'_, '_>, ids: &[String]) -> Result<(), ApiError> {
        let secret = secret(turn)?;
        let records = ids.iter().cloned().map(|token_id| {
            let record = RemoveDelegationTokenRecord { token_id, ..Default::default() };
            MetadataRecord::RemoveDelegationToken(record)
        });
        turn.append(records.collect::<Vec<_>>())?;
        for token in ids {
            audit!(turn, token, "removing a delegation token");
        }
        if let Some(index) = &mut self.ids {
            for id in ids {
                index.remove(&digest(&hmac(secret, id)));
            }
        }
        Ok(())
    }

    /// Differs from Kafka, which reads committed tokens and so can renew a token that it has just
    /// removed.
    fn find(&mut self, turn: &Turn<'_, '_>, key: &[u8]) -> Result<DelegationTokenRecord, ApiError> {
        let secret = secret(turn)?;
        let ids = self.ids.get_or_insert_with(|| {
            let ids = turn.latest().delegation_tokens(None).map(|token| token.token_id);
            ids.map(|id| (digest(&hmac(secret, &id)), id)).collect()
        });
        let token = ids.get(&digest(key)).and_then(|id| turn.latest().delegation_token(id));
        token.ok_or(ApiError::bare(code::DELEGATION_TOKEN_NOT_FOUND))
    }

    fn issue(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &CreateDelegationTokenRequest,
        [owner, requester]: [&Principal; 2],
    ) -> Result<CreateDelegationTokenResponse, ApiError> {
        let (secret, settings) = (secret(turn)?, &turn.config().security);
        let renewers = request.renewers.iter();
        let are_users = renewers.clone().all(|renewer| renewer.principal_type == "User");
        require(are_users, code::INVALID_PRINCIPAL_TYPE)?;
        let now = turn.cx.wall_ms();
        let max =
            now.saturating_add(limit(request.max_lifetime_ms, settings.token_max_lifetime_ms));
        let token_id = turn.random_uuid().to_string();
        let token = DelegationTokenRecord {
            owner: principal_text(owner),
            requester: principal_text(requester),
            renewers: renewers.map(|renewer| format!("User:{}", renewer.principal_name)).collect(),
            issue_timestamp: now,
            max_timestamp: max,
            token_id: token_id.clone(),
            ..Default::default()
        };
        let expiry = store(turn, token, now.saturating_add(settings.token_renew_period_ms))?;
        let hmac = hmac(secret, &token_id);
        if let Some(ids) = &mut self.ids {
            ids.insert(digest(&hmac), token_id.clone());
        }
        Ok(CreateDelegationTokenResponse {
            issue_timestamp_ms: now,
            expiry_timestamp_ms: expiry,
            max_timestamp_ms: max,
            token_id,
            hmac,
            ..Default::default()
        })
    }
}

/// Handles CreateDelegationToken.
pub(crate) fn create(
    tokens: Result<&mut Tokens, ApiError>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreateDelegationTokenRequest>,
) {
    let (request, version) = (responder.request(), responder.version());
    let requester = responder.reply.request.context().principal.clone();
    let owner = match (&request.owner_principal_type, request.owner_principal_name.as_deref()) {
        (_, None | Some("")) => requester.clone(),
        (Some(kind), Some(name)) => Principal::new(kind, name),
        (None, _) => {
            return responder.respond_now(turn, Err(ApiError::bare(code::UNKNOWN_SERVER_ERROR)));
        }
    };
    let with_principals = |mut response: CreateDelegationTokenResponse| {
        response.principal_type = owner.kind().to_owned();
        response.principal_name = owner.name().to_owned();
        if version >= 3 {
            response.token_requester_principal_type = requester.kind().to_owned();
            response.token_requester_principal_name = requester.name().to_owned();
        }
        response
    };
    let failure = |error: ApiError, timestamp| CreateDelegationTokenResponse {
        error_code: error.code,
        issue_timestamp_ms: timestamp,
        expiry_timestamp_ms: timestamp,
        max_timestamp_ms: timestamp,
        ..Default::default()
    };
    let permission = check_client(&responder.reply).and_then(|()| {
        let (access, user) = (responder.access(turn), Resource::User(&principal_text(&owner)));
        let is_allowed = owner == requester || access.allows(Operation::CreateTokens, user);
        is_allowed.then_some(()).ok_or_else(|| user.denied())
    });
    match (permission, tokens) {
        (Err(error), _) => {
            responder.respond_now(turn, Ok(with_principals(failure(error, NO_TIMESTAMP))));
        }
        (_, Err(error)) => responder.respond_now(turn, Err(error)),
        (_, Ok(tokens)) => {
            let result = tokens.issue(turn, request, [&owner, &requester]);
            let response = with_principals(result.unwrap_or_else(|error| failure(error, 0)));
            responder.respond(turn, Ok(response));
        }
    }
}

/// Handles RenewDelegationToken.
pub(crate) fn renew(
    tokens: Result<&mut Tokens, ApiError>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<RenewDelegationTokenRequest>,
) {
    let response = |error_code, expiry_timestamp_ms| {
        Ok(RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() })
    };
    let tokens = match (check_client(&responder.reply), tokens) {
        (Err(error), _) => return responder.respond_now(turn, response(error.code, NO_TIMESTAMP)),
        (_, Err(error)) => return responder.respond_now(turn, Err(error)),
        (_, Ok(tokens)) => tokens,
    };
    let (request, now) = (responder.request(), turn.cx.wall_ms());
    let result = tokens.find(turn, &request.hmac).and_then(|token| {
        require(!has_expired(&token, now), code::DELEGATION_TOKEN_EXPIRED)?;
        check_renewer(&token, &responder.reply)?;
        let period = limit(request.renew_period_ms, turn.config.security.token_renew_period_ms);
        response(code::NONE, store(turn, token, now.saturating_add(period))?)
    });
    responder.respond(turn, result);
}

/// Handles ExpireDelegationToken. A negative period removes the token.
pub(crate) fn expire(
    tokens: Result<&mut Tokens, ApiError>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<ExpireDelegationTokenRequest>,
) {
    let response = |error_code, expiry_timestamp_ms| {
        Ok(ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, ..Default::default() })
    };
    let tokens = match (check_client(&responder.reply), tokens) {
        (Err(error), _) => return responder.respond_now(turn, response(error.code, NO_TIMESTAMP)),
        (_, Err(error)) => return responder.respond_now(turn, Err(error)),
        (_, Ok(tokens)) => tokens,
    };
    let (request, now) = (responder.request(), turn.cx.wall_ms());
    let result = tokens.find(turn, &request.hmac).and_then(|token| {
        check_renewer(&token, &responder.reply)?;
        if request.expiry_time_period_ms < 0 {
            tokens.remove(turn, &[token.token_id])?;
            return response(code::NONE, now);
        }
        require(!has_expired(&token, now), code::DELEGATION_TOKEN_EXPIRED)?;
        response(code::NONE, store(turn, token, now.saturating_add(request.expiry_time_period_ms))?)
    });
    responder.respond(turn, result);
}

/// Writes a token with a new expiry time, capped by its lifetime, and returns that time.
fn store(
    turn: &mut Turn<'_, '_>,
    mut token: DelegationTokenRecord,
    expiry: i64,
) -> Result<i64, ApiError> {
    let expiry = expiry.min(token.max_timestamp);
    token.expiration_timestamp = expiry;
    let mut records = Records::new(turn);
    records.push(MetadataRecord::DelegationToken(token))?;
    records.append(turn)?;
    Ok(expiry)
}

/// The client must be authenticated, and not by a token. A broker checks the former before it
/// forwards a request.
fn check_client(reply: &Reply) -> Result<(), ApiError> {
    let context = reply.request.context();
    let is_authenticated = reply.envelope.is_some() || context.principal != Principal::anonymous();
    let is_allowed = is_authenticated && !context.is_token_authenticated;
    require(is_allowed, code::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED)
}

fn check_renewer(token: &DelegationTokenRecord, reply: &Reply) -> Result<(), ApiError> {
    let client = principal_text(&reply.request.context().principal);
    let is_allowed = token.owner == client || token.renewers.contains(&client);
    require(is_allowed, code::DELEGATION_TOKEN_OWNER_MISMATCH)
}

/// Returns the secret key, if the cluster can use tokens.
fn secret<'a>(turn: &Turn<'a, '_>) -> Result<&'a str, ApiError> {
    let secret = turn.config().security.token_secret.as_ref();
    let secret = secret.ok_or(ApiError::bare(code::DELEGATION_TOKEN_AUTH_DISABLED))?;
    require(turn.metadata_version().supports_delegation_tokens(), code::UNSUPPORTED_VERSION)?;
    Ok(&secret.0)
}

fn require(condition: bool, code: i16) -> Result<(), ApiError> {
    condition.then_some(()).ok_or(ApiError::bare(code))
}

/// A period that is not positive asks for the maximum.
fn limit(requested: i64, max: i64) -> i64 {
    if requested > 0 { requested.min(max) } else { max }
}

fn has_expired(token: &DelegationTokenRecord, now: i64) -> bool {
    token.expiration_timestamp.min(token.max_timestamp) < now
}

fn hmac(secret: &str, token_id: &str) -> Bytes {
    sign::<Hmac<Sha512>>(secret.as_bytes(), token_id)
}

fn digest(hmac: &[u8]) -> [u8; 32] {
    Sha256::digest(hmac).into()
}
