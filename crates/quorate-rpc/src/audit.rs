//! The targets of the audit log, and the form of names in it.

use std::borrow::Cow;

use crate::service::Principal;

/// The log target of privileged changes and reads, with the client that requested each.
pub const CHANGES: &str = "quorate_audit";

/// The log target of the authorizer's decisions. It has the name and the levels of Kafka's logger.
pub const DECISIONS: &str = "kafka.authorizer.logger";

/// A request can repeat its principal in thousands of lines.
const MAX_NAME_BYTES: usize = 1024;

/// Shortens a name that a client has chosen. Log it as a string, so that it is quoted.
pub fn name(text: &str) -> Cow<'_, str> {
    match text.floor_char_boundary(MAX_NAME_BYTES) {
        end if end == text.len() => text.into(),
        end => format!("{}... ({} bytes)", &text[..end], text.len()).into(),
    }
}

/// Returns the [`name`] of a principal, as ACLs spell it.
pub fn principal(principal: &Principal) -> String {
    [name(principal.kind()), name(principal.name())].join(":")
}
