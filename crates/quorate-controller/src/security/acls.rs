//! CreateAcls, DeleteAcls and DescribeAcls (KIP-140).

mod create;
mod filter;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_metadata::{Acl, Acls};
use quorate_wire::message::*;
use quorate_wire::metadata::{MetadataRecord, RemoveAccessControlEntryRecord};

pub(crate) use self::create::create;
use self::filter::Filter;
use crate::turn::audit::{acl_text, audit};
use crate::turn::error::{ApiError, code};
use crate::turn::records::Records;
use crate::turn::request::Responder;
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// Kafka treats a request with this code in any field as malformed.
const UNKNOWN: i8 = 0;
const UNKNOWN_ELEMENT: &str = "an ACL or a filter has an UNKNOWN element";
/// In a filter, any value of the field.
const ANY: i8 = 1;
/// In a filter, all patterns that cover the named resource.
const MATCH: i8 = 2;

const RESOURCE_TYPES: RangeInclusive<i8> = 2..=7;
const PATTERN_TYPES: RangeInclusive<i8> = Acl::LITERAL..=Acl::PREFIXED;
const OPERATIONS: RangeInclusive<i8> = 2..=15;
const PERMISSION_TYPES: RangeInclusive<i8> = Acl::DENY..=Acl::ALLOW;

/// Limits of one DeleteAcls request, each of whose filters can read or match every ACL.
const MAX_COMPARISONS: usize = 10_000_000;
const MAX_MATCHED_BYTES: usize = 32 << 20;

/// Handles DescribeAcls, from the committed ACLs.
pub(crate) fn describe(turn: &mut Turn<'_, '_>, responder: Responder<DescribeAclsRequest>) {
    let filter = Filter::from(responder.request());
    if filter.is_malformed() {
        return responder.reply.reject_malformed(turn, &UNKNOWN_ELEMENT);
    }
    let result = check_enabled(turn, "No Authorizer is configured on the broker")
        .and_then(|()| turn.check_readable())
        .map(|()| list(turn.image.committed_summary().acls(), filter));
    responder.respond_now(turn, result);
}

fn list(acls: &Acls, filter: Filter<'_>) -> DescribeAclsResponse {
    let found: Vec<_> = filter.candidates(acls).filter(|acl| filter.matches(acl)).collect();
    let resources = found.chunk_by(|a, b| a.pattern() == b.pattern()).map(|group| {
        let acls = group.iter().map(|acl| AclDescription {
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission_type,
            ..Default::default()
        });
        DescribeAclsResource {
            resource_type: group[0].resource_type,
            resource_name: group[0].resource_name.clone(),
            pattern_type: group[0].pattern_type,
            acls: acls.collect(),
            ..Default::default()
        }
    });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

/// Handles DeleteAcls.
pub(crate) fn delete(
    activity: Result<(), ApiError>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<DeleteAclsRequest>,
) {
    let filters = &responder.request().filters;
    if filters.iter().any(|filter| Filter::from(filter).is_malformed()) {
        return responder.reply.reject_malformed(turn, &UNKNOWN_ELEMENT);
    }
    if let Err(error) = check_writable(activity, turn) {
        return responder.respond_now(turn, Err(error));
    }
    let result = delete_all(turn, filters);
    responder.respond(turn, result);
}

fn delete_all(
    turn: &mut Turn<'_, '_>,
    filters: &[DeleteAclsFilter],
) -> Result<DeleteAclsResponse, ApiError> {
    let (mut response, mut found) = (DeleteAclsResponse::default(), BTreeMap::new());
    let acls = turn.latest().acls().clone();
    let by_principal = group_by_principal(&acls, filters);
    let (mut comparisons, mut bytes) = (0, 0);
    for filter in filters.iter().map(Filter::from) {
        let (error_code, error_message) = ApiError::fields(filter.check());
        let mut result = DeleteAclsFilterResult { error_code, error_message, ..Default::default() };
        let candidates = match filter.principal_without_name() {
            Some(principal) => Box::new(by_principal[principal].iter().copied()),
            None => filter.candidates(&acls),
        };
        for acl in candidates.take_while(|_| error_code == code::NONE) {
            comparisons += 1;
            if filter.matches(acl) {
                found.insert(acl.id, acl);
                bytes += size_of::<DeleteAclsMatchingAcl>();
                bytes += acl.resource_name.len() + acl.principal.len() + acl.host.len();
                result.matching_acls.push(matching(acl));
            }
            check_limits(found.len(), comparisons, bytes)?;
        }
        response.filter_results.push(result);
    }
    let mut records = Records::new(turn);
    for &id in found.keys() {
        let record = RemoveAccessControlEntryRecord { id, ..Default::default() };
        records.push(MetadataRecord::RemoveAccessControlEntry(record))?;
    }
    records.append(turn)?;
    for acl in found.values() {
        audit!(turn, acl = acl_text(acl), "deleting an ACL");
    }
    Ok(response)
}

/// Finds, in one pass, the ACLs of each principal that a filter without a resource name selects.
fn group_by_principal<'a>(
    acls: &'a Acls,
    filters: &'a [DeleteAclsFilter],
) -> BTreeMap<&'a str, Vec<&'a Acl>> {
    let principals = filters.iter().map(Filter::from).filter_map(Filter::principal_without_name);
    let mut groups = BTreeMap::from_iter(principals.map(|principal| (principal, Vec::new())));
    if groups.is_empty() {
        return groups;
    }
    for acl in acls.iter() {
        if let Some(group) = groups.get_mut(acl.principal.as_str()) {
            group.push(acl);
        }
    }
    groups
}

fn check_limits(removals: usize, comparisons: usize, bytes: usize) -> Result<(), ApiError> {
    if removals > MAX_BATCH_RECORDS {
        let message = format!(
            "Cannot remove more than {MAX_BATCH_RECORDS} acls in a single delete operation."
        );
        Err(ApiError::new(code::INVALID_REQUEST, message))
    } else if comparisons > MAX_COMPARISONS {
        Err(ApiError::too_large(MAX_COMPARISONS, "comparisons of a filter with an ACL"))
    } else if bytes > MAX_MATCHED_BYTES {
        Err(ApiError::too_large(MAX_MATCHED_BYTES, "bytes of matching ACLs"))
    } else {
        Ok(())
    }
}

fn matching(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    }
}

/// `activity` is the error of a node that is not the active controller. Kafka checks it second.
fn check_writable(activity: Result<(), ApiError>, turn: &Turn<'_, '_>) -> Result<(), ApiError> {
    check_enabled(turn, "No Authorizer is configured.")?;
    activity
}

fn check_enabled(turn: &Turn<'_, '_>, message: &str) -> Result<(), ApiError> {
    let is_enabled = turn.config.security.has_authorizer;
    is_enabled.then_some(()).ok_or_else(|| ApiError::new(code::SECURITY_DISABLED, message))
}
