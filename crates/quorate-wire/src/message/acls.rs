//! DescribeAcls, CreateAcls and DeleteAcls, keys 29 to 31 (KIP-140; v1 KIP-290; v3 KIP-373).

use crate::codec::{UnknownTags, Wire};

/// Lists the ACLs that match a filter.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 29, versions = 1..=3, flexible = 2..)]
pub struct DescribeAclsRequest {
    /// The resource type to match.
    pub resource_type_filter: i8,
    /// The resource name to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub resource_name_filter: Option<String>,
    /// The pattern type to match.
    #[wire(default = 3)]
    pub pattern_type_filter: i8,
    /// The principal to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub principal_filter: Option<String>,
    /// The host to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub host_filter: Option<String>,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The ACLs that match.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 29, versions = 1..=3, flexible = 2..)]
pub struct DescribeAclsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The resources.
    pub resources: Vec<DescribeAclsResource>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A resource and its ACLs.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeAclsResource {
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    #[wire(default = 3)]
    pub pattern_type: i8,
    /// The ACLs.
    pub acls: Vec<AclDescription>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An ACL of a resource.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclDescription {
    /// The principal that the ACL applies to.
    pub principal: String,
    /// A host name or address.
    pub host: String,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Creates ACLs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 30, versions = 1..=3, flexible = 2..)]
pub struct CreateAclsRequest {
    /// The ACLs to create.
    pub creations: Vec<AclCreation>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An ACL to create.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclCreation {
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    #[wire(default = 3)]
    pub resource_pattern_type: i8,
    /// The principal that the ACL applies to.
    pub principal: String,
    /// A host name or address.
    pub host: String,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each ACL, in request order.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 30, versions = 1..=3, flexible = 2..)]
pub struct CreateAclsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each requested item.
    pub results: Vec<AclCreationResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of creating an ACL.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AclCreationResult {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Deletes the ACLs that match the filters.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31, versions = 1..=3, flexible = 2..)]
pub struct DeleteAclsRequest {
    /// The filters that select the ACLs to delete.
    pub filters: Vec<DeleteAclsFilter>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A filter that selects ACLs to delete.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsFilter {
    /// The resource type to match.
    pub resource_type_filter: i8,
    /// The resource name to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub resource_name_filter: Option<String>,
    /// The pattern type to match.
    #[wire(default = 3)]
    pub pattern_type_filter: i8,
    /// The principal to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub principal_filter: Option<String>,
    /// The host to match; null matches any.
    #[wire(default = Some(String::new()))]
    pub host_filter: Option<String>,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each filter, in request order.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31, versions = 1..=3, flexible = 2..)]
pub struct DeleteAclsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each filter, in request order.
    pub filter_results: Vec<DeleteAclsFilterResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for one filter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsFilterResult {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The ACLs that matched.
    pub matching_acls: Vec<DeleteAclsMatchingAcl>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An ACL that matched a deletion filter.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteAclsMatchingAcl {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// 3 literal, 4 prefixed.
    #[wire(default = 3)]
    pub pattern_type: i8,
    /// The principal that the ACL applies to.
    pub principal: String,
    /// A host name or address.
    pub host: String,
    /// The ACL operation code.
    pub operation: i8,
    /// 2 deny, 3 allow.
    pub permission_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
