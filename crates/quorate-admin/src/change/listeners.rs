//! Finding the listeners of a node that is to become a voter.

use quorate_core::wording::term;
use quorate_wire::Uuid;
use quorate_wire::message::{ApiKey, DescribeClusterRequest, Listener};

use super::VoterChange;
use crate::connection::{READ_TIMEOUT, send_with};
use crate::quorum::Quorum;
use crate::{Connection, Endpoint, ErrorKind, Result};

/// Takes the listeners from the caller, the leader, the node or its registration, in that order.
pub(super) async fn find(
    change: &VoterChange,
    directory: Uuid,
    quorum: &Quorum,
) -> Result<Vec<Listener>> {
    let id = change.id;
    let observers = quorum.changes().map_or(&[][..], |changes| &changes.observers);
    let observer =
        observers.iter().find(|o| o.observer_id == id && o.observer_directory_id == directory);
    let mut listeners = match (&change.listener, observer, quorum.view(id)) {
        (Some(given), _, _) => vec![given.clone()],
        (_, Some(observer), _) => observer.endpoints.clone(),
        (_, _, Some(view)) if view.directory_id == directory => view.listeners.clone(),
        _ => registered(id, quorum).await.into_iter().collect(),
    };
    if listeners.is_empty() {
        return Err(ErrorKind::Rejected
            .error(format!("the address of node {id} is unknown"))
            .next(term(
                "if it is a controller, pass --endpoint HOST:PORT, as the other controllers reach \
                 it; for a Quorate node it is enough to add it to --bootstrap-controller",
                "pass its address to `VoterChange::listener`",
            )));
    }
    for listener in listeners.iter_mut().filter(|listener| listener.name.is_empty()) {
        listener.name = quorum.description.default_listener().unwrap_or("CONTROLLER").to_owned();
    }
    Ok(listeners)
}

/// Rejects the listener of a broker, which a Java leader would accept, and that of another node.
/// A listener that this client cannot reach passes, because the leader may reach it.
pub(super) async fn check(id: i32, listeners: &[Listener], quorum: &Quorum) -> Result<()> {
    let name = quorum.description.default_listener();
    let listener = listeners.iter().find(|it| Some(it.name.as_str()) == name);
    let Some(listener) = listener.or(listeners.first()) else { return Ok(()) };
    let endpoint = Endpoint::new(&listener.host, listener.port);
    let opened = Connection::open(&quorum.survey.connector, &endpoint, READ_TIMEOUT).await;
    let Ok(mut connection) = opened else { return Ok(()) };
    let owner = if connection.versions().choose(ApiKey::Vote).is_none() {
        "a broker, and a broker cannot be a voter".to_owned()
    } else {
        match connection.describe_replica().await {
            Ok(view) if view.error_code == 0 && view.node_id != id => {
                format!("node {}", view.node_id)
            }
            _ => return Ok(()),
        }
    };
    Err(ErrorKind::Rejected
        .error(format!("cannot add node {id}: {endpoint} is the listener of {owner}"))
        .next(term(
            format!("if node {id} is a controller, pass its controller listener as --endpoint"),
            format!("pass the advertised address of node {id}"),
        )))
}

/// Looks up the address that a controller registered in the metadata log (KIP-919).
async fn registered(id: i32, quorum: &Quorum) -> Option<Listener> {
    const CONTROLLERS: i8 = 2;
    let request = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let mut endpoints = vec![&quorum.description.endpoint];
    endpoints.extend(quorum.survey.without_view());
    for endpoint in endpoints {
        if let Ok(response) =
            send_with(&quorum.survey.connector, endpoint, &request, READ_TIMEOUT).await
            && let Some(node) = response.brokers.into_iter().find(|node| node.broker_id == id)
            && let Ok(port) = u16::try_from(node.port)
        {
            return Some(Listener { host: node.host, port, ..Default::default() });
        }
    }
    None
}
