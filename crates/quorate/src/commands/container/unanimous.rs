//! `QUORATE_NEW_CLUSTER=unanimous`: one setting for all pods of a StatefulSet, which can stay set.
//!
//! Only the first bootstrap server can create the cluster, and only after each of the others has
//! responded with an empty log. A controller that is down or cut off therefore prevents a second
//! cluster, just as one with records does.

use std::thread;
use std::time::{Duration, Instant};

use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_server::Config;

use super::cluster_exists;
use crate::failure::Failure;
use crate::terminal::note;

pub(super) const NAME: &str = "unanimous";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Tells whether this node, whose volume is empty, must create the cluster. Waits until it knows.
pub(super) fn creates(config: &Config, cluster: &str) -> Result<bool, Failure> {
    let servers = config.quorum_endpoints();
    let Some((first, others)) = servers.split_first().filter(|(_, rest)| !rest.is_empty()) else {
        return Err(Failure::new(
            "QUORATE_NEW_CLUSTER=unanimous needs at least two addresses in \
             controller.quorum.bootstrap.servers",
        )
        .next("list every initial controller there, or use `standalone` for a single one"));
    };
    if config.advertised_address() != Some((&first.host, first.port)) {
        note(&format!("Only the controller that advertises {first} can create the cluster."));
        return Ok(false);
    }
    let connector = config.connector()?;
    let mut reported = (String::new(), Instant::now());
    loop {
        let obstacle = match cluster_exists(config, "standalone") {
            Ok(true) => return Ok(false),
            Ok(false) => {
                let silent = others.iter().filter(|other| !is_empty(&connector, other, cluster));
                let silent: Vec<_> = silent.map(Endpoint::to_string).collect();
                if silent.is_empty() {
                    return Ok(true);
                }
                format!("waiting for {}", silent.join(", "))
            }
            Err(failure) => failure.message,
        };
        if obstacle != reported.0 || reported.1.elapsed() >= REPORT_INTERVAL {
            note(&format!(
                "The volume is empty, and a new cluster needs an empty log on every other \
                 bootstrap server: {obstacle}"
            ));
            reported = (obstacle, Instant::now());
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

/// Tells whether a controller responds, and has never seen a quorum.
fn is_empty(connector: &Connector, endpoint: &Endpoint, cluster: &str) -> bool {
    let view = BlockingConnection::open_with(connector, endpoint, REQUEST_TIMEOUT)
        .and_then(|mut connection| connection.describe_replica());
    view.is_ok_and(|view| {
        let is_new = view.log_end_offset == 0 && view.epoch == 0 && view.voters.is_empty();
        view.error_code == 0 && view.cluster_id == cluster && is_new
    })
}
