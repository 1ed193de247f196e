//! Makes sure that no quorum is running.

use std::time::Duration;

use quorate_admin::{Admin, Connector, Endpoint, ErrorKind, block_on};

use super::{Position, failure};
use crate::failure::Failure;
use crate::replay::Replay;

/// A controller that is running, but knows no leader.
pub(crate) struct Running {
    pub(crate) endpoint: Endpoint,
    /// Its epoch and log end offset. Zero for a Java controller, which does not report them.
    pub(crate) highest: Position,
}

/// The addresses of the old controllers on this listener.
pub(crate) fn recorded_endpoints(replay: &Replay, listener: &str) -> Vec<Endpoint> {
    let voters = replay.quorum.voters.iter().flat_map(|voter| &voter.endpoints);
    let registered = replay.metadata().controllers().flat_map(|it| &it.end_points);
    let all = voters.map(|it| (&it.name, &it.host, it.port));
    let all = all.chain(registered.map(|it| (&it.name, &it.host, it.port)));
    let ours = all.filter(|(name, ..)| name.eq_ignore_ascii_case(listener));
    ours.map(|(_, host, port)| Endpoint::new(host, port)).collect()
}

/// Fails if a leader responds, or if a node that refuses this client could be one.
pub(crate) fn check_no_leader(
    mut endpoints: Vec<Endpoint>,
    connector: Connector,
    next_step: &str,
) -> Result<Vec<Running>, Failure> {
    endpoints.sort_by_cached_key(ToString::to_string);
    endpoints.dedup();
    let unknown = |error: &quorate_admin::Error| {
        failure(format!("a controller may be running: {}", error.message()))
            .next("stop it, or check the TLS and SASL settings, so that it can be asked")
    };
    let admin = Admin::new(endpoints).with_connector(connector).with_timeout(Duration::ZERO);
    let (survey, quorum) = match block_on(admin.describe()) {
        Err(error) if error.may_be_running() => return Err(unknown(&error)),
        Err(error) if error.kind() == ErrorKind::Unreachable => return Ok(Vec::new()),
        result => result?,
    };
    if let Some(quorum) = quorum {
        let (leader, at) = (quorum.partition.leader_id, &quorum.endpoint);
        return Err(
            failure(format!("node {leader} at {at} responds as the leader")).next(next_step)
        );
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
