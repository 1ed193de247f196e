//! CreateAcls. Each ACL is validated on its own, and the new ones are written in one batch.

use std::collections::BTreeSet;

use quorate_metadata::{Acl, MetadataVersion, parse_cidr_block};
use quorate_wire::message::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use quorate_wire::metadata::{AccessControlEntryRecord, MetadataRecord};

use super::{
    ANY, MATCH, OPERATIONS, PATTERN_TYPES, PERMISSION_TYPES, RESOURCE_TYPES, UNKNOWN,
    UNKNOWN_ELEMENT, check_writable,
};
use crate::turn::Turn;
use crate::turn::audit::{acl_text, audit};
use crate::turn::authorizer::Resource;
use crate::turn::error::{ApiError, code};
use crate::turn::records::Records;
use crate::turn::request::Responder;

/// Handles CreateAcls.
pub(crate) fn create(
    activity: Result<(), ApiError>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreateAclsRequest>,
) {
    let creations = &responder.request().creations;
    if creations.iter().any(|acl| codes(acl).contains(&UNKNOWN)) {
        return responder.reply.reject_malformed(turn, &UNKNOWN_ELEMENT);
    }
    if let Err(error) = check_writable(activity, turn) {
        return responder.respond_now(turn, Err(error));
    }
    let result = create_all(turn, creations);
    responder.respond(turn, result);
}

fn create_all(
    turn: &mut Turn<'_, '_>,
    creations: &[AclCreation],
) -> Result<CreateAclsResponse, ApiError> {
    // Kafka fails the whole request for a code that only filters may use.
    if creations.iter().any(|acl| codes(acl).contains(&ANY) || acl.resource_pattern_type == MATCH) {
        return Err(ApiError::bare(code::UNKNOWN_SERVER_ERROR));
    }
    let (mut records, mut new, mut results) = (Records::new(turn), BTreeSet::new(), Vec::new());
    for creation in creations {
        if let Err(error) = check(creation, turn.metadata_version()) {
            let ApiError { code: error_code, message: error_message } = error;
            results.push(AclCreationResult { error_code, error_message, ..Default::default() });
            continue;
        }
        let mut record = AccessControlEntryRecord {
            resource_type: creation.resource_type,
            resource_name: creation.resource_name.clone(),
            pattern_type: creation.resource_pattern_type,
            principal: creation.principal.clone(),
            host: creation.host.clone(),
            operation: creation.operation,
            permission_type: creation.permission_type,
            ..Default::default()
        };
        // A Java node cannot replay an ACL that exists under another id.
        let acl = Acl::from(record.clone());
        if !turn.latest().acls().contains(&acl) && new.insert(acl) {
            record.id = turn.random_uuid();
            records.push(MetadataRecord::AccessControlEntry(record))?;
        }
        results.push(AclCreationResult::default());
    }
    records.append(turn)?;
    for acl in &new {
        audit!(turn, acl = acl_text(acl), "creating an ACL");
    }
    Ok(CreateAclsResponse { results, ..Default::default() })
}

fn codes(acl: &AclCreation) -> [i8; 4] {
    [acl.resource_type, acl.resource_pattern_type, acl.operation, acl.permission_type]
}

fn check(acl: &AclCreation, version: MetadataVersion) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::new(code::INVALID_REQUEST, message));
    let AclCreation { resource_name, principal, host, .. } = acl;
    if acl.resource_type == Resource::Cluster.code() && resource_name != Resource::Cluster.name() {
        return invalid("The only valid name for the CLUSTER resource is kafka-cluster");
    }
    if resource_name.is_empty() {
        return invalid("Invalid empty resource name");
    }
    for (field, value, known) in [
        ("resourceType", acl.resource_type, RESOURCE_TYPES),
        ("patternType", acl.resource_pattern_type, PATTERN_TYPES),
        ("operation", acl.operation, OPERATIONS),
        ("permissionType", acl.permission_type, PERMISSION_TYPES),
    ] {
        if !known.contains(&value) {
            return invalid(&format!("Invalid {field} UNKNOWN"));
        }
    }
    if !principal.contains(':') {
        return invalid(&format!(
            "Could not parse principal from `{principal}` (no colon is present separating the \
             principal type from the principal name)"
        ));
    }
    if host.is_empty() {
        return invalid("Host pattern cannot be null or empty");
    }
    if host.contains('/') {
        if !version.supports_cidr_acls() {
            let message =
                "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
            return Err(ApiError::new(code::UNSUPPORTED_VERSION, message));
        }
        if let Err(reason) = parse_cidr_block(host) {
            return invalid(&format!("Invalid CIDR notation '{host}': {reason}"));
        }
    }
    Ok(())
}
