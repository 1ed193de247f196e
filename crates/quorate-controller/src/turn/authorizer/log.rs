//! The log of decisions: a line for each in Kafka's logger, and a rate-limited warning for denials.

use std::net::IpAddr;
use std::sync::Mutex;

use quorate_core::RateLimit;
use quorate_rpc::audit::{self, DECISIONS};
use tracing::{Level, event, warn};

use super::{Client, Decision, Operation, Resource, lock};
use crate::turn::audit::acl_text;

const MAX_WARNINGS_PER_MINUTE: usize = 100;

/// The use of a decision, which selects its log level as in Kafka.
#[derive(Clone, Copy)]
pub(super) enum Need {
    /// A denial fails the request, or a part of it.
    Required,
    /// The request can do without the permission.
    Optional,
    /// The decision grants nothing, and is only reported to the client.
    Reported,
}

#[derive(Default)]
pub(super) struct Log(Mutex<Warnings>);

#[derive(Default)]
struct Warnings {
    /// Allows one line per principal, address and API.
    limit: RateLimit<(String, IpAddr, &'static str), 60, MAX_WARNINGS_PER_MINUTE>,
    /// The number of denials since the last line.
    suppressed: u64,
}

impl Log {
    /// Logs a decision. One without an action concerns the whole request.
    pub(super) fn write(
        &self,
        client: &Client,
        action: Option<(Operation, Resource<'_>)>,
        decision: &Decision,
        need: Need,
    ) {
        let (address, api, reason) = (client.context.address, client.api_name, decision.reason);
        let principal = || audit::principal(&client.context.principal);
        let operation = action.map(|(operation, _)| operation.name());
        let resource = || action.map(|(_, on)| format!("{}:{}", on.kind(), audit::name(on.name())));
        // The fields are computed only if the level is on.
        macro_rules! line {
            ($level:ident, $message:literal) => {
                event!(
                    target: DECISIONS, Level::$level, principal = principal(), %address, api,
                    operation, resource = resource(), reason, acl = decision.acl.as_deref().map(acl_text),
                    $message
                )
            };
        }
        match (decision.is_allowed, need) {
            (true, Need::Required | Need::Optional) => line!(DEBUG, "allowed"),
            (true, Need::Reported) => line!(TRACE, "allowed"),
            (false, Need::Optional | Need::Reported) => line!(TRACE, "denied"),
            (false, Need::Required) => {
                line!(INFO, "denied");
                let warnings = &mut *lock(&self.0);
                let subject = (principal(), address, api);
                if warnings.limit.admit(client.context.arrival, subject).is_none() {
                    warnings.suppressed += 1;
                    return;
                }
                let (principal, resource) = (principal(), resource());
                let suppressed = std::mem::take(&mut warnings.suppressed);
                // Operators set the level of this logger by its name.
                warn!(target: "quorate_controller::authorizer", principal, %address, api, operation, resource, reason, suppressed, "access denied");
            }
        }
    }
}
