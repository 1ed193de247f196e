//! The client of a whole quorum. The operations that change it are in their own modules.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::watch::{RETRY_INTERVAL, Watch};
use crate::{Connector, Endpoint, QuorumDescription, Result, Survey, Voters};

/// A client of a quorum. Cheap to clone; it holds no socket between operations.
#[derive(Clone)]
pub struct Admin {
    pub(crate) bootstrap: Arc<[Endpoint]>,
    pub(crate) connector: Connector,
    pub(crate) timeout: Duration,
    pub(crate) progress: Arc<dyn Fn(Progress<'_>) + Send + Sync>,
    last_controller: Arc<Mutex<Option<Endpoint>>>,
}

/// An event during a long operation.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Progress<'a> {
    /// The operation waits for this reason. Reported each time the reason changes.
    Waiting(&'a str),
    /// A reassignment has reached this voter set.
    Voters(&'a Voters),
}

impl Admin {
    /// Creates a client that finds the quorum through any of these controllers.
    ///
    /// Each address of a host name may be another controller. Results name such a controller with
    /// the host `NAME/ADDRESS`, which a [`Connection`](crate::Connection) accepts too.
    pub fn new(bootstrap: impl IntoIterator<Item = Endpoint>) -> Admin {
        Admin {
            bootstrap: bootstrap.into_iter().collect(),
            connector: Connector::plaintext(),
            timeout: Duration::from_secs(30),
            progress: Arc::new(|_| {}),
            last_controller: Arc::default(),
        }
    }

    /// Sets how long an operation retries. The default is 30 seconds; zero means one attempt.
    /// An attempt that has started runs to its end.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Admin {
        Admin { timeout, ..self }
    }

    /// Sets the security protocol and credentials of all connections. The default is PLAINTEXT.
    #[must_use]
    pub fn with_connector(self, connector: Connector) -> Admin {
        Admin { connector, ..self }
    }

    /// Returns the connector, for opening a [`Connection`](crate::Connection) to one node.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Sets a callback for the progress of operations.
    #[must_use]
    pub fn with_progress(self, progress: impl Fn(Progress<'_>) + Send + Sync + 'static) -> Admin {
        Admin { progress: Arc::new(progress), ..self }
    }

    /// Waits for a leader and returns its description of the quorum.
    pub async fn leader(&self) -> Result<QuorumDescription> {
        Ok(Watch::new(self).poll().await?.description)
    }

    /// Returns each node's own view, and the leader's description if there is a leader in time.
    /// A voter that does not respond to this client counts as live only after a new Fetch.
    ///
    /// # Errors
    /// No controller responds.
    pub async fn describe(&self) -> Result<(Survey, Option<QuorumDescription>)> {
        let started = Instant::now();
        loop {
            let (survey, mut description) =
                Survey::run(&self.connector, &self.bootstrap, None).await;
            if description.is_none() && !survey.is_refused() && started.elapsed() < self.timeout {
                sleep(RETRY_INTERVAL).await;
            } else if survey.nodes.is_empty() {
                return Err(survey.no_leader());
            } else {
                if let Some(description) = &mut description {
                    description.confirm_voters(&survey).await;
                }
                return Ok((survey, description));
            }
        }
    }

    /// The node that most recently responded as the active controller.
    pub(crate) fn last_controller(&self) -> MutexGuard<'_, Option<Endpoint>> {
        self.last_controller.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("bootstrap", &self.bootstrap)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
