//! A small coordination service: compare-and-swap, resumable watches, leases, and a task that only
//! the leader runs. The library's guide quotes this code, and a test keeps the two equal.

mod api;
mod command;
mod leader;
mod port;
mod store;
mod watch;

pub use self::api::Request;
pub use self::command::{Command, Refusal, Reply};
pub use self::leader::{LEADER_KEY, lead};
pub use self::port::serve;
pub use self::store::{Entry, Event, Lease, Store};
pub use self::watch::watch;
