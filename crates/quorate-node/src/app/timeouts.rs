//! The Raft timeouts of an application's node.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_core::config::Config;

use super::StartError;

/// Below this range, an ordinary sync or a delay in scheduling would depose the leader.
const FAILURE_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(3600);
/// The protocol counts in milliseconds.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

pub(super) fn check_failure_timeout(failure_timeout: Duration) -> Result<(), StartError> {
    if !FAILURE_TIMEOUTS.contains(&failure_timeout) {
        return Err(StartError::Setting(format!(
            "failure_timeout is {failure_timeout:?}, but must be from 100 ms to one hour"
        )));
    }
    Ok(())
}

/// Sets the timeouts in the proportions of their defaults, which belong to two seconds.
pub(super) fn scale(config: &mut Config, failure_timeout: Duration) {
    config.fetch_timeout = failure_timeout;
    config.request_timeout = failure_timeout;
    config.election_timeout = failure_timeout / 2;
    config.election_backoff_max = failure_timeout / 2;
    // It never grows, because an idle observer would then look stopped.
    config.fetch_max_wait = config.fetch_max_wait.min(failure_timeout / 4);
}

/// Refuses a timeout with which no election or request could finish. A controller only warns of it,
/// because Kafka accepts such a file.
pub(super) fn check(config: &Config) -> Result<(), StartError> {
    let timeouts = [
        ("election_timeout", config.election_timeout),
        ("fetch_timeout", config.fetch_timeout),
        ("request_timeout", config.request_timeout),
    ];
    for (name, value) in timeouts {
        if value < MIN_TIMEOUT {
            return Err(StartError::Setting(format!(
                "{name} is {value:?}, but must be at least {MIN_TIMEOUT:?}; use `failure_timeout` \
                 to set all Raft timeouts together"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::{NodeConfig, random_directory_id};

    #[test]
    fn two_seconds_give_the_defaults() {
        let defaults = NodeConfig::new(random_directory_id().unwrap(), 1, "A", "localhost", 1).core;
        let mut scaled = defaults.clone();
        scale(&mut scaled, Duration::from_secs(2));
        assert_eq!(scaled, defaults);
    }
}
