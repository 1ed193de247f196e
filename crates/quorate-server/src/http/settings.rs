//! Compares the voters' settings while the status page is being viewed. The leader also does
//! so regularly, for its alerts.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Finding};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::progress::DENIAL_BACKOFF;
use super::sample::Sample;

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
    samples: watch::Receiver<Arc<Sample>>,
    results: watch::Sender<Comparison>,
) {
    loop {
        let viewed = async {
            // Without the page's listener, the channel is closed.
            if views.changed().await.is_err() {
                std::future::pending().await
            }
        };
        let is_viewed = timeout(MAX_AGE / 2, viewed).await.is_ok();
        let leads = samples.borrow().node.as_ref().is_some_and(|it| it.raft.quorum.is_some());
        let voters = voters.borrow().clone();
        if voters.len() < 2 || !(is_viewed || leads) {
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
