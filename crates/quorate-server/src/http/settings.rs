//! Surveys the voters while the status page is being viewed, for their settings and their own
//! faults. The leader also does so regularly, for its metrics.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, Inspection};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::progress::DENIAL_BACKOFF;
use super::sample::Sample;

const INTERVAL: Duration = Duration::from_secs(5);
/// The leader's pause between surveys while nobody views its page, without the `INTERVAL`.
const IDLE_PAUSE: Duration = Duration::from_secs(50);

/// The result of a survey, and its time.
pub(super) type Surveyed = Option<(Instant, Inspection)>;

/// Contacts the `voters` after each of the `views`, at a limited rate.
pub(super) async fn follow(
    connector: Connector,
    voters: watch::Receiver<Vec<Endpoint>>,
    mut views: watch::Receiver<()>,
    samples: watch::Receiver<Arc<Sample>>,
    results: watch::Sender<Surveyed>,
) {
    loop {
        let viewed = async {
            // Without the page's listener, the channel is closed.
            if views.changed().await.is_err() {
                std::future::pending().await
            }
        };
        // An impaired voter lowers the tolerated failures until a survey shows its recovery.
        let is_degraded = results.borrow().iter().any(|(_, last)| last.has_impaired_voter());
        let pause = if is_degraded { INTERVAL / 5 } else { IDLE_PAUSE };
        let is_viewed = timeout(pause, viewed).await.is_ok();
        let leads = samples.borrow().node.as_ref().is_some_and(|it| it.raft.quorum.is_some());
        let voters = voters.borrow().clone();
        if voters.len() < 2 || !(is_viewed || leads) {
            continue;
        }
        match Admin::new(voters).with_connector(connector.clone()).inspect().await {
            Ok(inspection) => drop(results.send_replace(Some((Instant::now(), inspection)))),
            Err(error) => {
                tracing::info!(%error, "the status page cannot compare the voters' settings");
                sleep(DENIAL_BACKOFF).await;
            }
        }
        sleep(INTERVAL).await;
    }
}
