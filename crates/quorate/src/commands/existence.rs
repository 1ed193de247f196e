//! Asks the other controllers whether the cluster of an empty node exists.

use std::time::Duration;

use quorate_admin::existence::{self, Action, Decision, Mode};
use quorate_admin::{Endpoint, block_on};
use quorate_core::NodeId;
use quorate_server::Config;

use crate::failure::Failure;

/// Surveys `servers` once. [`Action::Fail`] becomes the error.
pub(super) fn decide(
    mode: Mode,
    config: &Config,
    cluster: &str,
    servers: &[Endpoint],
) -> Result<Decision, Failure> {
    let (connector, own) = (config.connector()?, config.own_endpoints());
    let survey = async { Ok(existence::survey(&connector, cluster, servers, &own).await) };
    let decision = existence::decide(mode, &block_on(survey)?);
    if decision.action == Action::Fail {
        let message = format!("cannot tell whether the cluster exists: {}", decision.reasons());
        return Err(Failure::new(message).next(
            "that controller may be running and have records; correct the cause, and start again",
        ));
    }
    Ok(decision)
}

/// Whether the cluster exists, although these initial voters may all be empty. It may have moved to
/// the spares of a voter pool, so this waits until each has responded, or any node has records.
pub(super) fn exists_in_pool(
    config: &Config,
    cluster: &str,
    voters: &[NodeId],
    note: impl Fn(&str),
) -> Result<bool, Failure> {
    let (spares, mut is_first) = (config.spare_endpoints(voters), true);
    if spares.is_empty() {
        return Ok(false);
    }
    loop {
        let decision = decide(Mode::Peers, config, cluster, &spares)?;
        let any = decide(Mode::InitialVoters, config, cluster, &config.quorum_endpoints())?;
        match decision.action.max(any.action) {
            Action::Wait if std::mem::take(&mut is_first) => note(&format!(
                "This initial voter is empty, and the spares may have the cluster: waiting for {}. \
                 Start them, or remove them from quorate.voters.pool.",
                decision.addresses()
            )),
            Action::Wait => std::thread::sleep(Duration::from_millis(500)),
            action => return Ok(action != Action::Create),
        }
    }
}
