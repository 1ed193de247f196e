//! Follows the replica's state for the rest of the node, and warns about slow writes and shutdowns.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_core::{Epoch, Instant, NodeId, Replica};
use quorate_network::Limits;
use tracing::warn;

use super::leadership::Publisher;
use crate::raw::NodeConfig;

const SLOW_WRITE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Monitor {
    leadership: Publisher,
    leading: Option<Epoch>,
    limits: Limits,
    voters: Vec<NodeId>,
    directory: PathBuf,
    /// The age of a write at which a leader resigns.
    stuck_after: Duration,
    next_warning: Instant,
    shutdown_timeout: Duration,
    shutdown_deadline: Option<Instant>,
    pub(crate) shutdown_timed_out: Arc<AtomicBool>,
}

impl Monitor {
    pub(crate) fn new(config: &NodeConfig, directory: PathBuf, leadership: Publisher) -> Monitor {
        Monitor {
            leadership,
            leading: None,
            limits: config.limits.clone(),
            voters: Vec::new(),
            directory,
            stuck_after: config.core.check_quorum_timeout(),
            next_warning: Instant::default(),
            shutdown_timeout: config.core.shutdown_timeout,
            shutdown_deadline: None,
            shutdown_timed_out: Arc::default(),
        }
    }

    /// Call this before sending outcomes, so that a rejected caller does not find its old token.
    pub(crate) fn observe(&mut self, replica: &Replica, is_stopping: bool) {
        let leading = replica.leading_epoch().filter(|_| !is_stopping);
        if std::mem::replace(&mut self.leading, leading) != leading {
            self.leadership.set_leading(leading);
        }
        if !replica.voters().ids().eq(self.voters.iter().copied()) {
            self.voters = replica.voters().ids().collect();
            self.limits.set_voters(replica.voters().ids());
        }
    }

    /// Warns about a slow write. Returns the time of the next check, if a write is pending.
    pub(crate) fn check_disk(&mut self, now: Instant, replica: &Replica) -> Option<Instant> {
        let since = replica.oldest_pending_write()?;
        let slow_at = since + SLOW_WRITE.min(self.stuck_after / 2);
        if slow_at.max(self.next_warning) <= now {
            self.next_warning = now + WARNING_INTERVAL;
            warn!(target: "quorate_node::monitor",
                directory = %self.directory.display(),
                delay_ms = now.since(since).as_millis(),
                limit_ms = self.stuck_after.as_millis(),
                "slow disk: a write or fsync has not finished; past the limit this node cannot lead"
            );
        }
        Some(slow_at.max(self.next_warning))
    }

    pub(crate) fn on_shutdown(&mut self, now: Instant) {
        self.shutdown_deadline.get_or_insert(now + self.shutdown_timeout);
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown_deadline.is_some()
    }

    pub(crate) fn on_stopped(&mut self, now: Instant, replica: &Replica) {
        self.observe(replica, true);
        if self.shutdown_deadline.is_some_and(|at| at <= now) && replica.leader_endpoint().is_none()
        {
            self.shutdown_timed_out.store(true, Ordering::Relaxed);
            warn!(target: "quorate_node::monitor",
                timeout_ms = self.shutdown_timeout.as_millis(),
                "graceful shutdown timed out: no other voter became leader; check that a majority \
                 of the voters is running"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::io::Output;
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn a_hung_write_is_logged_with_its_directory_and_delay_once_per_interval() {
        let directory = crate::raw::random_directory_id().unwrap();
        let mut config = NodeConfig::new(directory, 1, "CONTROLLER", "127.0.0.1", 0);
        config.core.static_voters = quorate_testkit::local::static_voters([(1, 0)]);
        let at = |ms| Instant::from_start(Duration::from_millis(ms));
        let publisher = Publisher::new(watch::Sender::default());
        let mut monitor = Monitor::new(&config, "/disk".into(), publisher);
        // Its first write never completes.
        let replica =
            Replica::start(config.core, Default::default(), at(0), &mut Output::default()).unwrap();
        let (reader, writer) = std::io::pipe().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).with_writer(Arc::new(writer));
        let next = tracing::subscriber::with_default(log.finish(), || {
            [999, 1000, 3000].map(|ms| monitor.check_disk(at(ms), &replica).unwrap())
        });
        assert_eq!(next, [1000, 11_000, 11_000].map(at));
        let log = std::io::read_to_string(reader).unwrap();
        assert!(log.lines().count() == 1 && log.contains("directory=/disk delay_ms=1000"), "{log}");
    }
}
