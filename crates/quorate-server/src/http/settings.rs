//! Compares the voters' settings while the status page is being viewed.

use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Finding};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::progress::DENIAL_BACKOFF;

const INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a result is shown.
const MAX_AGE: Duration = Duration::from_secs(120);

/// The result of a comparison, and its time.
pub(super) type Comparison = Option<(Instant, Vec<Finding>)>;

pub(super) fn current(comparison: &Comparison) -> Vec<Finding> {
    let recent = comparison.iter().filter(|(at, _)| at.elapsed() < MAX_AGE);
    recent.flat_map(|(_, findings)| findings.clone()).collect()
}

/// Contacts the `voters` after each of the `views`, at a limited rate.
pub(super) async fn follow(
    connector: Connector,
    voters: watch::Receiver<Vec<Endpoint>>,
    mut views: watch::Receiver<()>,
    results: watch::Sender<Comparison>,
) {
    while views.changed().await.is_ok() {
        let voters = voters.borrow().clone();
        if voters.len() < 2 {
            continue;
        }
        match Admin::new(voters).with_connector(connector.clone()).public_differences().await {
            Ok(findings) => drop(results.send_replace(Some((Instant::now(), findings)))),
            Err(error) => {
                tracing::info!(%error, "the status page cannot compare the voters' settings");
                sleep(DENIAL_BACKOFF).await;
            }
        }
        sleep(INTERVAL).await;
    }
}
