//! Protects a cluster from an empty disk that a start script has formatted as a voter.

use std::time::{Duration, Instant};
use std::{fs, thread};

use quorate_admin::existence::{Action, Mode};
use quorate_core::NodeId;
use quorate_server::Config;
use quorate_storage::{LOG_DIR, RealFs, meta_properties, repair};
use tracing::warn;

use crate::commands::existence;
use crate::failure::{Exit, Failure};

/// The wait for silent bootstrap servers. It has an end, because in a new cluster they may start
/// only once this node is healthy.
const MAX_WAIT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Starts a repair if this node is an empty sole voter, and a bootstrap server has records. The
/// same applies to one of several initial voters, if there are spares.
///
/// `kafka-storage format --standalone` stays in the script of a node whose quorum has since grown.
pub(crate) fn join_existing_cluster(config: &mut Config) -> Result<(), Failure> {
    let Some((cluster, voters)) = empty_voter(config) else { return Ok(()) };
    if voters.len() > 1 {
        let exists = existence::exists_in_pool(config, &cluster, &voters, |text| warn!("{text}"))?;
        return if exists { begin_repair(config) } else { Ok(()) };
    }
    let started = Instant::now();
    let decide =
        || existence::decide(Mode::SoleVoter, config, &cluster, &config.quorum_endpoints());
    let mut decision = decide()?;
    if decision.action == Action::Wait {
        let (seconds, silent) = (MAX_WAIT.as_secs(), decision.addresses());
        warn!("This sole voter is empty: waiting {seconds} s for the bootstrap servers {silent}.");
    }
    while decision.action == Action::Wait && started.elapsed() < MAX_WAIT {
        thread::sleep(RETRY_INTERVAL);
        decision = decide()?;
    }
    let reasons = decision.reasons();
    let warning = match decision.action {
        Action::Create => return Ok(()),
        Action::Wait => format!(
            "this node creates a cluster, although some bootstrap servers have not said that they \
             have no records ({reasons}). If the cluster already exists, stop this node before \
             they start"
        ),
        _ => {
            begin_repair(config)?;
            format!(
                "this empty directory was formatted as the only voter, but the cluster exists \
                 ({reasons}); the node joins it instead of creating another"
            )
        }
    };
    config.warnings.push(warning);
    Ok(())
}

fn begin_repair(config: &Config) -> Result<(), Failure> {
    let begun = repair::begin(&RealFs, &config.metadata_dir);
    begun.map_err(|error| Failure::new(error.to_string()).exit(Exit::Directory))
}

/// Returns the cluster id and the initial voters. Ignores errors, which the start reports.
fn empty_voter(config: &Config) -> Option<(String, Vec<NodeId>)> {
    let dir = &config.metadata_dir;
    // A directory on which a node has run has a segment.
    let mut files = fs::read_dir(dir.join(LOG_DIR)).ok()?.flatten();
    if files.any(|file| file.path().extension() == Some("log".as_ref())) {
        return None;
    }
    let voters = repair::last_voters(&RealFs, dir).ok()??.voters;
    let meta = meta_properties::read(&RealFs, dir).ok()??;
    let voters = Vec::from_iter(voters.iter().map(|it| NodeId(it.voter_id)));
    voters.contains(&config.node).then_some((meta.cluster, voters))
}
