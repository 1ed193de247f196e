//! The top layer: it receives the events of a node, and gives each handler the state that it needs.

mod activation;
mod active;
mod apis;
pub(crate) mod controller;
mod describe_brokers;
mod envelope;
pub(crate) mod hooks;
pub(crate) mod overview;

use self::activation::Role;
use crate::health::Health;

/// The soft state from which the routes select.
pub(crate) struct State {
    role: Role,
    health: Health,
}
