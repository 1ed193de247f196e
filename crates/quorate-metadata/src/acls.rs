//! The ACLs, indexed by resource pattern and principal.

mod hosts;

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, iter};

use bytes::Bytes;
use quorate_wire::Uuid;
use quorate_wire::metadata::{AccessControlEntryRecord, MetadataRecord};

use self::hosts::Hosts;
pub use self::hosts::parse_cidr_block;
use crate::tree::Map;

/// The resources to which an ACL applies (KIP-290): resource type, pattern type and name.
pub type AclPattern<'a> = (i8, i8, &'a str);

/// An access control entry. The numbers are those of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Acl {
    /// The resource type.
    pub resource_type: i8,
    /// [`Acl::LITERAL`] or [`Acl::PREFIXED`].
    pub pattern_type: i8,
    /// The name or prefix of the resources.
    pub resource_name: String,
    /// The principal, such as `User:app`.
    pub principal: String,
    /// An address, a CIDR block or `*`.
    pub host: String,
    /// The operation.
    pub operation: i8,
    /// [`Acl::ALLOW`] or [`Acl::DENY`].
    pub permission_type: i8,
    /// The id of the record.
    pub id: Uuid,
    /// The meaning of `host`. Filters and comparisons of ACLs use the text.
    hosts: Hosts,
}

impl Acl {
    /// The pattern type of one resource, or of all resources if the name is `*`.
    pub const LITERAL: i8 = 3;
    /// The pattern type of all resources whose names start with a prefix.
    pub const PREFIXED: i8 = 4;
    /// The permission type that denies an operation.
    pub const DENY: i8 = 2;
    /// The permission type that allows an operation.
    pub const ALLOW: i8 = 3;

    /// The resources to which the ACL applies.
    pub fn pattern(&self) -> AclPattern<'_> {
        (self.resource_type, self.pattern_type, &self.resource_name)
    }

    /// Whether the ACL's host covers a client's address.
    pub fn covers(&self, client: IpAddr) -> bool {
        self.hosts.contains(client)
    }
}

impl From<AccessControlEntryRecord> for Acl {
    fn from(record: AccessControlEntryRecord) -> Acl {
        Acl {
            resource_type: record.resource_type,
            pattern_type: record.pattern_type,
            resource_name: record.resource_name,
            principal: record.principal,
            hosts: Hosts::parse(&record.host),
            host: record.host,
            operation: record.operation,
            permission_type: record.permission_type,
            id: record.id,
        }
    }
}

/// A sorted set of ACLs. Cloning takes constant time, and lookups take logarithmic time.
#[derive(Clone, Default)]
pub struct Acls(Map<Arc<Acl>, ()>);

impl Acls {
    /// Lists all ACLs, grouped by pattern.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.seek_past(|_| false)
    }

    /// Whether the set has an ACL that equals `acl` in everything but the id.
    pub fn contains(&self, acl: &Acl) -> bool {
        fn binding(acl: &Acl) -> impl Ord {
            (acl.pattern(), &acl.principal, &acl.host, acl.operation, acl.permission_type)
        }
        let found = self.seek_past(|other| binding(other) < binding(acl)).next();
        found.is_some_and(|found| binding(found) == binding(acl))
    }

    /// Lists the ACLs with exactly this pattern and, if one is given, this principal.
    pub fn of_pattern<'a>(
        &'a self,
        pattern: AclPattern<'a>,
        principal: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Acl> {
        self.seek_past(move |acl| (acl.pattern(), Some(&*acl.principal)) < (pattern, principal))
            .take_while(move |acl| acl.pattern() == pattern)
            .take_while(move |acl| principal.is_none_or(|principal| acl.principal == principal))
    }

    /// Lists the patterns in use that cover a resource: its name, `*`, and its prefixes.
    pub fn covering<'a>(
        &'a self,
        resource_type: i8,
        name: &'a str,
    ) -> impl Iterator<Item = AclPattern<'a>> {
        let literals = iter::once(name).chain((name != "*").then_some("*"));
        let literals = literals.map(move |name| (resource_type, Acl::LITERAL, name));
        let next = move |length| self.next_prefix(resource_type, name.as_bytes(), length);
        let prefixes = iter::successors(next(0), move |(_, _, prefix)| next(prefix.len() + 1));
        literals.filter(|pattern| self.of_pattern(*pattern, None).next().is_some()).chain(prefixes)
    }

    /// Finds the shortest prefix pattern of `name` that has at least `length` bytes.
    fn next_prefix(&self, kind: i8, name: &[u8], mut length: usize) -> Option<AclPattern<'_>> {
        fn key(acl: &Acl) -> (i8, i8, &[u8]) {
            (acl.resource_type, acl.pattern_type, acl.resource_name.as_bytes())
        }
        loop {
            let lowest = (kind, Acl::PREFIXED, name.get(..length)?);
            let acl = self.seek_past(|acl| key(acl) < lowest).next()?;
            if key(acl) > (kind, Acl::PREFIXED, name) {
                return None;
            }
            let common = acl.resource_name.bytes().zip(name).take_while(|(a, b)| a == *b).count();
            if common == acl.resource_name.len() {
                return Some(acl.pattern());
            }
            length = common + 1;
        }
    }

    fn seek_past(&self, skip: impl Fn(&Acl) -> bool) -> impl Iterator<Item = &Acl> {
        self.0.seek_past(|acl| skip(acl)).map(|(acl, ())| acl.as_ref())
    }

    /// Follows the change of a stored record.
    pub(crate) fn replace(&mut self, old: Option<&Bytes>, new: Option<&Bytes>) {
        for (value, entry) in [(old, None), (new, Some(&()))] {
            let decoded = value.cloned().map(MetadataRecord::decode);
            if let Some(Ok((MetadataRecord::AccessControlEntry(record), _))) = decoded {
                self.0.set(&Arc::new(record.into()), entry);
            }
        }
    }
}

impl PartialEq for Acls {
    fn eq(&self, other: &Acls) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for Acls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acls").field("count", &self.0.len()).finish()
    }
}
