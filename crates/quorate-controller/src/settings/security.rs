//! The settings of the authorizer, delegation tokens and the mutation quota.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::values::parse_int;
use super::{Setter, boolean, number};

const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SecurityConfig {
    pub(crate) has_authorizer: bool,
    pub(crate) super_users: BTreeSet<String>,
    pub(crate) allows_without_acls: bool,
    pub(crate) token_secret: Option<Secret>,
    pub(crate) token_max_lifetime_ms: i64,
    pub(crate) token_renew_period_ms: i64,
    pub(crate) token_check_interval: Duration,
    quota_windows: u32,
    quota_window_seconds: u32,
}

/// Text that `Debug` does not print.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl Default for SecurityConfig {
    fn default() -> SecurityConfig {
        SecurityConfig {
            has_authorizer: false,
            super_users: BTreeSet::new(),
            allows_without_acls: false,
            token_secret: None,
            token_max_lifetime_ms: 7 * DAY_MS,
            token_renew_period_ms: DAY_MS,
            token_check_interval: Duration::from_secs(3600),
            quota_windows: 11,
            quota_window_seconds: 1,
        }
    }
}

impl SecurityConfig {
    /// The time in which an empty bucket of the mutation quota fills.
    pub(crate) fn quota_burst_seconds(&self) -> f64 {
        f64::from(self.quota_windows) * f64::from(self.quota_window_seconds)
    }
}

pub(super) const SETTERS: &[(&str, Setter)] = &[
    ("authorizer.class.name", |config, text| {
        has_authorizer(text).map(|value| config.security.has_authorizer = value)
    }),
    ("super.users", |config, text| {
        principals(text).map(|value| config.security.super_users = value)
    }),
    ("allow.everyone.if.no.acl.found", |config, text| {
        boolean(text).map(|value| config.security.allows_without_acls = value)
    }),
    ("delegation.token.secret.key", |config, text| {
        let secret = text.trim_matches(|c| c <= ' ');
        config.security.token_secret = (!secret.is_empty()).then(|| Secret(secret.to_owned()));
        Ok(())
    }),
    ("delegation.token.max.lifetime.ms", |config, text| {
        positive(text).map(|value| config.security.token_max_lifetime_ms = value)
    }),
    ("delegation.token.expiry.time.ms", |config, text| {
        positive(text).map(|value| config.security.token_renew_period_ms = value)
    }),
    ("delegation.token.expiry.check.interval.ms", |config, text| {
        // The cap keeps the deadline within the range of the clock.
        let millis = positive(text)?.min(365 * DAY_MS).unsigned_abs();
        config.security.token_check_interval = Duration::from_millis(millis);
        Ok(())
    }),
    ("controller.quota.window.num", |config, text| {
        number(text, 1, i32::MAX).map(|value| config.security.quota_windows = value)
    }),
    ("controller.quota.window.size.seconds", |config, text| {
        number(text, 1, i32::MAX).map(|value| config.security.quota_window_seconds = value)
    }),
];

fn has_authorizer(class: &str) -> Result<bool, String> {
    match class.trim() {
        "" => Ok(false),
        STANDARD_AUTHORIZER => Ok(true),
        _ => Err(format!(
            "Quorate cannot load Java classes; use the built-in {STANDARD_AUTHORIZER}, or remove \
             the key to allow every request"
        )),
    }
}

fn principals(text: &str) -> Result<BTreeSet<String>, String> {
    let entries = text.split(';').map(str::trim).filter(|entry| !entry.is_empty());
    let entries = entries.map(|entry| entry.contains(':').then(|| entry.to_owned()));
    let expected = "expected principals such as User:admin, separated by semicolons";
    entries.collect::<Option<_>>().ok_or_else(|| expected.to_owned())
}

fn positive(text: &str) -> Result<i64, String> {
    parse_int(text).filter(|value| *value > 0).ok_or_else(|| "expected a positive number".into())
}
