//! Watches key stores and trust stores for changes and expiry.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use quorate_security::tls::{Notice, Severity};
use quorate_security::{Finding, SecurityError};
use tracing::{error, info, warn};

const INTERVAL: Duration = Duration::from_secs(1);

/// A thread that reloads the stores of a listener or a connector, until this value is dropped.
#[derive(Debug)]
pub(super) struct Reloader {
    /// The warnings and errors of the first check, which the owner logs.
    pub(super) findings: Vec<Finding>,
    _stop: mpsc::Sender<()>,
}

impl Reloader {
    /// `used_by` names the listener or the connector in the log.
    pub(super) fn start(
        used_by: String,
        reload: impl Fn() -> Vec<Notice> + Send + 'static,
    ) -> Result<Reloader, SecurityError> {
        let mut first = reload();
        let findings = Finding::of_notices(&first).collect();
        first.retain(|notice| notice.severity() == Severity::Info);
        log(&used_by, &first);
        let (stop, stopped) = mpsc::channel();
        let watch = move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                log(&used_by, &reload());
            }
        };
        thread::Builder::new().name("quorate-reload".to_owned()).spawn(watch).map_err(|error| {
            SecurityError::new("cannot start a thread", error, "check `ulimit -u`")
        })?;
        Ok(Reloader { findings, _stop: stop })
    }
}

fn log(used_by: &str, notices: &[Notice]) {
    for notice in notices {
        match notice.severity() {
            Severity::Info => info!(used_by, "{notice}"),
            Severity::Warning => warn!(used_by, "{notice}"),
            _ => error!(used_by, "{notice}"),
        }
    }
}
