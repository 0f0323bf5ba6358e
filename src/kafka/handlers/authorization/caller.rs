//! `Caller`: the ACL checks from which each API's authorization rule is built.

use super::{CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, TRANSACTIONAL_ID_DENIED};
use crate::handlers::context::RequestContext;
use rookery_protocol::error::ErrorCode;
use rookery_protocol::messages::ApiKey;
use rookery_raft::image::MetadataImage;
use rookery_raft::record::{AclOperation, ResourceType};
use rookery_raft::schemas::SCHEMAS_TOPIC;
use rookery_replica::NamedTopic;
use rookery_security::acl::{Access, Action};

/// The value of an authorized operations field that the client did not ask for.
const OPERATIONS_OMITTED: i32 = i32::MIN;

/// The sender of a request, with the metadata against which it is checked.
pub(super) struct Caller<'a> {
    pub access: &'a Access,
    pub context: &'a RequestContext,
    pub image: &'a MetadataImage,
    pub version: i16,
}

impl<'a> Caller<'a> {
    /// Returns `None` without an authorizer.
    pub fn new(context: &'a RequestContext, image: &'a MetadataImage) -> Option<Self> {
        Some(Self { access: context.session.access.as_deref()?, context, image, version: context.version })
    }

    /// Checks a permission that the request needs. A denial is logged and audited.
    pub fn may(&self, action: Action<'_>) -> bool {
        self.access.allows(&self.image.acls, action, self.context.api.map_or("", ApiKey::name))
    }

    /// The authorization error code, or `None` if [`may`](Self::may) allows the action.
    pub fn denial(&self, action: Action<'_>) -> Option<i16> {
        (!self.may(action)).then(|| match action.resource_type {
            ResourceType::Topic => TOPIC_DENIED,
            ResourceType::Group => GROUP_DENIED,
            ResourceType::Cluster => CLUSTER_DENIED,
            ResourceType::TransactionalId => TRANSACTIONAL_ID_DENIED,
            ResourceType::DelegationToken | ResourceType::User => ErrorCode::DelegationTokenAuthorizationFailed.code(),
        })
    }

    /// Like `denial`, for a topic given by name or by id. An unknown id is an error (invariant 2 in
    /// `mod.rs`).
    pub fn topic_denial(&self, operation: AclOperation, topic: &NamedTopic) -> Option<i16> {
        match topic {
            NamedTopic::Name(name) => self.denial(Action::topic(operation, name)),
            NamedTopic::Id(id) => match self.image.topics.by_id(*id) {
                Some(topic) => self.denial(Action::topic(operation, &topic.name)),
                None => Some(ErrorCode::UnknownTopicId.code()),
            },
        }
    }

    /// Checks whether the response may show something. Leaving it out is not a denial.
    pub fn sees(&self, action: Action<'_>) -> bool {
        self.access.allows_silently(&self.image.acls, action)
    }

    pub fn sees_topic(&self, name: &str) -> bool {
        self.sees(Action::topic(AclOperation::Describe, name))
    }

    /// Checks a right on the cluster that makes another check unnecessary.
    pub fn has_on_cluster(&self, operation: AclOperation) -> bool {
        let action = Action::cluster(operation);
        let is_granted = self.access.is_granted(&self.image.acls, action);
        if is_granted {
            self.access.record_group(&self.image.acls, action, self.context.api.map_or("", ApiKey::name));
        }
        is_granted
    }

    pub fn may_create_topic(&self, name: &str) -> bool {
        let has = |operation| self.has_on_cluster(operation);
        // Create on the cluster covers every topic, except that the registry's also needs Alter.
        let may_create_any = has(AclOperation::Create) && (name != SCHEMAS_TOPIC || has(AclOperation::Alter));
        may_create_any || self.may(Action::topic(AclOperation::Create, name))
    }

    /// Removes from a response's authorized operations those that the caller lacks (KIP-430).
    pub fn restrict(&self, operations: &mut i32, resource_type: ResourceType, name: &str) {
        if *operations != OPERATIONS_OMITTED {
            *operations &= i32::from(self.access.operations(&self.image.acls, resource_type, name));
        }
    }

    /// Like `restrict`, for the cluster. A caller without Describe sees no operations.
    pub fn restrict_on_cluster(&self, operations: &mut i32) {
        let describe = Action::cluster(AclOperation::Describe);
        self.restrict(operations, describe.resource_type, describe.name);
        if *operations != OPERATIONS_OMITTED && !self.sees(describe) {
            *operations = 0;
        }
    }
}
