//! Protects a cluster from an empty disk that a start script has formatted as its only voter.

use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_admin::{Admin, ErrorKind, block_on};
use quorate_server::Config;
use quorate_storage::{LOG_DIR, RealFs, meta_properties, repair};

use crate::failure::{Exit, Failure};
use crate::terminal::note;

/// The wait for silent bootstrap servers. It has an end, because in a new cluster they may start
/// only once this node is healthy.
const MAX_WAIT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Starts a repair if this node is an empty sole voter, and a bootstrap server has records.
///
/// `kafka-storage format --standalone` stays in the script of a node whose quorum has since grown.
pub(super) fn join_existing_cluster(config: &mut Config) -> Result<(), Failure> {
    let Some(cluster) = cluster_of_empty_sole_voter(config) else { return Ok(()) };
    let started = Instant::now();
    let mut exists = cluster_exists(config, &cluster)?;
    if exists.is_none() {
        let seconds = MAX_WAIT.as_secs();
        note(&format!("This sole voter is empty: waiting {seconds} s for the bootstrap servers."));
    }
    while exists.is_none() && started.elapsed() < MAX_WAIT {
        thread::sleep(RETRY_INTERVAL);
        exists = cluster_exists(config, &cluster)?;
    }
    let warning = match exists {
        Some(false) => return Ok(()),
        Some(true) => {
            repair::begin(&RealFs, &config.metadata_dir)
                .map_err(|error| Failure::new(error.to_string()).exit(Exit::Directory))?;
            "this empty directory was formatted as the only voter, but the cluster exists; the node \
             joins it instead of creating another"
        }
        None => {
            "this node creates a cluster, although some bootstrap servers have not said that they \
             have no records. If the cluster already exists, stop this node before they start"
        }
    };
    config.warnings.push(warning.to_owned());
    Ok(())
}

/// Ignores errors, which the start reports.
fn cluster_of_empty_sole_voter(config: &Config) -> Option<String> {
    let dir = &config.metadata_dir;
    // A directory on which a node has run has a segment.
    let mut files = fs::read_dir(dir.join(LOG_DIR)).ok()?.flatten();
    if files.any(|file| file.path().extension() == Some("log".as_ref())) {
        return None;
    }
    let voters = repair::last_voters(&RealFs, dir).ok()??.voters;
    let meta = meta_properties::read(&RealFs, dir).ok()??;
    matches!(&voters[..], [only] if only.voter_id == config.node.0).then_some(meta.cluster)
}

/// Returns `None` while a bootstrap server is silent. A Java controller does not report its log.
fn cluster_exists(config: &Config, cluster: &str) -> Result<Option<bool>, Failure> {
    let endpoints = config.quorum_endpoints();
    // One of them is usually this node.
    let others = endpoints.len().saturating_sub(1);
    let admin = Admin::new(endpoints).with_connector(config.connector()?);
    let undecided = |error: &quorate_admin::Error| {
        Failure::new(format!("cannot tell whether the cluster exists: {}", error.message())).next(
            "that controller may be running and have records; correct the cause, and start again",
        )
    };
    let (survey, leader) = match block_on(admin.with_timeout(Duration::ZERO).describe()) {
        Ok(described) => described,
        Err(error) if error.kind() == ErrorKind::Unreachable && !error.may_be_running() => {
            return Ok((others == 0).then_some(false));
        }
        Err(error) => return Err(undecided(&error)),
    };
    let views = || survey.views().map(|(_, view)| view);
    let has_leader = leader.is_some() && views().all(|view| view.cluster_id == cluster);
    if has_leader || views().any(|view| view.cluster_id == cluster && view.log_end_offset > 0) {
        return Ok(Some(true));
    }
    match survey.failure_of_running_node() {
        Some(error) => Err(undecided(error)),
        None => Ok((views().count() >= others).then_some(false)),
    }
}
