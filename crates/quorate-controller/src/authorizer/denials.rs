//! The log of denied operations: one line per principal, address and API in a minute.

use std::net::IpAddr;

use quorate_core::RateLimit;
use quorate_wire::message::ApiKey;
use tracing::warn;

use super::{Client, Operation, Resource};

const MAX_LINES_PER_MINUTE: usize = 100;
const MAX_NAME_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Denials {
    limit: RateLimit<(String, IpAddr, ApiKey), 60, MAX_LINES_PER_MINUTE>,
    /// The number of denials since the last line.
    suppressed: u64,
}

impl Denials {
    pub(super) fn log(
        &mut self,
        client: &Client,
        action: Option<(Operation, Resource<'_>)>,
        reason: &str,
    ) {
        let (principal, address) = (shorten(&client.principal), client.context.address);
        let subject = (principal.to_owned(), address, client.api);
        if self.limit.admit(client.context.arrival, subject).is_none() {
            self.suppressed += 1;
            return;
        }
        let api = client.api.name();
        let operation = action.map(|(operation, _)| operation.name());
        let resource = action.map(|(_, on)| format!("{}:{}", on.kind(), shorten(on.name())));
        let suppressed = std::mem::take(&mut self.suppressed);
        warn!(principal, %address, api, operation, resource, reason, suppressed, "access denied");
    }
}

fn shorten(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}
