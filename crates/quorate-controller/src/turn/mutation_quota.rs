//! The controller mutation quota (KIP-599): a token bucket of created and deleted partitions.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use quorate_core::Instant;
use quorate_driver::service::ServiceRequest;
use quorate_metadata::Metadata;
use quorate_wire::message::ApiKey;

use super::error::{ApiError, code};
use crate::turn::Turn;

pub(crate) const USER: &str = "user";
pub(crate) const CLIENT_ID: &str = "client-id";
pub(crate) const MUTATION_RATE: &str = "controller_mutation_rate";

/// Clients choose their ids, so beyond this number of buckets in use, new clients share one.
const MAX_BUCKETS: usize = 10_000;
const SHARED_BUCKET: u64 = 0;

/// The buckets, by a hash of their user and client id. A missing bucket is full.
#[derive(Default)]
pub(crate) struct Buckets(BTreeMap<u64, Bucket>);

#[derive(Clone, Copy)]
struct Bucket {
    tokens: f64,
    /// Tokens per second.
    rate: f64,
    updated: Instant,
}

impl Bucket {
    fn tokens_at(self, now: Instant) -> f64 {
        self.tokens + self.rate * now.since(self.updated).as_secs_f64()
    }

    /// The time until the bucket is no longer in debt.
    fn throttle_time_ms(self) -> i32 {
        let time = Duration::try_from_secs_f64((-self.tokens / self.rate).max(0.0));
        let rounded = (time.unwrap_or(Duration::MAX).as_micros() + 500) / 1000;
        rounded.try_into().unwrap_or(i32::MAX)
    }
}

/// The quota of one request. [`MutationQuota::finish`] stores its charges.
#[must_use]
pub(crate) struct MutationQuota {
    bucket: Option<(u64, Bucket)>,
    /// Whether the request's version knows THROTTLING_QUOTA_EXCEEDED.
    is_strict: bool,
    throttle_time_ms: i32,
}

impl MutationQuota {
    pub(crate) fn new(turn: &Turn<'_, '_>, request: &ServiceRequest) -> MutationQuota {
        let bucket = find_rate(turn.latest(), request).map(|(key, rate)| {
            let (buckets, now) = (&turn.requests.buckets.0, turn.now());
            let has_place = buckets.len() < MAX_BUCKETS || buckets.contains_key(&key);
            let key = if has_place { key } else { SHARED_BUCKET };
            let burst = rate * turn.config.security.quota_burst_seconds();
            let tokens = buckets.get(&key).map(|old| Bucket { rate, ..*old }.tokens_at(now));
            (key, Bucket { tokens: tokens.unwrap_or(burst).min(burst), rate, updated: now })
        });
        let is_strict = !matches!(
            (request.api(), request.version()),
            (ApiKey::CreateTopics, ..6)
                | (ApiKey::DeleteTopics, ..5)
                | (ApiKey::CreatePartitions, ..3)
        );
        MutationQuota { bucket, is_strict, throttle_time_ms: 0 }
    }

    /// Charges the partitions of one topic. The charge can put the bucket into debt.
    pub(crate) fn charge(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some((_, bucket)) = &mut self.bucket else { return Ok(()) };
        if self.is_strict && bucket.tokens < 0.0 {
            self.throttle_time_ms = bucket.throttle_time_ms();
            return Err(ApiError::bare(code::THROTTLING_QUOTA_EXCEEDED));
        }
        bucket.tokens -= partitions as f64;
        if !self.is_strict {
            self.throttle_time_ms = bucket.throttle_time_ms();
        }
        Ok(())
    }

    /// Returns the throttle time of the response, in milliseconds.
    pub(crate) fn finish(self, turn: &mut Turn<'_, '_>) -> i32 {
        let (now, seconds) = (turn.now(), turn.config.security.quota_burst_seconds());
        let buckets = &mut turn.requests.buckets.0;
        buckets.extend(self.bucket);
        if buckets.len() >= MAX_BUCKETS {
            buckets.retain(|_, bucket| bucket.tokens_at(now) < bucket.rate * seconds);
        }
        self.throttle_time_ms
    }
}

/// Finds the most specific quota of a client (KIP-55), and the key of its bucket.
fn find_rate(metadata: &Metadata, request: &ServiceRequest) -> Option<(u64, f64)> {
    let (user, client) = (request.context().principal.name(), request.client_id().unwrap_or(""));
    let choices = |kind, name| [Some((kind, Some(name))), Some((kind, None)), None];
    for user_part in choices(USER, user) {
        for client_part in choices(CLIENT_ID, client) {
            let entity: Vec<_> = user_part.into_iter().chain(client_part).collect();
            if let Some(rate) = metadata.quota(&entity, MUTATION_RATE) {
                let mut hasher = DefaultHasher::new();
                (user_part.and(Some(user)), client_part.and(Some(client))).hash(&mut hasher);
                // Older Java controllers store NaN and infinity.
                return (rate.is_finite() && rate > 0.0).then_some((hasher.finish(), rate));
            }
        }
    }
    None
}
