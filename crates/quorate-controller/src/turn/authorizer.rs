//! The decisions of Kafka's StandardAuthorizer (KIP-801).
//!
//! The apply thread publishes the committed ACLs here. The listeners read them for the APIs of the
//! Raft layer, and the controller for its own.

mod log;
mod rules;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::message::ErrorCode;
use quorate_driver::service::{Authorizer, Principal, RequestContext, ServiceRequest};
use quorate_metadata::{Acl, AclPattern, Acls};
use quorate_wire::message::ApiKey;

use self::log::{Log, Need};
use self::rules::Rule;
pub(crate) use self::rules::{Operation, Resource};
use super::error::{ApiError, code};
use crate::settings::ControllerConfig;

const NOT_LOADED: &str = "this node has not loaded the ACLs, so it allows only super.users, \
                          which must include the controllers";

/// The settings and the published ACLs.
pub(crate) struct StandardAuthorizer {
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
    acls: Mutex<Option<Acls>>,
    log: Log,
}

impl StandardAuthorizer {
    /// Returns `None` if the configuration has no authorizer.
    pub(crate) fn new(config: &ControllerConfig) -> Option<Arc<StandardAuthorizer>> {
        config.security.has_authorizer.then(|| {
            Arc::new(StandardAuthorizer {
                super_users: config.security.super_users.clone(),
                allows_without_acls: config.security.allows_without_acls,
                acls: Mutex::default(),
                log: Log::default(),
            })
        })
    }

    /// Replaces the ACLs. With `None`, only super users are allowed.
    pub(crate) fn publish(&self, acls: Option<Acls>) {
        // Freeing the old set can take long, so it happens after the lock is released.
        let _old = std::mem::replace(&mut *lock(&self.acls), acls);
    }

    fn client(&self, api: ApiKey, context: &RequestContext) -> Client {
        let principal = principal_text(&context.principal);
        let is_super_user = self.super_users.contains(&principal);
        let acls = if is_super_user { None } else { lock(&self.acls).clone() };
        let api_name = api.name();
        let api = api.authorized_as();
        let context = context.clone();
        let deciding = RefCell::default();
        Client { api, api_name, context, principal, is_super_user, acls, deciding }
    }

    /// Applies the rule of the client's API.
    fn admit(&self, client: &Client) -> Result<(), ApiError> {
        let name = client.api.name();
        match rules::of(client.api) {
            None => {
                let decision = Decision::denied("the API has no authorization rule");
                self.log.write(client, None, &decision, Need::Required);
                let message = format!("Request {name} has no authorization rule.");
                Err(ApiError::new(code::CLUSTER_AUTHORIZATION_FAILED, message))
            }
            Some(Rule::Open) => Ok(()),
            Some(_) if !client.is_super_user && client.acls.is_none() => {
                // Not an authorization error, which clients would treat as final.
                self.log.write(client, None, &Decision::denied(NOT_LOADED), Need::Required);
                let message = "The controller has not loaded the ACLs. Try again later.";
                Err(ApiError::new(code::UNKNOWN_SERVER_ERROR, message))
            }
            Some(Rule::Cluster(operation))
                if !self.allows(client, operation, Resource::Cluster, Need::Required) =>
            {
                let message = match client.api {
                    ApiKey::AlterClientQuotas
                    | ApiKey::ControllerRegistration
                    | ApiKey::DescribeQuorum
                    | ApiKey::AddRaftVoter
                    | ApiKey::RemoveRaftVoter => "Cluster authorization failed.".to_owned(),
                    _ => format!("Request {name} needs {} permission.", operation.name()),
                };
                Err(ApiError::new(code::CLUSTER_AUTHORIZATION_FAILED, message))
            }
            Some(Rule::Cluster(_) | Rule::InHandler) => Ok(()),
        }
    }

    fn allows(
        &self,
        client: &Client,
        operation: Operation,
        resource: Resource<'_>,
        need: Need,
    ) -> bool {
        let decision = self.decide(client, operation, resource);
        self.log.write(client, Some((operation, resource)), &decision, need);
        decision.is_allowed
    }

    fn decide(&self, client: &Client, operation: Operation, resource: Resource<'_>) -> Decision {
        if client.is_super_user {
            return Decision::allowed("super user");
        }
        let Some(acls) = &client.acls else { return Decision::denied(NOT_LOADED) };
        let mut patterns = acls.covering(resource.code(), resource.name()).peekable();
        let mut decision = match self.allows_without_acls && patterns.peek().is_none() {
            true => Decision::allowed("the resource has no ACL"),
            false => Decision::denied("no ACL allows it"),
        };
        for acl in patterns.filter_map(|pattern| client.deciding_acl(acls, operation, pattern)) {
            if acl.permission_type != Acl::ALLOW {
                return Decision { acl: Some(acl), ..Decision::denied("an ACL denies it") };
            }
            decision = Decision { acl: Some(acl), ..Decision::allowed("an ACL allows it") };
        }
        decision
    }
}

impl Authorizer for StandardAuthorizer {
    fn authorize(&self, api: ApiKey, context: &RequestContext) -> Result<(), ErrorCode> {
        self.admit(&self.client(api, context)).map_err(|error| ErrorCode(error.code))
    }

    fn authorize_extension(&self, api: ApiKey, context: &RequestContext) -> Result<(), ErrorCode> {
        self.authorize(api, context)
    }
}

struct Decision {
    is_allowed: bool,
    reason: &'static str,
    /// The ACL that decided.
    acl: Option<Rc<Acl>>,
}

impl Decision {
    fn allowed(reason: &'static str) -> Self {
        Decision { is_allowed: true, reason, acl: None }
    }

    fn denied(reason: &'static str) -> Self {
        Decision { is_allowed: false, reason, acl: None }
    }
}

/// The sender of a request, with the ACLs that apply to the whole request.
struct Client {
    /// The API whose rule applies.
    api: ApiKey,
    /// The name in the log. An extension API has its own.
    api_name: &'static str,
    context: RequestContext,
    principal: String,
    is_super_user: bool,
    acls: Option<Acls>,
    /// The result for each pattern so far. A pattern can have thousands of hosts, and cover
    /// thousands of the request's resources.
    deciding: RefCell<BTreeMap<Question, Option<Rc<Acl>>>>,
}

/// An operation, and the resource type, pattern type and name of a pattern.
type Question = (i8, i8, i8, String);

impl Client {
    /// Returns an ACL of this pattern that denies the operation, or else one that allows it.
    fn deciding_acl(
        &self,
        acls: &Acls,
        operation: Operation,
        pattern: AclPattern<'_>,
    ) -> Option<Rc<Acl>> {
        let search = || {
            let own = acls.of_pattern(pattern, Some(&self.principal));
            let mut found = None;
            for acl in own.chain(acls.of_pattern(pattern, Some("User:*"))) {
                if operation.is_covered_by(acl) && acl.covers(self.context.address) {
                    found = Some(acl);
                    if acl.permission_type != Acl::ALLOW {
                        break;
                    }
                }
            }
            found.cloned().map(Rc::new)
        };
        let (resource_type, pattern_type, name) = pattern;
        let question = (operation as i8, resource_type, pattern_type, name.to_owned());
        self.deciding.borrow_mut().entry(question).or_insert_with(search).clone()
    }
}

/// The permissions of a request's client. Without an authorizer, it allows everything.
pub(crate) struct Access(Option<(Arc<StandardAuthorizer>, Client)>);

impl Access {
    pub(crate) fn new(
        authorizer: Option<&Arc<StandardAuthorizer>>,
        request: &ServiceRequest,
    ) -> Access {
        Access(authorizer.map(|authorizer| {
            (authorizer.clone(), authorizer.client(request.api(), request.context()))
        }))
    }

    /// Checks the permission that the request needs as a whole.
    pub(crate) fn admit(&self) -> Result<(), ApiError> {
        self.0.as_ref().map_or(Ok(()), |(authorizer, client)| authorizer.admit(client))
    }

    /// Checks an operation that the request, or a part of it, needs.
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.check(operation, resource, Need::Required)
    }

    /// Checks an operation that the request can do without.
    pub(crate) fn allows_quietly(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.check(operation, resource, Need::Optional)
    }

    fn check(&self, operation: Operation, resource: Resource<'_>, need: Need) -> bool {
        self.0
            .iter()
            .all(|(authorizer, client)| authorizer.allows(client, operation, resource, need))
    }

    /// The allowed operations on the cluster, as bits (KIP-430).
    pub(crate) fn cluster_operations(&self) -> i32 {
        if !self.allows(Operation::Describe, Resource::Cluster) {
            return 0;
        }
        let all = Operation::ON_CLUSTER.into_iter();
        let allowed =
            all.filter(|operation| self.check(*operation, Resource::Cluster, Need::Reported));
        allowed.map(|operation| 1 << operation as i32).sum()
    }
}

/// Returns `Type:name` as ACLs and tokens store it, without the escaping of `Display`.
pub(crate) fn principal_text(principal: &Principal) -> String {
    [principal.kind(), principal.name()].join(":")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
