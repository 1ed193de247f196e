//! The filters of DescribeAcls and DeleteAcls.

use std::ops::RangeInclusive;

use quorate_metadata::{Acl, AclPattern, Acls};
use quorate_wire::message::{DeleteAclsFilter, DescribeAclsRequest};

use super::{ANY, MATCH, OPERATIONS, PATTERN_TYPES, PERMISSION_TYPES, RESOURCE_TYPES, UNKNOWN};
use crate::turn::error::{ApiError, code};

/// A filter. `None` and [`ANY`] match every value.
#[derive(Clone, Copy)]
pub(super) struct Filter<'a> {
    resource_type: i8,
    name: Option<&'a str>,
    pattern_type: i8,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: i8,
    permission_type: i8,
}

macro_rules! from_wire {
    ($($message:ident),*) => {$(
        impl<'a> From<&'a $message> for Filter<'a> {
            fn from(filter: &'a $message) -> Filter<'a> {
                Filter {
                    resource_type: filter.resource_type_filter,
                    name: filter.resource_name_filter.as_deref(),
                    pattern_type: filter.pattern_type_filter,
                    principal: filter.principal_filter.as_deref(),
                    host: filter.host_filter.as_deref(),
                    operation: filter.operation,
                    permission_type: filter.permission_type,
                }
            }
        }
    )*};
}

from_wire!(DescribeAclsRequest, DeleteAclsFilter);

impl<'a> Filter<'a> {
    pub(super) fn is_malformed(self) -> bool {
        [self.resource_type, self.pattern_type, self.operation, self.permission_type]
            .contains(&UNKNOWN)
    }

    pub(super) fn check(self) -> Result<(), ApiError> {
        let known = |value, all: RangeInclusive<i8>| (ANY..=*all.end()).contains(&value);
        if !known(self.resource_type, RESOURCE_TYPES) || !known(self.pattern_type, PATTERN_TYPES) {
            return Err(ApiError::new(code::INVALID_REQUEST, "Unknown patternFilter."));
        }
        if !known(self.operation, OPERATIONS) || !known(self.permission_type, PERMISSION_TYPES) {
            return Err(ApiError::new(code::INVALID_REQUEST, "Unknown entryFilter."));
        }
        Ok(())
    }

    /// The principal, if no resource name narrows the search.
    pub(super) fn principal_without_name(self) -> Option<&'a str> {
        if self.name.is_none() { self.principal } else { None }
    }

    /// Lists the ACLs that match the resource name, grouped by pattern.
    pub(super) fn candidates(self, acls: &'a Acls) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let Some(name) = self.name else { return Box::new(acls.iter()) };
        let mut patterns: Vec<AclPattern<'_>> = Vec::new();
        for kind in RESOURCE_TYPES.filter(|kind| [ANY, *kind].contains(&self.resource_type)) {
            match self.pattern_type {
                MATCH => patterns.extend(acls.covering(kind, name)),
                _ => patterns.extend(PATTERN_TYPES.map(|pattern_type| (kind, pattern_type, name))),
            }
        }
        let of_pattern = move |pattern| acls.of_pattern(pattern, self.principal);
        Box::new(patterns.into_iter().flat_map(of_pattern))
    }

    /// Whether one of the [candidates](Filter::candidates) matches the other fields.
    pub(super) fn matches(self, acl: &Acl) -> bool {
        [ANY, acl.resource_type].contains(&self.resource_type)
            && [ANY, MATCH, acl.pattern_type].contains(&self.pattern_type)
            && [ANY, acl.operation].contains(&self.operation)
            && [ANY, acl.permission_type].contains(&self.permission_type)
            && self.principal.is_none_or(|principal| principal == acl.principal)
            && self.host.is_none_or(|host| host == acl.host)
    }
}
