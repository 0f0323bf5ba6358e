//! Enforces the ACLs for one client.
//!
//! The allowed operations on each resource that the client uses are cached until an ACL or a
//! membership changes, so a check is one hash lookup however many ACLs and groups exist. A full
//! cache takes no more entries.

use super::Authorizer;
use super::policy::{Action, Decision, bit};
use crate::audit::Actor;
use parking_lot::Mutex;
use rookery_base::fairness::Tenant;
use rookery_base::memory::MemoryReservation;
use rookery_base::principal::Principal;
use rookery_raft::image::{AclsImage, AclsRevision};
use rookery_raft::record::{AclOperation, ResourceType};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The most that one client may cache.
const CLIENT_BYTES_MAX: usize = 128 << 10;
/// The memory of a cache entry, without its name.
const ENTRY_BYTES: usize = 128;
/// Logs show this much of a resource name.
const NAME_CHARS_MAX: usize = 256;

/// The access of one principal from one address, usually for the life of a connection.
pub struct Access {
    authorizer: Arc<Authorizer>,
    principal: Principal,
    address: IpAddr,
    listener: Arc<str>,
    cache: Mutex<Cache>,
}

struct Cache {
    revision: AclsRevision,
    /// By name. A topic and a group may have the same one.
    resources: HashMap<Box<str>, Vec<Operations>>,
    memory: MemoryReservation,
}

struct Operations {
    resource_type: ResourceType,
    allowed: u16,
    /// The operations that the client has already attempted.
    attempted: u16,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Repeated,
}

impl Access {
    pub fn new(authorizer: Arc<Authorizer>, principal: Principal, address: IpAddr, listener: Arc<str>) -> Self {
        let memory = authorizer.cache_memory.nothing();
        let cache = Mutex::new(Cache { revision: AclsRevision::default(), resources: HashMap::new(), memory });
        Self { authorizer, principal, address: address.to_canonical(), listener, cache }
    }

    pub fn authorizer(&self) -> &Arc<Authorizer> {
        &self.authorizer
    }

    pub fn tenant(&self) -> Tenant {
        Tenant::client(&self.principal, self.address)
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Checks an action that the client asked for, and records the result. `request` names the API
    /// or the HTTP route.
    pub fn allows(&self, acls: &AclsImage, action: Action<'_>, request: &str) -> bool {
        let (is_allowed, attempt) = self.attempt(acls, action);
        if !is_allowed {
            self.record_denial(acls, action, request, attempt);
        } else if is_administrative(action.operation) {
            self.record_group(acls, action, request);
        } else if attempt == Attempt::First {
            self.record_access(acls, action, request);
        }
        is_allowed || !self.authorizer.is_enforcing
    }

    /// Checks whether a list may show an item. Records and caches nothing.
    pub fn allows_silently(&self, acls: &AclsImage, action: Action<'_>) -> bool {
        !self.authorizer.is_enforcing || self.is_granted(acls, action)
    }

    /// Whether no ACL can hide an item of a list.
    pub fn is_unrestricted(&self) -> bool {
        !self.authorizer.is_enforcing || self.authorizer.policy.is_super_user(&self.principal)
    }

    /// Whether the ACLs allow the action, whatever `authorizer.mode` is. Use it for the first of
    /// two alternative permissions, so that the log-only mode goes on to the second and records its
    /// denial.
    pub fn is_granted(&self, acls: &AclsImage, action: Action<'_>) -> bool {
        self.decide(acls, action).is_allowed()
    }

    /// Audits an administrative action that the ACL of a group allows, because the entry of a
    /// change names only the user.
    pub fn record_group(&self, acls: &AclsImage, action: Action<'_>, request: &str) {
        let audit = &self.authorizer.audit;
        if is_administrative(action.operation)
            && audit.is_enabled()
            && let Some(group) = self.decide(acls, action).group()
        {
            audit.group_access(self.actor(), request, &format!("{:?}", action.operation), &resource(action), group);
        }
    }

    fn decide(&self, acls: &AclsImage, action: Action<'_>) -> Decision {
        self.authorizer.decide(acls, &self.principal, self.address, action)
    }

    /// Like [`is_granted`](Self::is_granted), for at least one resource of a type.
    pub fn is_granted_on_any(&self, acls: &AclsImage, operation: AclOperation, resource_type: ResourceType) -> bool {
        self.authorizer.policy.allows_any(acls, &self.principal, self.address, operation, resource_type)
    }

    /// The operations that pass on a resource, one bit for each operation id (KIP-430).
    pub fn operations(&self, acls: &AclsImage, resource_type: ResourceType, name: &str) -> u16 {
        if self.authorizer.is_enforcing { self.granted_operations(acls, resource_type, name) } else { u16::MAX }
    }

    fn granted_operations(&self, acls: &AclsImage, resource_type: ResourceType, name: &str) -> u16 {
        self.authorizer.policy.rules(acls, &self.principal, self.address, resource_type, name).allowed_operations()
    }

    fn attempt(&self, acls: &AclsImage, action: Action<'_>) -> (bool, Attempt) {
        let Action { operation, resource_type, name } = action;
        let operation = bit(operation);
        let mut cache = self.cache.lock();
        if cache.revision != *acls.revision() {
            cache.revision = acls.revision().clone();
            cache.resources = HashMap::new();
            cache.memory.keep(0);
        }
        let mut same_name = cache.resources.get_mut(name).into_iter().flatten();
        if let Some(cached) = same_name.find(|cached| cached.resource_type == resource_type) {
            let attempt = if cached.attempted & operation == 0 { Attempt::First } else { Attempt::Repeated };
            cached.attempted |= operation;
            return (cached.allowed & operation != 0, attempt);
        }
        let allowed = self.granted_operations(acls, resource_type, name);
        let bytes = cache.memory.bytes() + ENTRY_BYTES + name.len();
        if bytes <= CLIENT_BYTES_MAX && cache.memory.try_grow_to(bytes) {
            let operations = Operations { resource_type, allowed, attempted: operation };
            cache.resources.entry(name.into()).or_default().push(operations);
        }
        (allowed & operation != 0, Attempt::First)
    }

    fn record_access(&self, acls: &AclsImage, action: Action<'_>, request: &str) {
        let audit = &self.authorizer.audit;
        if matches!(action.operation, AclOperation::Read | AclOperation::Write) && audit.records_access() {
            let decision = self.decide(acls, action);
            let operation = format!("{:?}", action.operation);
            audit.access(self.actor(), request, &operation, &resource(action), decision.group());
        }
    }

    fn record_denial(&self, acls: &AclsImage, action: Action<'_>, request: &str, attempt: Attempt) {
        let Self { authorizer, principal, address, .. } = self;
        let is_enforced = authorizer.is_enforcing;
        authorizer.denials.increment(is_enforced);
        // A client that is not stopped repeats the action at full speed.
        if attempt == Attempt::Repeated && !is_enforced {
            return;
        }
        let operation = format!("{:?}", action.operation);
        let resource = resource(action);
        if authorizer.audit.is_enabled() {
            let decision = self.decide(acls, action);
            authorizer.audit.denial(self.actor(), request, &operation, &resource, decision.group(), is_enforced);
        }
        if attempt == Attempt::First {
            authorizer.denials.log(is_enforced, || {
                let reason = self.decide(acls, action);
                format!("{operation} on {resource} for {principal} from {address} ({request}): {reason}")
            });
        }
    }

    fn actor(&self) -> Actor<'_> {
        Actor { principal: self.principal.as_str(), address: self.address, listener: &self.listener }
    }
}

fn is_administrative(operation: AclOperation) -> bool {
    use AclOperation::{Alter, AlterConfigs, Create, CreateTokens, Delete};
    matches!(operation, Create | Delete | Alter | AlterConfigs | CreateTokens)
}

fn resource(action: Action<'_>) -> String {
    format!("{:?}:{:.NAME_CHARS_MAX$}", action.resource_type, action.name)
}

/// Equal values get the same decisions.
impl PartialEq for Access {
    fn eq(&self, other: &Self) -> bool {
        self.principal == other.principal
            && self.principal.claimed_groups() == other.principal.claimed_groups()
            && self.address == other.address
            && self.authorizer.is_enforcing == other.authorizer.is_enforcing
            && self.authorizer.policy == other.authorizer.policy
    }
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Access").field(&self.principal).field(&self.address).finish()
    }
}
