//! Keeps brokers out of the voters. A broker is an observer like a new controller, but it exits
//! when it receives a voter's requests.

use std::time::Duration;

use quorate_admin::{Admin, Connection, Endpoint, QuorumDescription, block_on};
use quorate_metadata::Metadata;
use quorate_offline::replay;
use quorate_wire::message::{Listener, RegisteredListener};

use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::note;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if one of the future voters `ids` is only a broker. `given` is the value of `--endpoint`.
pub(super) fn refuse(
    admin: &Admin,
    ids: impl IntoIterator<Item = i32>,
    given: Option<&Listener>,
) -> Result<(), Failure> {
    let leader = block_on(admin.leader())?;
    let voters = leader.voters();
    let mut ids: Vec<i32> = ids.into_iter().filter(|id| voters.ids().all(|it| it != *id)).collect();
    if let Ok((survey, _)) = block_on(admin.clone().with_timeout(Duration::ZERO).describe()) {
        // A Quorate node is never a broker.
        let changes = survey.views().filter_map(|(_, view)| view.changes.as_ref());
        let observers = changes.flat_map(|it| &it.observers).map(|it| it.observer_id);
        let quorate: Vec<i32> = observers.chain(survey.views().map(|(_, it)| it.node_id)).collect();
        ids.retain(|id| !quorate.contains(id));
    }
    if ids.is_empty() {
        return Ok(());
    }
    // Reading the log needs a permission that changing the voters does not. A broker's listener is
    // still refused later, when the node is about to be added.
    let Ok(replay) = replay::quorum::read(admin, TIMEOUT, &printer()) else {
        note("warning: cannot read the brokers' registrations; make sure that no new voter is one");
        return Ok(());
    };
    match ids.into_iter().find(|id| is_only_broker(*id, given, replay.metadata(), admin, &leader)) {
        None => Ok(()),
        Some(id) => Err(Failure::new(format!(
            "node {id} is only a broker, and a broker cannot be a voter"
        ))
        .next(format!(
            "choose a node with the controller role; if node {id} has that role, start it and run \
             `quorate quorum add {id} --endpoint HOST:PORT` with its controller listener"
        ))),
    }
}

fn is_only_broker(
    id: i32,
    given: Option<&Listener>,
    metadata: &Metadata,
    admin: &Admin,
    leader: &QuorumDescription,
) -> bool {
    let Some(broker) = metadata.broker(id) else { return false };
    match (given, metadata.controller(id)) {
        // The controller of a combined node may not have registered yet.
        (Some(given), own) => {
            let has = |all: &[RegisteredListener]| {
                all.iter().any(|it| it.host == given.host && it.port == given.port)
            };
            has(&broker.record().end_points)
                || (own.is_none() && metadata.controllers().any(|other| has(&other.end_points)))
        }
        (None, None) => true,
        // The registration remains after a combined node has given up the controller role.
        (None, Some(controller)) => {
            !broker.is_fenced()
                && is_at_recorded_address(leader)
                && controller.end_points.iter().all(|listener| is_absent(admin, listener))
        }
    }
}

/// Returns whether this host reaches the controllers at the addresses that they use themselves.
fn is_at_recorded_address(leader: &QuorumDescription) -> bool {
    let mut listeners = leader.nodes.iter().flat_map(|node| &node.listeners);
    listeners.any(|it| Endpoint::new(&it.host, it.port) == leader.endpoint)
}

fn is_absent(admin: &Admin, listener: &RegisteredListener) -> bool {
    let endpoint = Endpoint::new(&listener.host, listener.port);
    block_on(Connection::open(admin.connector(), &endpoint, TIMEOUT))
        .is_err_and(|error| !error.may_be_running())
}
