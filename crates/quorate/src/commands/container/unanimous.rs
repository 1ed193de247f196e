//! `QUORATE_NEW_CLUSTER=unanimous`: one setting for all pods of a StatefulSet, which can stay set.
//!
//! Only the first bootstrap server can create the cluster, and only after each of the others has
//! responded with an empty log. A controller that is down or cut off therefore prevents a second
//! cluster, just as one with records does.

use std::thread;
use std::time::{Duration, Instant};

use quorate_admin::existence::{Action, Mode};
use quorate_server::Config;

use crate::commands::existence;
use crate::failure::Failure;
use crate::terminal::note;

pub(super) const NAME: &str = "unanimous";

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
    let mut reported = (String::new(), Instant::now());
    loop {
        let decision = existence::decide(Mode::Unanimous, config, cluster, others)?;
        if decision.action != Action::Wait {
            return Ok(decision.action == Action::Create);
        }
        let obstacle = format!("waiting for {}\n  {}", decision.addresses(), decision.reasons());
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
