//! Makes sure that no quorum is running.

use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, ErrorKind, QuorumDescription, Survey, block_on};

use super::Position;
use crate::replay::Replay;
use crate::{Error, Result};

/// A controller that is running, but knows no leader.
#[allow(missing_docs)]
pub struct Running {
    pub endpoint: Endpoint,
    /// Its epoch and log end offset. Zero for a Java controller, which does not report them.
    pub highest: Position,
}

/// The addresses of the old controllers on this listener.
pub fn recorded_endpoints(replay: &Replay, listener: &str) -> Vec<Endpoint> {
    let voters = replay.quorum.voters.iter().flat_map(|voter| &voter.endpoints);
    let registered = replay.metadata().controllers().flat_map(|it| &it.end_points);
    let all = voters.map(|it| (&it.name, &it.host, it.port));
    let all = all.chain(registered.map(|it| (&it.name, &it.host, it.port)));
    let ours = all.filter(|(name, ..)| name.eq_ignore_ascii_case(listener));
    ours.map(|(_, host, port)| Endpoint::new(host, port)).collect()
}

/// Fails if a leader responds, or if a node that refuses this client could be one.
pub fn check_no_leader(
    mut endpoints: Vec<Endpoint>,
    connector: Connector,
    next_step: &str,
) -> Result<Vec<Running>> {
    endpoints.sort_by_cached_key(ToString::to_string);
    endpoints.dedup();
    let unknown = |error: &quorate_admin::Error| {
        crate::ErrorKind::Running
            .error(format!("a controller may be running: {}", error.message()))
            .next("stop it, or check the TLS and SASL settings, so that it can be asked")
    };
    let (survey, quorum) = survey(endpoints, connector, &unknown)?;
    if let Some(quorum) = quorum {
        let (leader, at) = (quorum.partition.leader_id, &quorum.endpoint);
        return Err(crate::ErrorKind::Running
            .error(format!("node {leader} at {at} responds as the leader"))
            .next(next_step));
    }
    if let Some(error) = survey.failure_of_running_node() {
        return Err(unknown(error));
    }
    let running = survey.nodes.into_iter().map(|node| {
        let highest = node.view.map(|it| Position { epoch: it.epoch, offset: it.log_end_offset });
        Running { endpoint: node.endpoint, highest: highest.unwrap_or_default() }
    });
    Ok(running.collect())
}

/// Contacts each controller once. The survey is empty if all are stopped. `unknown` makes the error
/// for the case that none responds, but one may be running.
pub(crate) fn survey(
    endpoints: Vec<Endpoint>,
    connector: Connector,
    unknown: &dyn Fn(&quorate_admin::Error) -> Error,
) -> Result<(Survey, Option<QuorumDescription>)> {
    let admin = Admin::new(endpoints).with_connector(connector).with_timeout(Duration::ZERO);
    match block_on(admin.describe()) {
        Err(error) if error.may_be_running() => Err(unknown(&error)),
        Err(error) if error.kind() == ErrorKind::Unreachable => Ok((Survey::default(), None)),
        result => Ok(result?),
    }
}
