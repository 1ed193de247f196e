//! The audit lines of changes, which name the client of the request that is being handled.

use quorate_driver::service::audit::name;
use quorate_driver::service::{Principal, RequestContext};
use quorate_metadata::{Acl, BROKER_RESOURCE};
use quorate_wire::metadata::MetadataRecord;

use crate::brokers::DEMOTED;
use crate::configs::values::parse_bool;
use crate::turn::Turn;

/// The origin of a request.
pub(crate) struct Requester {
    pub(crate) context: RequestContext,
    /// The sender of the Envelope. The client's principal and address are its claim.
    pub(crate) forwarder: Option<Principal>,
}

/// Logs fields and a message, with the client of a [`Turn`] if it has one.
macro_rules! audit {
    ($level:ident: $turn:expr, $($fields:tt)*) => {{
        use quorate_driver::service::audit::{CHANGES, principal};
        let requester = $turn.requester.as_ref();
        tracing::event!(
            target: CHANGES,
            tracing::Level::$level,
            principal = requester.map(|it| principal(&it.context.principal)),
            address = requester.map(|it| tracing::field::display(it.context.address)),
            forwarded_by = requester.and_then(|it| it.forwarder.as_ref()).map(principal),
            $($fields)*
        )
    }};
    ($turn:expr, $($fields:tt)*) => {
        $crate::audit::audit!(INFO: $turn, $($fields)*)
    };
}
pub(crate) use audit;

/// Whether a record gets a line of its own from [`log_record`].
pub(crate) fn is_privileged(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::Config(config) => config.resource_type == BROKER_RESOURCE,
        MetadataRecord::UserScramCredential(_)
        | MetadataRecord::RemoveUserScramCredential(_)
        | MetadataRecord::DelegationToken(_) => true,
        _ => false,
    }
}

/// Logs what a record changes, without its values.
pub(crate) fn log_record(turn: &Turn<'_, '_>, record: &MetadataRecord) {
    let mechanism = |code| if code == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };
    match record {
        MetadataRecord::Config(it) if it.name == DEMOTED => {
            let is_demoted = it.value.as_deref().and_then(parse_bool) == Some(true);
            let change = if is_demoted { "demoting" } else { "promoting" };
            audit!(turn, broker = &*name(&it.resource_name), "{change} a broker");
        }
        MetadataRecord::Config(it) => {
            let (broker, key) = (name(&it.resource_name), name(&it.name));
            let change = if it.value.is_some() { "setting" } else { "deleting" };
            audit!(turn, broker = &*broker, key = &*key, "{change} a broker config");
        }
        MetadataRecord::UserScramCredential(it) => {
            let (user, mechanism) = (name(&it.name), mechanism(it.mechanism));
            audit!(turn, user = &*user, mechanism, "setting a SCRAM credential");
        }
        MetadataRecord::RemoveUserScramCredential(it) => {
            let (user, mechanism) = (name(&it.name), mechanism(it.mechanism));
            audit!(turn, user = &*user, mechanism, "deleting a SCRAM credential");
        }
        MetadataRecord::DelegationToken(it) => {
            let (token, owner, expiry_ms) =
                (&it.token_id, name(&it.owner), it.expiration_timestamp);
            audit!(turn, token, owner = &*owner, expiry_ms, "storing a delegation token");
        }
        _ => {}
    }
}

/// Describes an ACL: `ALLOW READ on Topic:PREFIXED:'orders-' for 'User:app' from '*'`.
pub(crate) fn acl_text(acl: &Acl) -> String {
    let word = |words: &'static str, code: i8| {
        let index = usize::try_from(code).ok().and_then(|code| code.checked_sub(2));
        index.and_then(|index| words.split(' ').nth(index)).unwrap_or("UNKNOWN")
    };
    let operations = "ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS \
                      ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";
    // The names are quoted, because they can contain the other words.
    format!(
        "{} {} on {}:{}:'{}' for '{}' from '{}'",
        word("DENY ALLOW", acl.permission_type),
        word(operations, acl.operation),
        word("Topic Group Cluster TransactionalId DelegationToken User", acl.resource_type),
        word("MATCH LITERAL PREFIXED", acl.pattern_type),
        name(&acl.resource_name).replace('\'', "''"),
        name(&acl.principal).replace('\'', "''"),
        name(&acl.host).replace('\'', "''"),
    )
}
