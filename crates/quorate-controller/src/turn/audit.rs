//! The audit lines of changes, which name the client of the request that is being handled.
//!
//! **An audit line, from end to end.** `controller/turn/authorizer/log.rs` logs decisions. This
//! module and `network/audit.rs` name the principal of a privileged change.

use quorate_driver::service::{Principal, RequestContext};
use quorate_maintenance::flags;
use quorate_metadata::values::parse_bool;
use quorate_metadata::{Acl, BROKER_RESOURCE, TOPIC_RESOURCE};
use quorate_rpc::audit::name;
use quorate_wire::metadata::MetadataRecord;

use crate::settings::resource::is_public;
use crate::settings::secrets::is_secret;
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
        use quorate_rpc::audit::{CHANGES, principal};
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
        $crate::turn::audit::audit!(INFO: $turn, $($fields)*)
    };
}
pub(crate) use audit;

/// Whether a record gets a line from [`log_record`].
pub(crate) fn is_logged(record: &MetadataRecord) -> bool {
    matches!(
        record,
        MetadataRecord::Config(_)
            | MetadataRecord::ClientQuota(_)
            | MetadataRecord::UserScramCredential(_)
            | MetadataRecord::RemoveUserScramCredential(_)
            | MetadataRecord::DelegationToken(_)
    )
}

/// Logs the change of one config. The value is left out if it could be a secret.
pub(crate) fn log_config(
    turn: &Turn<'_, '_>,
    kind: i8,
    resource: &str,
    key: &str,
    new: Option<&str>,
) {
    const GROUP_RESOURCE: i8 = 32;
    let change = if new.is_some() { "setting" } else { "deleting" };
    let value = new.filter(|value| is_public(kind, key) && !is_secret(key, value)).map(name);
    let (resource, key, value) = (&*name(resource), &*name(key), value.as_deref());
    match kind {
        BROKER_RESOURCE => audit!(turn, broker = resource, key, value, "{change} a broker config"),
        TOPIC_RESOURCE => audit!(turn, topic = resource, key, value, "{change} a topic config"),
        GROUP_RESOURCE => audit!(turn, group = resource, key, value, "{change} a group config"),
        _ => audit!(turn, subscription = resource, key, value, "{change} a client metrics config"),
    }
}

/// Logs what a record changes, without secrets.
pub(crate) fn log_record(turn: &Turn<'_, '_>, record: &MetadataRecord) {
    let mechanism = |code| if code == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };
    match record {
        MetadataRecord::Config(it) => match (flags::find(&it.name), it.value.as_deref()) {
            (Some(flag), value) if it.resource_type == BROKER_RESOURCE => {
                let change = flag.verbs[usize::from(value.and_then(parse_bool) == Some(true))];
                audit!(turn, broker = &*name(&it.resource_name), "{change} a broker");
            }
            (_, value) => log_config(turn, it.resource_type, &it.resource_name, &it.name, value),
        },
        MetadataRecord::ClientQuota(it) => {
            let parts = it.entity.iter().map(|part| match &part.entity_name {
                Some(text) => format!("{}='{}'", part.entity_type, name(text).replace('\'', "''")),
                None => format!("{}=default", part.entity_type),
            });
            let (entity, value) =
                (Vec::from_iter(parts).join(" "), (!it.remove).then_some(it.value));
            let change = if it.remove { "deleting" } else { "setting" };
            audit!(turn, entity, key = &*name(&it.key), value, "{change} a client quota");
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
