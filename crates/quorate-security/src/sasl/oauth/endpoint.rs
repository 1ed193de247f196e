//! The URL of a key set or of a token, and the timing of requests to it.

use std::path::{Path, PathBuf};
use std::time::Duration;

#[cfg(feature = "http")]
pub(super) use super::http::Http;
use super::refresh::Timing;
use crate::sasl::config::Config;
use crate::sasl::{LoginError, read_text};
use crate::{Secret, SecurityError};

const DAY_MS: u64 = 86_400_000;
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";

pub(super) enum Endpoint {
    File(PathBuf),
    Http(Http),
}

impl Endpoint {
    /// The endpoint that `key` names, which is required.
    pub(super) fn new(config: &Config, key: &str) -> Result<Self, SecurityError> {
        const SCHEMES: &str = "give a URL that starts with https://, http:// or file:/";
        let url = config.text(key).ok_or_else(|| config.settings.error(key, "not set", SCHEMES))?;
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let host = rest.strip_prefix("//").and_then(|rest| rest.split('/').next());
        if host.is_some_and(|host| host.contains('@')) {
            let next_step = "remove the user name and the password from the URL";
            return Err(config.settings.error(key, "the URL has a user name", next_step));
        }
        // The list's own error quotes the URL, whose query can hold a secret.
        if config.jvm.check_allowed(ALLOWED_URLS, url).is_err() {
            let next_step = format!("add the URL to -D{ALLOWED_URLS} in KAFKA_OPTS");
            return Err(config.settings.error(key, "the URL is not allowed", next_step));
        }
        match scheme.to_ascii_lowercase().as_str() {
            "file" => Ok(Self::File(rest.strip_prefix("//").unwrap_or(rest).into())),
            "http" | "https" => Ok(Self::Http(Http::new(config, key, url)?)),
            _ => Err(config.settings.error(key, "unsupported URL", SCHEMES)),
        }
    }
}

/// A file that was readable at startup and is read again at each use.
pub(super) struct WatchedFile(PathBuf);

impl WatchedFile {
    /// The file at `path`, which `key` names.
    pub(super) fn new(config: &Config, key: &str, path: &Path) -> Result<Self, SecurityError> {
        let file = Self(path.to_owned());
        file.read().map_err(|error| config.settings.error(key, error, "check the path"))?;
        Ok(file)
    }

    /// The file whose path is the value of `key`, if that is set.
    pub(super) fn named(config: &Config, key: &str) -> Result<Option<Self>, SecurityError> {
        let Some(path) = config.text(key) else { return Ok(None) };
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let allowed = "org.apache.kafka.sasl.oauthbearer.allowed.files";
        config.jvm.check_allowed(allowed, &absolute.to_string_lossy())?;
        Self::new(config, key, &absolute).map(Some)
    }

    pub(super) fn read(&self) -> Result<Secret, LoginError> {
        match read_text(&self.0) {
            Ok(text) => Ok(Secret::new(text.expose().trim())),
            Err(error) => {
                Err(LoginError::retriable(format!("cannot read {}: {error}", self.0.display())))
            }
        }
    }
}

pub(super) fn milliseconds(
    config: &Config,
    key: &str,
    default: u64,
) -> Result<Duration, SecurityError> {
    Ok(Duration::from_millis(config.number(key, default, 0..=365 * DAY_MS)?.max(10)))
}

/// Reads `<prefix>.retry.backoff.ms` and `<prefix>.retry.backoff.max.ms`.
pub(super) fn timing(
    config: &Config,
    prefix: &str,
    wait: Duration,
) -> Result<Timing, SecurityError> {
    Ok(Timing {
        backoff: milliseconds(config, &format!("{prefix}.retry.backoff.ms"), 100)?,
        max_backoff: milliseconds(config, &format!("{prefix}.retry.backoff.max.ms"), 10_000)?,
        wait,
    })
}

/// A build without the `http` feature has no HTTP endpoints.
#[cfg(not(feature = "http"))]
pub(super) enum Http {}

#[cfg(not(feature = "http"))]
impl Http {
    fn new(config: &Config, key: &str, _: &str) -> Result<Self, SecurityError> {
        let next_step = "enable the feature `http` of quorate-security, or use a file: URL";
        Err(config.settings.error(key, "this build has no HTTP client", next_step))
    }

    pub(super) fn get(&self) -> Result<Secret, LoginError> {
        match *self {}
    }

    pub(super) fn post(&self, _: Option<&Secret>, _: &Secret) -> Result<Secret, LoginError> {
        match *self {}
    }
}
