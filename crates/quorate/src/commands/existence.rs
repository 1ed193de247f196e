//! Asks the other controllers whether the cluster of an empty node exists.

use quorate_admin::existence::{self, Action, Decision, Mode};
use quorate_admin::{Endpoint, block_on};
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
