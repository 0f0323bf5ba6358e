//! The filter of DescribeAcls and DeleteAcls, like Kafka's `AclBindingFilter`.

use crate::record::{AccessControlEntry, AclOperation, AclPermission, PatternType, ResourceType};
use serde::{Deserialize, Serialize};

/// Selects ACLs. `None` selects every value. A value selects only itself: `User:*` selects the ACLs
/// that name `User:*`, and `All` those that name `All`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// The type of the resource.
    pub resource_type: Option<ResourceType>,
    /// The name of the resource, compared as `pattern` specifies.
    pub resource_name: Option<String>,
    /// The pattern types to select.
    pub pattern: PatternFilter,
    /// For example `User:alice`.
    pub principal: Option<String>,
    /// The host, compared as text.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<AclOperation>,
    /// Allow or Deny.
    pub permission: Option<AclPermission>,
}

/// How a filter compares its resource name with the pattern of an ACL (KIP-290).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatternFilter {
    /// The same name, with any pattern type.
    #[default]
    Any,
    /// Every pattern that applies to a resource of this name: the name, its prefixes and `*`.
    Match,
    /// The same name, with this pattern type.
    Exactly(PatternType),
}

impl AclFilter {
    /// Whether the filter selects `acl`.
    pub fn matches(&self, acl: &AccessControlEntry) -> bool {
        let name_matches = |name: &String| match (self.pattern, acl.pattern_type) {
            (PatternFilter::Match, PatternType::Literal) if acl.resource_name == "*" => true,
            (PatternFilter::Match, PatternType::Prefixed) => name.starts_with(&acl.resource_name),
            _ => *name == acl.resource_name,
        };
        self.resource_type.is_none_or(|resource_type| resource_type == acl.resource_type)
            && !matches!(self.pattern, PatternFilter::Exactly(pattern) if pattern != acl.pattern_type)
            && self.resource_name.as_ref().is_none_or(name_matches)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
    }
}
