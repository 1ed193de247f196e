//! Protects a cluster from an empty disk that a start script has formatted as its only voter.

use std::time::Duration;

use quorate_admin::{Admin, block_on};
use quorate_server::Config;
use quorate_storage::{RealFs, repair};

use crate::failure::{Exit, Failure};

/// Starts a repair if this node is an empty sole voter, and a bootstrap server has records.
///
/// `kafka-storage format --standalone` stays in the script of a node whose quorum has since grown.
/// Silent servers cannot be awaited, because in a new cluster they may start later.
pub(super) fn join_existing_cluster(config: &mut Config) -> Result<(), Failure> {
    let dir = &config.metadata_dir;
    // A directory on which no node has run has no segment. The start reports any error.
    let is_unused = std::fs::read_dir(dir.join(quorate_storage::LOG_DIR)).is_ok_and(|mut files| {
        !files.any(|file| file.is_ok_and(|it| it.path().extension() == Some("log".as_ref())))
    });
    let is_sole_voter = || match repair::last_voters(&RealFs, dir) {
        Ok(Some(record)) => matches!(&record.voters[..], [only] if only.voter_id == config.node.0),
        _ => false,
    };
    if !is_unused || !is_sole_voter() {
        return Ok(());
    }
    let admin = Admin::new(config.quorum_endpoints()).with_connector(config.connector()?);
    let Ok((survey, leader)) = block_on(admin.with_timeout(Duration::ZERO).describe()) else {
        return Ok(());
    };
    if leader.is_some() || survey.views().any(|(_, view)| view.log_end_offset > 0) {
        repair::begin(&RealFs, dir)
            .map_err(|error| Failure::new(error.to_string()).exit(Exit::Directory))?;
        config.warnings.push(
            "this empty directory was formatted as the only voter, but the cluster exists; the node \
             joins it instead of creating another"
                .to_owned(),
        );
    }
    Ok(())
}
